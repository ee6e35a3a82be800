-- The executor's aggregates: each kind of state, for no rows, one group, many groups and grouping sets.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
SET flaredb.columnar = off;
CREATE TYPE mood AS ENUM ('sad', 'fine', 'happy');
CREATE TABLE t (id int PRIMARY KEY, g int, i int, n numeric, f float8, s text, m mood);
INSERT INTO t VALUES (1, 1, 3, 1.50, 0.1, 'b', 'happy'), (2, 2, -7, 1e37, 2, 'a', 'sad'), (3, 1, NULL, NULL, NULL, NULL, NULL),
    (4, 1, 3, -0.001, 0.7, 'c', 'fine'), (5, 2, 2147483647, 0.001, 1e10, 'a', 'fine'), (6, NULL, NULL, 'Infinity', 'Infinity', NULL, NULL),
    (7, 1, 10, 20000, -3, '', 'sad');
SELECT format(query, calls)
FROM unnest(ARRAY[
    'count(*), count(i), sum(i), avg(i), sum(i::int8), sum(n), avg(n), sum(f), avg(f), sum(f::float4), avg(id * interval ''1 day'')',
    'var_pop(i), stddev(i::int8), stddev_pop(n), var_samp(f), stddev_pop(f), corr(f, id), regr_count(f, i)',
    'min(n), max(f), min(s), max(m), min(ARRAY[i]), bool_and(i > 0), bool_or(i > 10), bit_or(i), max(s::char(2))',
    'string_agg(s, i::text ORDER BY id), string_agg(s::bytea, ''-'' ORDER BY s DESC), array_agg(DISTINCT m), count(DISTINCT (i, s))',
    'array_agg(ARRAY[id, i] ORDER BY id), range_agg(int4range(id, id + 1)), sum(DISTINCT i) FILTER (WHERE id < 5)',
    'json_agg(ROW(m) ORDER BY id), jsonb_agg(f ORDER BY id), json_object_agg(id, s ORDER BY id), jsonb_object_agg(id, m)',
    'percentile_cont(0.3) WITHIN GROUP (ORDER BY i DESC), percentile_disc(ARRAY[1, NULL, 0, 0.5]) WITHIN GROUP (ORDER BY m)',
    'mode() WITHIN GROUP (ORDER BY i), percentile_cont(ARRAY[[0.4], [0.9]]) WITHIN GROUP (ORDER BY id * interval ''1 day'')',
    'rank(3, ''c'') WITHIN GROUP (ORDER BY i, s), dense_rank(5) WITHIN GROUP (ORDER BY i NULLS FIRST)',
    'percent_rank(3) WITHIN GROUP (ORDER BY i DESC), cume_dist(3) WITHIN GROUP (ORDER BY i)'
]) WITH ORDINALITY c (calls, a),
unnest(ARRAY['SELECT %s FROM t WHERE id < 0', 'SELECT grouping(g), g, %s FROM t GROUP BY ROLLUP (g) ORDER BY 1, 2']) WITH ORDINALITY q (query, b)
ORDER BY a, b \gexec
SELECT g, count(*) FROM t WHERE id < 0 GROUP BY GROUPING SETS ((), g, ());
SELECT g, rank(g * 4) WITHIN GROUP (ORDER BY i) FROM t GROUP BY ROLLUP (g) ORDER BY 1, 2;
SELECT a.id, a.s, count(DISTINCT b.i), array_agg(a.id + b.id ORDER BY b.id) FROM t a JOIN t b ON b.g <= a.g GROUP BY a.id ORDER BY a.id;

-- An argument is evaluated once for a row, however many grouping sets there are.
CREATE SEQUENCE calls;
SELECT max(last) FROM (SELECT max(nextval('calls')) AS last FROM t GROUP BY CUBE (g, s)) sets;

CREATE AGGREGATE collect(anycompatible) (sfunc = array_append, stype = anycompatiblearray, initcond = '{}');
CREATE AGGREGATE count_from_ten(*) (sfunc = int8inc, stype = int8, initcond = '10');
CREATE FUNCTION until_negative(int, int) RETURNS int STRICT LANGUAGE sql RETURN CASE WHEN $2 >= 0 THEN $2 END;
CREATE AGGREGATE latest(int) (sfunc = until_negative, stype = int);
SELECT count_from_ten(*), latest(i ORDER BY id), latest(i ORDER BY i) FROM t;
SELECT collect(s ORDER BY id) FROM t;

SELECT percentile_disc(2) WITHIN GROUP (ORDER BY i) FROM t WHERE id < 0;
SELECT json_object_agg(s, id) FROM t;
SELECT jsonb_object_agg(s, id) FROM t;
SELECT array_agg(array_fill(1, ARRAY[id])) FROM t;
SELECT avg(1e308::float8) FROM t;
