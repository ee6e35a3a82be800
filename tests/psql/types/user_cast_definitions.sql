-- Stored definitions show a user's cast as a cast, and a call of its function as a call.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE TYPE grade AS ENUM ('low', 'high');
CREATE FUNCTION grade_of(n int) RETURNS grade LANGUAGE sql IMMUTABLE AS $$SELECT CASE WHEN n > 5 THEN 'high'::public.grade ELSE 'low' END$$;
CREATE CAST (int AS grade) WITH FUNCTION grade_of(int) AS ASSIGNMENT;
CREATE TABLE marks (n int CHECK ((n + 1)::grade IS NOT NULL), g grade DEFAULT 7, h grade GENERATED ALWAYS AS (n::grade) STORED);
CREATE UNIQUE INDEX ON marks ((n::grade), grade_of(n));
CREATE VIEW graded AS SELECT n::grade AS a, CAST(n * 2 AS grade) AS b, grade_of(n) AS c FROM marks;
CREATE VIEW listed AS SELECT unnest(ARRAY[1, 9])::grade AS a;
CREATE TABLE split (n int) PARTITION BY LIST ((n::grade));
CREATE TABLE split_high PARTITION OF split FOR VALUES IN ('high');
INSERT INTO marks (n) VALUES (3), (4), (8) ON CONFLICT DO NOTHING RETURNING *;
INSERT INTO split VALUES (9) RETURNING tableoid::regclass;
ALTER TABLE marks RENAME n TO points;
SELECT * FROM graded ORDER BY 1;
SELECT * FROM listed;
SELECT pg_get_viewdef('graded'), pg_get_viewdef('graded', true);
SELECT pg_get_constraintdef(oid), pg_get_constraintdef(oid, true) FROM pg_constraint WHERE conrelid = 'marks'::regclass;
SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = 'marks'::regclass ORDER BY adnum;
SELECT pg_get_indexdef(indexrelid) FROM pg_index WHERE indrelid = 'marks'::regclass;
SET search_path = pg_catalog;
SELECT pg_get_partkeydef('public.split'::regclass);
RESET search_path;
CREATE AGGREGATE total(int) (sfunc = int4pl, stype = int);
CREATE OR REPLACE AGGREGATE total(int) (sfunc = int4pl, stype = int, initcond = '100', combinefunc = int4pl);
SELECT total(points), (SELECT aggcombinefn FROM pg_aggregate WHERE aggfnoid = 'total'::regproc) FROM marks;
ALTER AGGREGATE grade_of(int) OWNER TO CURRENT_USER;
