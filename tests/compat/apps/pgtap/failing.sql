-- Each of these assertions is false, and pgTAP must say so.
BEGIN;
SELECT plan(4);
SELECT has_column('post', 'other');
SELECT results_eq('SELECT id FROM person ORDER BY id', ARRAY[2, 1]);
SELECT set_eq('SELECT id FROM person', ARRAY[1]);
SELECT lives_ok('SELECT 1 / 0');
SELECT * FROM finish();
ROLLBACK;
