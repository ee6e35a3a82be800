-- Where user-defined casts apply: assignments, common types, calls, and the bodies and definitions that keep them.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TYPE grade AS ENUM ('c', 'b', 'a');
CREATE FUNCTION grade_of(mood) RETURNS grade IMMUTABLE LANGUAGE sql RETURN CASE $1 WHEN 'low' THEN 'a'::grade ELSE 'b' END;
CREATE FUNCTION points(grade) RETURNS int IMMUTABLE LANGUAGE sql RETURN CASE $1 WHEN 'a' THEN 30 WHEN 'b' THEN 20 ELSE 10 END;
CREATE CAST (varchar AS mood) WITH INOUT AS IMPLICIT;
CREATE CAST (mood AS grade) WITH FUNCTION grade_of AS IMPLICIT;
CREATE CAST (grade AS int) WITH FUNCTION points AS ASSIGNMENT;
CREATE CAST (varchar AS uuid) WITH INOUT AS IMPLICIT;
CREATE CAST (varchar AS json) WITHOUT FUNCTION AS IMPLICIT;
CREATE TABLE staged (id int, m varchar);
INSERT INTO staged VALUES (1, 'low'), (2, 'high'), (3, 'low');
CREATE TABLE t (id int PRIMARY KEY, m mood, g grade, n int, u uuid, j json, ms mood[]);
-- Assignments.
INSERT INTO t SELECT * FROM staged;
INSERT INTO t AS o (id, m) SELECT DISTINCT 4, m FROM staged WHERE id <> 2 ON CONFLICT DO NOTHING RETURNING id, m;
INSERT INTO t (m, id) SELECT m, id + 10 FROM staged ORDER BY m LIMIT 1 RETURNING id, m;
WITH new AS (INSERT INTO t (id, m) SELECT 5, 'low'::varchar UNION SELECT 5, 'low'::varchar RETURNING m) SELECT m::grade FROM new;
INSERT INTO t (id, m) SELECT *, 1 FROM staged;
UPDATE t SET (g, n) = (m, m::grade), ms[1] = m::varchar WHERE id < 3;
UPDATE t SET (n, m) = (SELECT 'c'::grade, s.m FROM staged s WHERE s.id = 2), ms = ARRAY['low', 'high']::varchar[] WHERE id = 3;
MERGE INTO t USING staged s ON t.id = s.id + 3 WHEN MATCHED THEN UPDATE SET m = s.m WHEN NOT MATCHED THEN INSERT (id, m) VALUES (s.id + 3, s.m);
PREPARE put (varchar, varchar) AS UPDATE t SET u = $1, j = $2 WHERE id = 1;
EXECUTE put ('00000000-0000-0000-0000-00000000000a', '{"a": 1}');
SELECT * FROM t ORDER BY id;
-- Common types.
SELECT id, coalesce(g, m), CASE WHEN id = 1 THEN m ELSE g END, greatest(m, g), ARRAY[m, g] FROM t WHERE id < 4 ORDER BY id;
SELECT m FROM t UNION SELECT 'c'::grade UNION SELECT g FROM t ORDER BY m;
VALUES ('low'::mood), ('c'::grade);
SELECT coalesce(m, 'low'::varchar) FROM t;
SELECT ARRAY['a'::grade, 'b'::grade]::int[], ROW(1, 'low'::mood)::staged;
-- Operators and functions.
PREPARE find (varchar) AS SELECT id FROM t WHERE u = $1 AND u IN ($1, $1) AND u BETWEEN $1 AND $1 AND u = ANY (ARRAY[$1]) AND u IN (SELECT $1);
EXECUTE find ('00000000-0000-0000-0000-00000000000A');
SELECT id FROM t WHERE m = 'low'::varchar;
SELECT points(m), sum(points(m)) + points(m), (SELECT points(i.m) + points(t.m) FROM t i WHERE i.id = 1) FROM t GROUP BY m ORDER BY 1;
SELECT * FROM (SELECT points(m) AS p FROM t WHERE id = 1) s, json_each_text('{"p": 1}'::varchar) e, points('high'::mood);
CREATE FUNCTION named(a int DEFAULT 0, b grade DEFAULT 'c', VARIADIC c grade[] DEFAULT '{}') RETURNS text LANGUAGE sql RETURN concat(a, b, c);
SELECT named(1, 'low'::mood, 'high'::mood, 'low'::mood);
CREATE FUNCTION either(mood) RETURNS int LANGUAGE sql RETURN 1;
CREATE FUNCTION either(uuid) RETURNS int LANGUAGE sql RETURN 2;
SELECT either('low'::varchar);
SELECT points(m), nothing FROM t;
SELECT ('{"a": 1}'::jsonb)['a'], points(m) FROM t WHERE id = 1;
-- Bodies of functions.
CREATE FUNCTION in_sql(x mood) RETURNS int LANGUAGE sql AS 'UPDATE t SET g = x WHERE id = 4; SELECT x::grade';
CREATE FUNCTION in_return(x mood) RETURNS int RETURN points(x) + $1::grade::int;
CREATE FUNCTION in_atomic(x mood) RETURNS int BEGIN ATOMIC UPDATE t SET g = x WHERE id = 5; SELECT x::grade; END;
CREATE FUNCTION in_plpgsql(x mood) RETURNS int LANGUAGE plpgsql AS $$
DECLARE own grade := x; total int;
BEGIN
  SELECT own INTO total;
  UPDATE t SET n = own WHERE id = 5;
  RETURN total + points(x);
