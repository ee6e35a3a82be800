-- The prepared statement does not see what the functions in its arguments write.
CREATE TABLE t (a int);
CREATE FUNCTION add_row() RETURNS int LANGUAGE sql AS 'INSERT INTO t VALUES (1) RETURNING a';
PREPARE rows_with(int) AS SELECT count(*) FROM t WHERE a = $1;
EXECUTE rows_with(add_row());
