-- pg_column_size of computed values, of columns and of rows.
SELECT pg_column_size(1), pg_column_size(1::int8), pg_column_size(true), pg_column_size(now()), pg_column_size('abc'),
  pg_column_size(NULL::int), pg_column_size(gen_random_uuid()), pg_column_size('x'::name), pg_column_size(interval '1 day');
SELECT pg_column_size('é'::text), pg_column_size('a'::char(5)), pg_column_size('\x00ff'::bytea), pg_column_size(B'101'),
  pg_column_size('::1'::inet), pg_column_size('10.0.0.0/8'::cidr), pg_column_size('{"a":  1}'::json);
SELECT n, pg_column_size(n + 0) FROM unnest('{0,1,-12345.678,NaN,Infinity,1e-70}'::numeric[]) n;
SELECT pg_column_size('{}'::int[]), pg_column_size('{1,2,3}'::int2[]), pg_column_size('{{a,NULL},{bcdef,g}}'::text[]),
  pg_column_size(int8range(1, 5)), pg_column_size(numrange(1.5, NULL)), pg_column_size('empty'::daterange),
  pg_column_size(ROW()), pg_column_size(ROW(true, 1::int8, 'a'::text, NULL::int));
SELECT j, pg_column_size(j::jsonb) FROM unnest(ARRAY['1', '"a\n\u0001é"', 'null', '[]', '{}', '["a", 1.5, [true]]',
  '{"key": {"a": [1, "x,]"]}, "b": "c", "zz": -20000}']) j;
CREATE TYPE mood AS ENUM ('a');
CREATE DOMAIN word AS text;
CREATE TABLE t (id int2, s varchar, n numeric, j jsonb, a int[], m mood, w word);
INSERT INTO t VALUES (1, 'abc', 1.5, '{"a": 1}', '{1}', 'a', 'w'), (2, repeat('x', 126), NULL, NULL, NULL, NULL, NULL),
  (3, repeat('x', 127), NULL, NULL, NULL, NULL, NULL);
SELECT pg_column_size(s), pg_column_size(s || ''), pg_column_size(n), pg_column_size(j), pg_column_size(a),
  pg_column_size(m), pg_column_size(w), pg_column_size(t.*) FROM t ORDER BY id;
SELECT sum(pg_column_size(s)) FROM (SELECT s FROM t ORDER BY id LIMIT 2) some_rows;
CREATE TABLE large AS SELECT g::text AS s FROM generate_series(1, 12000) g;
ANALYZE large;
SELECT sum(pg_column_size(s)), max(pg_column_size(large.*)) FROM large;
