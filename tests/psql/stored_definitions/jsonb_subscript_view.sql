-- A subscript of jsonb in a view.
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, j jsonb);
INSERT INTO t VALUES (1, '{"k": 2}');
CREATE VIEW v AS SELECT j['k'] FROM t;
TABLE v;
