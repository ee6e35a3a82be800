-- The names of system views and of the TOAST tables of system tables as `regclass`, and of an extension's operators as
-- `regoperator`, wherever such a value is read or shown.
SELECT ARRAY['pg_tables'::regclass, 'pg_class', NULL, 'information_schema.tables'], ROW(1, 12033::regclass);
SELECT '{pg_tables,pg_locks}'::regclass[]::oid[], ('{pg_' || 'views}')::regclass[]::oid[];
SELECT format('%s %I %L', r, r, r), concat(r, '!'), concat_ws(',', r, r), r || '!'::text, quote_literal(r), r::text, r::name
FROM (VALUES (12033::regclass), ('information_schema.views')) AS v (r);
SELECT to_json(r), to_jsonb(ARRAY[r]), row_to_json(v), json_build_object(r, r), jsonb_build_array(r),
    array_to_string(ARRAY[r], ','), format('%s', VARIADIC ARRAY[r]), ARRAY[r]::text, ARRAY[r]::text[]
FROM (VALUES ('pg_stat_activity'::regclass)) AS v (r);
SELECT json_agg(r), jsonb_agg(r), json_object_agg(r, r), jsonb_object_agg(r, r), array_agg(r)
FROM (VALUES (12033::regclass)) AS v (r);
SELECT xmlelement(NAME a, xmlattributes(12033::regclass AS b), 12033::regclass), xmlforest(12033::regclass AS c);
SELECT relname FROM pg_class
WHERE oid < 16384 AND (concat(oid::regclass) !~ (relname || '$') OR concat(oid::regclass)::regclass <> oid);
SELECT ARRAY[reltoastrelid::regclass] FROM pg_class WHERE relname = 'pg_database';
DO $$ DECLARE r regclass[] := '{pg_tables}'; t text := r; BEGIN RAISE NOTICE '% % %', r, t, r[1]::oid; END $$;
SELECT pg_describe_object(1259, 12033, 0), pg_describe_object(1259, 'information_schema.tables'::regclass, 2), pg_describe_object(1259, 1259, 0);
PREPARE shown (regclass[]) AS SELECT $1, $1::oid[];
EXECUTE shown('{pg_locks}');

-- A name has its schema unless the search path finds it.
SET search_path = information_schema, public;
SELECT ARRAY['tables'::regclass], current_schemas(false);
SELECT schema_name FROM schemata WHERE schema_name = 'public';
CREATE TABLE public.tables (a int);
CREATE TABLE public.pg_views (a int);
SELECT ARRAY['information_schema.tables'::regclass::oid::regclass, 'public.tables', 12028::regclass, 'public.pg_views'], ('pg_' || 'views')::regclass::oid;
SET search_path = public, information_schema, pg_catalog;
SELECT ARRAY['information_schema.tables'::regclass::oid::regclass, 'public.tables', 12028::regclass, 'public.pg_views'];
RESET search_path;
DROP TABLE public.tables, public.pg_views;

-- Stored values and definitions
CREATE TYPE watched AS (relation regclass, n int);
SELECT '(pg_tables,1)'::watched, ('(pg_tables,1)'::watched).relation::oid;
CREATE DOMAIN not_roles AS regclass DEFAULT 'pg_user' CHECK (VALUE <> 'pg_roles'::regclass);
CREATE TABLE watch (
    r regclass PRIMARY KEY DEFAULT 'pg_tables' CHECK (r <> 'pg_views'::regclass),
    more regclass[] DEFAULT '{pg_locks,information_schema.tables}',
    d not_roles
);
CREATE INDEX watch_some ON watch (d) WHERE r <> 'pg_settings'::regclass;
CREATE POLICY some_rows ON watch USING (r <> 'pg_indexes'::regclass);
INSERT INTO watch DEFAULT VALUES;
\set VERBOSITY terse
INSERT INTO watch VALUES ('pg_views');
INSERT INTO watch VALUES ('pg_rules', '{pg_stats}', 'pg_roles');
COPY watch FROM STDIN;
pg_rules	{pg_stats}	pg_group
\.
SELECT w, to_json(w), r::oid, more::oid[]::regclass[], d::oid FROM watch w ORDER BY r;
COPY (SELECT * FROM watch ORDER BY r) TO STDOUT;
\d watch
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contypid = 'not_roles'::regtype;
SELECT typdefault FROM pg_type WHERE typname = 'not_roles';
CREATE VIEW watching AS
SELECT 'pg_tables'::regclass AS one, '{pg_views,information_schema.tables}'::regclass[] AS two, '12073'::regclass AS three,
    'pg_toast.pg_toast_1262'::regclass AS four
FROM pg_tables LIMIT 1;
SELECT pg_get_viewdef('watching');
SELECT *, one::oid, two::oid[]::regclass[] FROM watching;
CREATE FUNCTION watched_oid(r regclass DEFAULT 'pg_tables') RETURNS boolean RETURN r = 'pg_views'::regclass;
SELECT pg_get_functiondef('watched_oid'::regproc), watched_oid(), watched_oid('pg_views');
CREATE RULE skip AS ON DELETE TO watch WHERE old.r = 'pg_tables'::regclass DO INSTEAD NOTHING;
SELECT definition FROM pg_rules WHERE tablename = 'watch';
CREATE TRIGGER same BEFORE UPDATE ON watch FOR EACH ROW WHEN (new.r = 'pg_tables'::regclass)
EXECUTE FUNCTION suppress_redundant_updates_trigger();
SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgname = 'same';
CREATE TABLE parted (r regclass) PARTITION BY LIST (r);
CREATE TABLE part PARTITION OF parted FOR VALUES IN ('pg_tables');
INSERT INTO parted VALUES ('pg_tables');
SELECT pg_get_expr(relpartbound, oid) FROM pg_class WHERE relname = 'part';

-- Operators
CREATE EXTENSION citext;
CREATE EXTENSION hstore;
SELECT '=(citext,citext)'::regoperator, to_regoperator('~~(citext,text)'), ('<' || '(citext,citext)')::regoperator,
    '=(hstore,hstore)'::regoperator, '=(text,text)'::regoperator, to_regoperator('pg_catalog.=(citext,citext)');
SELECT oprcode FROM pg_operator WHERE oid = 'public.=(citext,citext)'::regoperator;
SELECT '{"=(citext,citext)","->(hstore,text)"}'::regoperator[], to_json('<>(citext,citext)'::regoperator);
SELECT oid::regoperator FROM pg_operator WHERE oid >= 16384 AND concat(oid::regoperator)::regoperator <> oid;
SELECT oid::regoper, concat(oid::regoper) FROM pg_operator WHERE oid = '=(citext,citext)'::regoperator;
SELECT hstore(v) FROM (VALUES (12033::regclass)) AS v (r);
CREATE VIEW equality AS SELECT '=(citext,citext)'::regoperator AS operator;
SELECT *, pg_get_viewdef('equality') FROM equality;
SET search_path = '';
SELECT ARRAY['public.=(public.citext,public.citext)'::regoperator], to_regoperator('=(public.citext,public.citext)');
RESET search_path;
