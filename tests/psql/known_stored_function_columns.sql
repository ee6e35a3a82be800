-- A view over a function that returns a table's rows keeps its columns.
\set VERBOSITY sqlstate
\pset format unaligned
CREATE TABLE t (id int, n int);
CREATE FUNCTION f() RETURNS SETOF t LANGUAGE sql AS 'TABLE t';
CREATE VIEW v AS SELECT * FROM f();
ALTER TABLE t ADD z int;
TABLE v;
