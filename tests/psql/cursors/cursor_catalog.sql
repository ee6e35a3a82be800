-- A query reads the system tables as they were at its start, however late its scans begin.
CREATE TABLE item_a (a int);
BEGIN;
DECLARE names CURSOR FOR SELECT relname FROM pg_class WHERE relname LIKE 'item%';
DECLARE columns CURSOR FOR SELECT attname FROM pg_attribute WHERE attrelid = 'item_a'::regclass AND attnum > 0;
CREATE TABLE item_b ();
ALTER TABLE item_a ADD b int;
FETCH ALL names;
FETCH ALL columns;
COMMIT;

-- The second branch does not find the tables that were made for the rows of the first.
CREATE FUNCTION make_table(name text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('CREATE TABLE %I ()', name);
    RETURN (SELECT relname FROM pg_class WHERE relname = name);
END$$;
SELECT make_table('item_c') UNION ALL SELECT count(*)::text FROM pg_class WHERE relname = 'item_c';
