-- A list of rows in any clause of a view.
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (a int, b int);
INSERT INTO t VALUES (1, 2), (5, 6);
CREATE VIEW v AS SELECT a FROM t ORDER BY (a, b) IN ((1, 2), (3, 4));
TABLE v;
