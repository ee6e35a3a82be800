-- A session keeps its compiled functions and their plans, and still follows every change.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 30), (2, 20), (3, 10);
CREATE FUNCTION row_of(wanted int) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT t::text FROM t WHERE id = wanted); END';
SELECT row_of(1), row_of(2);
BEGIN; ALTER TABLE t ADD extra text DEFAULT 'x'; SELECT row_of(1), row_of(2); ROLLBACK;
SELECT row_of(1), row_of(2);
CREATE SCHEMA other; CREATE TABLE other.t AS SELECT 1 AS id, 'other' AS name;
SET search_path = other, public; SELECT row_of(1), row_of(2); RESET search_path;
DO $$ BEGIN
  ASSERT row_of(1) = '(1,30)';
  BEGIN ALTER TABLE t DROP n; ASSERT row_of(1) = '(1)'; RAISE 'undo'; EXCEPTION WHEN raise_exception THEN END;
  ASSERT row_of(1) = '(1,30)';
END $$;
-- Dynamic statements of one shape.
CREATE FUNCTION run(query text) RETURNS text LANGUAGE plpgsql AS 'DECLARE result text; BEGIN EXECUTE query INTO result; RETURN result; END';
SELECT run($$SELECT '+0'::float8$$), run($$SELECT '-0'::float8$$), run('SELECT 1.0'), run('SELECT 1.00'), run('SELECT row_of(3)');
-- The columns that only a window, or only another reader of a WITH query, needs.
CREATE FUNCTION ranks(least_id int) RETURNS text LANGUAGE plpgsql AS $$
DECLARE ranked text; total numeric(5, 1); parts int[];
BEGIN
  SELECT string_agg(id || ':' || r, ' ' ORDER BY id) INTO ranked FROM (SELECT id, n, rank() OVER (ORDER BY n) r FROM t WHERE id >= least_id) q;
  total := (WITH w AS (SELECT * FROM t WHERE id >= least_id) SELECT sum(a.id * b.n) FROM w a, w b);
  parts[1] := (WITH w AS (SELECT * FROM t WHERE id >= least_id) SELECT sum(a.id * b.n) FROM w a, w b);
  parts[2] := (SELECT max(r) FROM (SELECT n, rank() OVER (ORDER BY n) r FROM t) q);
  RETURN concat_ws(' ', ranked, total, parts, least_id);
END $$;
SELECT ranks(1), ranks(2);
-- Recursion is bounded by the stack.
CREATE FUNCTION depth(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN CASE WHEN n = 0 THEN 0 ELSE 1 + depth(n - 1) END; END';
SELECT depth(130);
SELECT depth(1000000);
SELECT depth(3);
-- A cursor computes only the rows that are fetched, and a function can read a cursor of DECLARE.
CREATE FUNCTION next_of(c refcursor) RETURNS int LANGUAGE plpgsql AS 'DECLARE n int; BEGIN FETCH c INTO n; RETURN n; END';
BEGIN;
DO $$ DECLARE c refcursor := 'lazy'; BEGIN OPEN c FOR SELECT 6 / (3 - i) FROM generate_series(1, 3) i; END $$;
DECLARE declared CURSOR FOR SELECT id FROM t ORDER BY id;
SELECT next_of('lazy'), next_of('lazy'), next_of('declared');
SELECT next_of('lazy');
ROLLBACK;
-- A timeout reaches a loop without statements.
SET statement_timeout = 200;
DO $$ BEGIN FOR i IN 1..2000000000 LOOP END LOOP; EXCEPTION WHEN OTHERS THEN END $$;
RESET statement_timeout;
-- INTO computes one row, INTO STRICT two, PERFORM all.
CREATE SEQUENCE s;
DO $$ DECLARE drawn int; BEGIN SELECT nextval('s') FROM t INTO drawn; PERFORM nextval('s') FROM t; END $$;
DO $$ DECLARE drawn int; BEGIN SELECT nextval('s') FROM t INTO STRICT drawn; END $$;
SELECT nextval('s');
-- The literals of an inlined body are read for each statement.
CREATE FUNCTION inlined_now() RETURNS timestamptz LANGUAGE sql AS $$SELECT 'now'::timestamptz$$;
SELECT inlined_now() = now();
SELECT inlined_now() = now();
SELECT inlined_now() = now();
-- A polymorphic function knows the relations of its arguments.
CREATE FUNCTION shown(x anyelement) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN x::text; END';
CREATE FUNCTION name_of(x anyelement) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN x.nspname; END';
SELECT shown('s'::regclass), shown('t_pkey'::regclass);
SELECT name_of(n) FROM pg_namespace n WHERE nspname = 'public';
-- A duplicate among many inserts is found before a nested procedure commits.
CREATE PROCEDURE finish(INOUT n int) LANGUAGE plpgsql AS 'BEGIN COMMIT; END';
DO $$ DECLARE n int; BEGIN FOR i IN REVERSE 40..3 LOOP INSERT INTO t VALUES (i, 0); END LOOP; CALL finish(n); END $$;
SELECT count(*), sum(n) FROM t;
-- A text that a routine builds can be deeper than the stack allows.
DO $$ BEGIN EXECUTE 'SELECT 1 ORDER BY 1' || repeat(' + 1', 30000); END $$;
