-- Functions that compute their rows as they are read.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
SELECT text, delimiter, absent, ARRAY(SELECT string_to_table(text, delimiter, absent)), ARRAY(SELECT * FROM string_to_table(text, delimiter))
FROM (VALUES ('a,é,,b,'), (''), (','), (NULL)) t(text), (VALUES (','), (',,'), (''), (NULL)) d(delimiter), (VALUES ('é'), (''), (NULL)) n(absent) ORDER BY 1, 2, 3;
-- A function in FROM runs to its end before its first row is used.
CREATE SEQUENCE s;
CREATE FUNCTION drawn(n int) RETURNS SETOF record LANGUAGE sql AS $$SELECT nextval('s'), 'x'::text FROM generate_series(1, n)$$;
SELECT a, b, nextval('s') FROM drawn(600) AS t (a bigint, b varchar(2)) LIMIT 2;
SELECT n, count(a) FROM unnest('{0,1,256,257}'::int[]) n LEFT JOIN drawn(n) AS t (a bigint, b text) ON true GROUP BY 1 ORDER BY 1;
SELECT * FROM drawn(1) AS t (a bigint);
ALTER SEQUENCE s RESTART;
-- ROWS FROM runs only those functions again that read the outer row.
SELECT * FROM generate_series(1, 3) n, ROWS FROM (drawn(2) AS (a bigint, b text), nextval('s'), drawn(n) AS (c bigint, d text));
-- In FROM, a change of a setting of the SET clause holds for all rows of the call.
CREATE FUNCTION tenants(n int) RETURNS SETOF text LANGUAGE sql SET app.tenant = '1' AS
$$SELECT set_config('app.tenant', '7', true); SELECT current_setting('app.tenant') FROM generate_series(1, n)$$;
SELECT tenant, count(*) FROM tenants(700) tenant GROUP BY 1;
