-- A user's implicit cast applies in every clause that takes a condition.
\pset format unaligned
\pset tuples_only on
CREATE FUNCTION is_set(smallint) RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT $1 <> 0';
CREATE CAST (smallint AS boolean) WITH FUNCTION is_set AS IMPLICIT;
CREATE TABLE t (id int PRIMARY KEY, f smallint);
INSERT INTO t VALUES (1, 1), (2, 0);
SELECT count(*) FILTER (WHERE f) FROM t;
SELECT id FROM t WHERE f IS TRUE;
INSERT INTO t VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET f = 0 WHERE t.f RETURNING f;
