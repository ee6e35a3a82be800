-- Inputs that PostgreSQL 15 treats otherwise than later versions, new enum labels, and COPY into views.
\pset format unaligned
\set SHOW_CONTEXT never
CREATE TYPE size AS ENUM ('s', 'l');
CREATE TABLE t (id int PRIMARY KEY, s size);
BEGIN;
ALTER TYPE size ADD VALUE 'm' BEFORE 'l';
SELECT 's'::size, enum_first(NULL::size), enumlabel, enumsortorder FROM pg_enum WHERE enumtypid = 'size'::regtype ORDER BY 4;
SAVEPOINT p;
INSERT INTO t VALUES (1, 'm');
ROLLBACK TO p;
SELECT v::size[] FROM (VALUES ('{s,m}')) AS given (v);
ROLLBACK TO p;
SELECT enum_range(NULL::size);
ROLLBACK TO p;
COPY t FROM STDIN;
1	m
\.
ROLLBACK TO p;
COMMIT;
INSERT INTO t VALUES (1, 'm') RETURNING enum_range(s);
SELECT ''::xid, '12abc'::xid, '0x1f'::xid8, '-1'::xid;
SELECT '1:4294967296:'::pg_snapshot;
SELECT '{{},{}}'::text[];
SELECT ARRAY[]::oidvector;
SELECT 'inf'::numeric % 0;
SELECT round(5.5e131071, -131073);
SELECT trim_scale(variance(a) * 1e1000), trim_scale(stddev(a) * 1e500)::numeric(9, 7)
FROM (VALUES (0), (3e-500), (-3e-500), (4e-500 - 1e-16383), (-4e-500 + 1e-16383)) v (a);
SELECT variance(9e70000 + n), stddev_pop(9e70000 + n) FROM generate_series(1, 5) n;
SELECT to_timestamp('2020 11:38 PST', 'YYYY HH:MI TZ');
SELECT to_date('2020', 'YYYY OF'), to_date('2020 TZ +01', 'YYYY "TZ" TZH');
SELECT to_regclass('t'), to_regclass('none.t'), to_regclass('1259'), to_regrole('10'), to_regproc('sum'), to_regoper('-');
SELECT to_regclass('a b');
SELECT to_regprocedure('abs');
SELECT to_regprocedure('abs(unknown_type)');
SELECT 'none.t'::regclass;
SELECT json_build_object('a', 1, NULL, 2);
SELECT j[0], j[0::int2], j[n::text], j['a'::varchar] FROM (VALUES ('[5]'::jsonb, 0::int8)) v (j, n);
SELECT j[n] FROM (VALUES ('[5]'::jsonb, 0::int8)) v (j, n);
SELECT ('[5]'::jsonb)[0:1];
SELECT 'abab' ~ '^(ab)\1+$', '"a"' ~ '^(["'']?)a\1$';
SELECT pg_visible_in_snapshot(pg_current_xact_id(), pg_current_snapshot());
SELECT txid_current() AS kept \gset
BEGIN;
SELECT txid_current() AS undone \gset
ROLLBACK;
SELECT txid_status(:kept), txid_status(:undone), txid_status(2);
CREATE VIEW v AS SELECT id + 0 AS n, s FROM t;
COPY v FROM STDIN;
2	s
\.
CREATE FUNCTION store() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO t VALUES (NEW.n, NEW.s); RETURN NEW; END';
CREATE TRIGGER store INSTEAD OF INSERT ON v FOR EACH ROW EXECUTE FUNCTION store();
COPY v FROM STDIN WHERE n > 2;
2	s
3	l
\.
COPY t FROM STDIN (FREEZE);
4	s
\.
SELECT * FROM t ORDER BY id;
SET client_encoding = 'LATIN1';
DO $$BEGIN DELETE FROM t; RAISE NOTICE '%', chr(8364); END$$;
DO $$BEGIN RAISE '%', chr(8364); END$$;
SELECT count(*) FROM t;
