-- A function in a CHECK constraint or in ALTER TABLE may read tables.
CREATE TABLE allowed AS SELECT 1 AS n;
CREATE FUNCTION is_allowed(int) RETURNS bool STABLE LANGUAGE sql AS 'SELECT $1 IN (TABLE allowed)';
CREATE TABLE t (n int CHECK (is_allowed(n)));
INSERT INTO t VALUES (1);
ALTER TABLE t ADD two bool DEFAULT is_allowed(2);
TABLE t;
