-- Kind stale_ctid of tests/known_failures.txt.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
SELECT ctid AS before FROM t WHERE id = 1 \gset
UPDATE t SET n = 5 WHERE id = 1;
UPDATE t SET n = 6 WHERE ctid = :'before' RETURNING id;
