\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
CREATE TABLE b (id int, u uuid); CREATE TABLE c (LIKE b);
WITH i AS (INSERT INTO t VALUES (4) RETURNING id), n AS (SELECT id, gen_random_uuid() FROM i), x AS (INSERT INTO b TABLE n) INSERT INTO c TABLE n;
SELECT count(*) FROM b JOIN c USING (u);
