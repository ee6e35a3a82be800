-- Functions and types that show an object's name find it by its oid alone, although the statement does not name it.
\pset format unaligned
\pset tuples_only on
CREATE SCHEMA s;
CREATE TYPE mood AS ENUM ('a');
CREATE TABLE s.things (a int);
CREATE VIEW seen AS SELECT 1 AS a;
CREATE FUNCTION taker(mood, s.things, seen, s.things[], int) RETURNS bool LANGUAGE sql AS 'SELECT true';
CREATE FUNCTION step(mood, mood) RETURNS mood LANGUAGE sql AS 'SELECT $1';
CREATE AGGREGATE first(mood) (sfunc = step, stype = mood);
CREATE OPERATOR s.=== (function = step, leftarg = mood, rightarg = mood);
CREATE OPERATOR ==> (function = step, leftarg = mood, rightarg = mood);
SELECT 'taker'::regproc::oid AS f, 'first'::regproc::oid AS a, 's.things'::regtype::oid AS t, 'seen[]'::regtype::oid AS v \gset
SELECT oidvectortypes(proargtypes) FROM pg_proc WHERE oid = :f;
SELECT proargtypes::regtype[] FROM pg_proc WHERE oid = :f;
SELECT :t::regtype, :v::regtype::text, concat(:t::regtype), to_json(:v::regtype);
SELECT regprocout(:f)::text, regtypeout(:t)::text;
SELECT aggfnoid FROM pg_aggregate WHERE aggfnoid = :a;
SELECT oprname, pg_operator_is_visible(oid) FROM pg_operator WHERE oid > 16383 ORDER BY 1;
