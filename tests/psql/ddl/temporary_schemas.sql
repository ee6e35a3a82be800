-- Nothing moves into or out of a temporary schema, whose rows end with their session.
CREATE TEMP TABLE brief (a int);
CREATE TEMP SEQUENCE brief_numbers;
CREATE TABLE lasting (a int);
CREATE SEQUENCE lasting_numbers;
CREATE MATERIALIZED VIEW lasting_view AS SELECT 1 AS a;
ALTER TABLE brief SET SCHEMA public;
ALTER TABLE brief SET SCHEMA pg_temp;
ALTER SEQUENCE brief_numbers SET SCHEMA public;
ALTER TABLE lasting SET SCHEMA pg_temp;
ALTER TABLE lasting SET SCHEMA pg_toast;
ALTER SEQUENCE lasting_numbers SET SCHEMA pg_temp;
ALTER MATERIALIZED VIEW lasting_view SET SCHEMA pg_temp;
ALTER SEQUENCE brief_numbers SET LOGGED;
SELECT relname, relpersistence FROM pg_class WHERE relname ~ '^(brief|lasting)' ORDER BY 1;

-- A definition calls the session's own temporary schema pg_temp.
CREATE INDEX brief_a ON brief (a);
SELECT pg_get_indexdef('brief_a'::regclass);
