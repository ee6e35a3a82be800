-- A COLLATE clause does not give a literal a type.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
SELECT pg_typeof('a' COLLATE "C"), pg_catalog.pg_typeof(NULL COLLATE "C"), pg_typeof(('a' COLLATE "C") COLLATE "POSIX");
SELECT pg_typeof('a'::text COLLATE "C"), pg_typeof('a' COLLATE "C" || 'b'), pg_column_size('a' COLLATE "C");
SELECT pg_typeof('a' COLLATE missing);
SELECT to_json('a' COLLATE "C");
SELECT to_json('a'::text COLLATE "C");
CREATE VIEW v AS SELECT pg_typeof('a' COLLATE "C") AS type;
SELECT type, pg_get_viewdef('v') FROM v;
CREATE TABLE t (n int, type text DEFAULT pg_typeof('a' COLLATE "C"));
INSERT INTO t VALUES (1) RETURNING type;
CREATE FUNCTION f() RETURNS text LANGUAGE plpgsql AS $$BEGIN RETURN pg_typeof('a' COLLATE "C"); END$$;
CREATE FUNCTION g() RETURNS regtype RETURN pg_typeof('a' COLLATE "C");
SELECT f(), g();
