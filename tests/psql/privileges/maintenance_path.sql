-- The functions of indexes and materialized views run with a safe search path, also for the owner.
\set VERBOSITY sqlstate
\pset format unaligned
\pset footer off
CREATE TABLE t (a int PRIMARY KEY, r int4range);
INSERT INTO t VALUES (1, '[1,2)');
CREATE FUNCTION helper(int) RETURNS int IMMUTABLE RETURN $1;
CREATE FUNCTION caller(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN helper($1); END';
CREATE INDEX by_caller ON t (caller(a));
CREATE MATERIALIZED VIEW called AS SELECT caller(a) FROM t;
ALTER FUNCTION caller SET search_path = public;
CREATE INDEX by_caller ON t (caller(a));
CREATE MATERIALIZED VIEW called AS SELECT caller(a), current_setting('search_path') FROM t;
TABLE called;
ALTER FUNCTION caller RESET search_path;
REFRESH MATERIALIZED VIEW called;
REINDEX INDEX by_caller;
SHOW search_path;
-- The pretty definition of an index names the table's schema only if the search path needs it.
CREATE INDEX by_range ON t USING gist (r);
SELECT pg_get_indexdef('t_pkey'::regclass, 0, true), pg_get_indexdef('by_range'::regclass, 0, true);
CREATE TEMP TABLE t ();
SELECT pg_get_indexdef('t_pkey'::regclass, 0, true), pg_get_indexdef('by_range'::regclass, 0, true);
-- The creator of a materialized view fills it even without MAINTAIN.
GRANT CREATE ON SCHEMA public TO pg_monitor;
ALTER DEFAULT PRIVILEGES FOR ROLE pg_monitor REVOKE MAINTAIN ON TABLES FROM pg_monitor;
SET ROLE pg_monitor;
CREATE MATERIALIZED VIEW unmaintained AS SELECT 1 AS n;
SELECT n, has_table_privilege('unmaintained', 'MAINTAIN') FROM unmaintained;
RESET ROLE;
