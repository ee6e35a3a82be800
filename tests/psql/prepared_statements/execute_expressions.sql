-- The arguments of EXECUTE are ordinary expressions of the statement's transaction.
\set VERBOSITY terse
PREPARE is_now(timestamptz) AS SELECT $1 = now() AS is_now;
EXECUTE is_now(now());
BEGIN;
SELECT pg_sleep(0.01);
EXECUTE is_now(now());
EXECUTE is_now(current_timestamp);
EXECUTE is_now('now');
EXECUTE is_now(clock_timestamp());
COMMIT;
-- Literals get assignment casts.
PREPARE typed(bigint, smallint, numeric, text, date, int[]) AS SELECT $1, $2, $3, $4, $5, $6;
EXECUTE typed(0x10, 2.5, 1, 7, '2026-01-31', '{1,2}');
EXECUTE typed(NULL, NULL, NULL, NULL, NULL, NULL);
EXECUTE typed(2 ^ 3, CASE WHEN true THEN 1 END, 1 / 4.0, 'a' || 1, date '2026-01-31' + 1, ARRAY[1] || 2);
EXECUTE typed(1, 100000, 1, '', NULL, NULL);
-- All arguments are analysed before one is computed, and each is computed once.
CREATE SEQUENCE s;
PREPARE pair(int, int) AS SELECT $1 AS a, $1 AS again, $2 AS b;
\set VERBOSITY sqlstate
EXECUTE pair(nextval('s'), missing);
EXECUTE pair(nextval('s'), true);
EXECUTE pair(nextval('s'), (SELECT 1));
EXECUTE pair(nextval('s'), count(*));
EXECUTE pair(nextval('s'), generate_series(1, 2));
EXECUTE pair(nextval('s'), nextval('s'));
-- A user's function hides the built-in one.
CREATE FUNCTION public.now() RETURNS timestamptz LANGUAGE sql AS $$ SELECT timestamptz '2000-01-01 00:00+00' $$;
PREPARE is_old(timestamptz) AS SELECT $1 < '2001-01-01' AS is_old;
SET search_path = public, pg_catalog;
EXECUTE is_old(now());
RESET search_path;
EXECUTE is_old(now());
-- A statement without parameters ignores its arguments.
PREPARE constant AS SELECT 1 AS one;
EXECUTE constant(1 / 0);
-- CREATE TABLE AS looks for an existing table before it looks at its EXECUTE.
\set QUIET off
\set VERBOSITY terse
CREATE SEQUENCE calls;
CREATE TABLE pairs AS EXECUTE pair(nextval('calls'), 0);
CREATE TABLE pairs AS EXECUTE pair(nextval('calls'), 0);
CREATE TABLE IF NOT EXISTS pairs AS EXECUTE pair(nextval('calls'), 0);
CREATE TABLE IF NOT EXISTS pairs AS EXECUTE missing(nextval('calls'));
EXPLAIN ANALYZE CREATE TABLE IF NOT EXISTS pairs AS EXECUTE pair(nextval('calls'), 0);
SELECT currval('calls');
-- WITH NO DATA computes the arguments, and has the tag of the prepared query.
CREATE TABLE no_pairs AS EXECUTE pair(nextval('calls'), 0) WITH NO DATA;
CREATE TABLE no_rows AS SELECT 1 AS one WITH NO DATA;
SELECT currval('calls'), count(*) FROM no_pairs;
-- A missing privilege is reported before the refusal to lock or change the rows of a materialized view.
\set QUIET on
\set VERBOSITY sqlstate
CREATE MATERIALIZED VIEW frozen AS SELECT 1 AS k;
CREATE UNIQUE INDEX ON frozen (k);
SELECT * FROM frozen WHERE k = 1 FOR UPDATE;
DELETE FROM frozen WHERE k = 1;
SET ROLE pg_monitor;
SELECT * FROM frozen WHERE k = 1 FOR UPDATE;
DELETE FROM frozen WHERE k = 1;
RESET ROLE;
