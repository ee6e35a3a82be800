-- The prepared statement does not see what the functions in its arguments write.
CREATE TABLE t (a int);
CREATE FUNCTION add_row() RETURNS int LANGUAGE sql AS 'INSERT INTO t VALUES (1) RETURNING a';
PREPARE rows_with(int) AS SELECT count(*) FROM t WHERE a = $1;
EXECUTE rows_with(add_row());
EXECUTE rows_with(add_row());
CREATE TABLE counted AS EXECUTE rows_with(add_row());
TABLE counted;

-- Nor does a statement by key, in a table that the transaction has created, or below EXPLAIN ANALYZE.
BEGIN ISOLATION LEVEL REPEATABLE READ;
CREATE TABLE k (id int PRIMARY KEY, v int);
CREATE FUNCTION add_key(n int) RETURNS int LANGUAGE sql AS 'INSERT INTO k VALUES (n, 0) RETURNING id';
PREPARE get(int) AS SELECT * FROM k WHERE id = $1;
PREPARE set(int) AS UPDATE k SET v = 1 WHERE id = $1;
EXECUTE get(add_key(1));
COMMIT;
EXECUTE get(add_key(2));
EXECUTE set(add_key(3));
DO $$BEGIN EXECUTE 'EXPLAIN ANALYZE EXECUTE set(add_key(4))'; END$$;
TABLE k ORDER BY id;