END$$;
CREATE PROCEDURE in_call(INOUT x int, y grade) LANGUAGE plpgsql AS 'BEGIN x := y; END';
SELECT in_sql('low'), in_return('low'), in_atomic('high'), in_plpgsql('low');
CALL in_call(0, 'high'::mood);
-- Stored definitions keep the function, and do not need the cast.
CREATE VIEW v AS SELECT id, coalesce(g, m) AS best, m::grade, points(m) FROM t WHERE id < 4;
CREATE MATERIALIZED VIEW mv AS SELECT m::grade FROM t WHERE id = 1;
CREATE TABLE copied AS SELECT m::grade FROM t WHERE id = 1;
CREATE TABLE d (m mood CHECK (points(m) > 20), n int DEFAULT 'b'::grade, g grade GENERATED ALWAYS AS (m) STORED);
CREATE DOMAIN good AS mood CHECK (points(VALUE) > 20);
CREATE RULE kept AS ON DELETE TO d DO ALSO INSERT INTO copied VALUES (OLD.m);
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE NOTICE 'fired'; RETURN NEW; END$$;
CREATE TRIGGER tell BEFORE INSERT ON d FOR EACH ROW WHEN (points(NEW.m) = 30) EXECUTE FUNCTION tell();
CREATE POLICY only_good ON d USING (points(m) = 30);
ALTER TABLE staged ALTER m SET DEFAULT 'high'::varchar;
ALTER TABLE staged ALTER m TYPE mood;
DROP CAST (mood AS grade);
DROP CAST (grade AS int);
DROP CAST (varchar AS mood);
ALTER FUNCTION grade_of RENAME TO to_grade;
\pset tuples_only off
SELECT * FROM v ORDER BY id;
\pset tuples_only on
REFRESH MATERIALIZED VIEW mv;
INSERT INTO d VALUES ('low') RETURNING *;
INSERT INTO d VALUES ('high');
DELETE FROM d;
INSERT INTO staged VALUES (4);
SELECT 'high'::good;
SELECT in_return('low'), (TABLE mv), (SELECT array_agg(m) FROM copied), (SELECT array_agg(m ORDER BY id) FROM staged);
DROP FUNCTION to_grade;
-- A cast needs no USAGE on the schema of its function.
CREATE SCHEMA hidden;
CREATE FUNCTION hidden.is_high(mood) RETURNS bool LANGUAGE sql RETURN $1 = 'high';
CREATE CAST (mood AS bool) WITH FUNCTION hidden.is_high AS ASSIGNMENT;
SET ROLE pg_monitor;
SELECT 1 WHERE 'high'::mood;
RESET ROLE;
-- A cast of a domain is listed, and never used.
CREATE DOMAIN color AS int;
CREATE FUNCTION color_json(color) RETURNS json LANGUAGE sql RETURN '"red"'::json;
CREATE CAST (color AS json) WITH FUNCTION color_json AS IMPLICIT;
SELECT to_json(1::color), count(*) FROM pg_cast WHERE castsource = 'color'::regtype;
-- An implicit cast can make a call ambiguous, or choose another overload.
CREATE CAST (int AS text) WITH INOUT AS IMPLICIT;
SELECT length(123), lower(4), id FROM t WHERE id::text = 1;
SELECT 1 || 'a';
CREATE CAST (mood AS oid) WITHOUT FUNCTION;
CREATE CAST (mood AS bigint) WITHOUT FUNCTION;
