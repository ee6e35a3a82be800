-- Forms that PostgreSQL changed after version 15.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE DOMAIN wal_place AS pg_lsn;
CREATE TABLE t (k int PRIMARY KEY, l pg_lsn, d wal_place, a pg_lsn[]);
INSERT INTO t VALUES (1, '1/2', '0/0', '{FFFFFFFF/00000A0,NULL}');
SELECT '1/2'::pg_lsn, '1/2'::pg_lsn + 16, '1/2'::pg_lsn::text;
SELECT * FROM t WHERE k = 1;
SELECT t, t::text, l::varchar, a::text, a::text[], ROW(l, ARRAY[t]), 'at ' || l FROM t;
SELECT concat(l, d), concat_ws(',', a, l), format('%s %L', l, d), quote_literal(l), array_to_string(a, ';'), concat(VARIADIC a) FROM t;
SELECT to_json(l), to_jsonb(t), row_to_json(t), array_to_json(a), jsonb_build_object(l, d), json_build_array(a) FROM t;
SELECT json_agg(l), jsonb_agg(t), json_object_agg(l, a), max(l) FROM t;
COPY t TO STDOUT;
CREATE FUNCTION json_object(int) RETURNS int LANGUAGE sql AS 'SELECT $1';
SELECT json_object(1), public.json_object(2), json_object('{a,1}'::text[]), JSON_OBJECT('{a}', '{b}');
CREATE VIEW v AS SELECT json_object(k) AS own, json_object(ARRAY['k', k::text]) AS built_in FROM t;
SELECT * FROM v;
CREATE FUNCTION in_body() RETURNS int LANGUAGE plpgsql AS $$BEGIN RETURN json_object(3); END$$;
SELECT in_body();
SELECT json_object('a': 1);
SELECT json_object();
SELECT 10.0 ^ -2147483648, right((1.234 ^ 5678)::text, 30), 1.0000001 ^ 100000, 0.99999 ^ -54321;
