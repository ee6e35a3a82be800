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
