-- A statement that comes again, with the same or with other literals, means what a new statement would mean.
CREATE TABLE t (id int PRIMARY KEY, a int, b text);
INSERT INTO t VALUES (1, 30, 'x'), (2, 20, 'z'), (3, 10, 'y');
\pset tuples_only on
\pset format unaligned

-- Literals that are no values.
SELECT format('SELECT id, a, b FROM t ORDER BY %s LIMIT 1', 1 + g % 3) FROM generate_series(1, 6) g \gexec
SELECT format('SELECT 1.23456::numeric(8, %s)', g) FROM generate_series(1, 4) g \gexec
SELECT format('SELECT a / %1$s FROM t GROUP BY a / %1$s ORDER BY 1', g * 12) FROM generate_series(1, 4) g \gexec

-- Values, also wrong ones.
SELECT format('SELECT max(b) FROM t WHERE a = %L', v) FROM unnest('{10,20,30,10,ten,20}'::text[]) v \gexec
SELECT format('SELECT count(*) + %s FROM t', v) FROM unnest('{1.0,1.50,2.000,1e2,1,2,3000000000}'::text[]) v \gexec
SELECT format('SELECT CASE WHEN %s > 0 THEN 1 ELSE 1 / 0 END', g) FROM generate_series(8, 0, -1) g \gexec
SELECT format('SELECT %L::varchar(3), %1$L::char(3) || ''|''', v) FROM unnest('{a,"b ",abcd,"c  "}'::text[]) v \gexec

-- The time.
SELECT $$SELECT 'now'::timestamptz = now(), ('{now}'::timestamptz[])[1] = now()$$ FROM generate_series(1, 4) \gexec
SELECT format($$SELECT 'now'::timestamptz = now(), %s$$, g) FROM generate_series(1, 4) g \gexec
SELECT format('SELECT %L::timestamptz = now()', v) FROM unnest('{2020-01-01,2020-01-02,2020-01-03,now,now,now}'::text[]) v \gexec
CREATE TABLE stamps (id int PRIMARY KEY, at timestamptz, span tstzrange);
INSERT INTO stamps (id) VALUES (1);
SELECT $$UPDATE stamps SET at = 'now' WHERE id = 1 RETURNING at = now()$$ FROM generate_series(1, 4) \gexec
SELECT $$UPDATE stamps SET span = '[now,)' WHERE id = 1 RETURNING lower(span) = now()$$ FROM generate_series(1, 4) \gexec

-- Settings.
SELECT format('SET TimeZone = %L', v), $$SELECT extract(epoch FROM timestamptz '2020-01-01')$$
FROM unnest('{UTC,UTC,UTC,Asia/Tokyo,UTC}'::text[]) v \gexec
CREATE FUNCTION tenant() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN current_setting('app.tenant'); END $$;
SELECT format('SET app.tenant = %s', 1 + g % 3), 'SELECT b FROM t WHERE id = tenant()' FROM generate_series(1, 5) g \gexec

-- The catalog.
CREATE FUNCTION f(bigint) RETURNS text LANGUAGE sql AS $$ SELECT 'first' $$;
CREATE ROLE plan_cache_reader;
GRANT SELECT ON t TO plan_cache_reader;
SELECT 'RESET ROLE', change, 'SET ROLE plan_cache_reader', q, q, q
FROM format('SELECT f(max(id)), count(*) FROM t') q, unnest(ARRAY[
    'ANALYZE t',
    $$CREATE OR REPLACE FUNCTION f(bigint) RETURNS text LANGUAGE sql AS 'SELECT ''replaced'''$$,
    $$CREATE FUNCTION f(int) RETURNS text LANGUAGE sql AS 'SELECT ''closer'''$$,
    'ALTER TABLE t ENABLE ROW LEVEL SECURITY',
    'CREATE POLICY p ON t USING (id < 3)',
    'ALTER POLICY p ON t USING (id < 2)',
    'ALTER ROLE plan_cache_reader BYPASSRLS',
    'TRUNCATE t',
    'REVOKE EXECUTE ON FUNCTION f(int) FROM PUBLIC',
    'GRANT EXECUTE ON FUNCTION f(int) TO PUBLIC',
    'REVOKE SELECT ON t FROM plan_cache_reader']) change \gexec
RESET ROLE;
DROP ROLE plan_cache_reader;

PREPARE counted (int) AS SELECT count(*) FROM t WHERE a = $1;
SET plan_cache_mode = force_generic_plan;
EXECUTE counted (1);
SET plan_cache_mode = force_custom_plan;
EXECUTE counted (2);
EXECUTE counted (3);
SELECT generic_plans, custom_plans FROM pg_prepared_statements;
