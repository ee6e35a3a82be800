-- Rows and arrays compare by their parts' own operators, in conditions as in sorts and groups.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE TYPE mood AS ENUM ('sad', 'happy');
CREATE TYPE pair AS (n int, m mood);
CREATE TABLE t (j jsonb, p pair);
INSERT INTO t VALUES ('{"a": 1.0}', NULL), ('{"a": 1}', NULL), ('9', '(1,happy)'), ('9', '(1,sad)'), ('10', '(,)'), (NULL, NULL);
SELECT a, count(*) FILTER (WHERE a IS DISTINCT FROM b), count(*) FILTER (WHERE a < b), count(*) FILTER (WHERE ARRAY[a] >= ARRAY[b]),
       count(*) FILTER (WHERE ARRAY[a.j] < ARRAY[b.j]), count(*) FILTER (WHERE ARRAY[a.j] @> ARRAY[b.j])
FROM t a, t b GROUP BY a, a::text ORDER BY a, a::text COLLATE "C";
SELECT count(DISTINCT t), count(DISTINCT ARRAY[j]), array_positions(array_agg(j ORDER BY j), '{"a": 1.00}') FROM t;
SELECT to_jsonb(s) FROM (SELECT 1 bb, t AS a, 3 bb, 1e20::float8 f, '{"x" : 1}'::json, E'a\n' "q""" FROM t WHERE j = '10') s;
-- A value that is the same for all rows still follows the settings.
SELECT set_config('timezone', z, true), z || (date '2020-01-01')::timestamptz FROM unnest('{UTC,Asia/Tokyo}'::text[]) z;
