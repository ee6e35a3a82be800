-- An assignment to a subscript of jsonb in ON CONFLICT.
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, j jsonb);
INSERT INTO t VALUES (1, '{"k": 2}');
INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET j['a'] = '1' RETURNING j;
