-- Kind function_plan_cache of tests/known_failures.txt.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE FUNCTION first_of(query text) RETURNS text LANGUAGE plpgsql AS 'DECLARE r record; BEGIN EXECUTE query INTO r; RETURN r.a; END';
SELECT first_of('SELECT 1 AS a');
SELECT first_of('SELECT true AS a');
