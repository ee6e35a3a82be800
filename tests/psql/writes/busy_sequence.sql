-- A sequence that commits values ahead shows none of them, and setval holds at once.
\pset format unaligned
\pset tuples_only on
CREATE SEQUENCE s INCREMENT -3;
\set ECHO none
\o /dev/null
SELECT 'SELECT nextval(''s'')' FROM generate_series(1, 200) \gexec
\o
\set ECHO all
SELECT last_value = currval('s'), is_called FROM s;
SELECT last_value = currval('s') FROM pg_sequences;
SELECT setval('s', -10), nextval('s'), nextval('s');
SELECT count(DISTINCT n), min(n) FROM (SELECT nextval('s') n FROM generate_series(1, 100)) q;
SELECT nextval('s');
ALTER SEQUENCE s INCREMENT -1;
SELECT nextval('s');
