-- The names and values that SET, SHOW and the SET clauses of functions take.
\set VERBOSITY terse
\pset format unaligned
SET session.id = '1';
SET time.zone = 'a';
SHOW session.id;
SHOW time.zone;
SHOW TIME ZONE;
SET app.list = 1, 2;
SET work_mem = 1, 2;
SET app."no name" = 1;
SET datestyle = iso, mdy;
SET seed = 0.5;
SELECT random() AS first \gset
SELECT setseed(0.5);
SELECT random() = :first AS repeated, current_setting('seed');
SET seed = 2;
LOAD 'pg_trgm';
SET pg_trgm.nothing = 1;
SELECT name, setting, vartype, min_val, max_val FROM pg_settings WHERE name LIKE 'pg\_trgm.%' ORDER BY 1;
SELECT pg_settings_get_flags('work_mem'), pg_settings_get_flags('port'), pg_settings_get_flags('nothing');
SHOW ALL \gdesc
PREPARE one AS SELECT 1;
SELECT statement FROM pg_prepared_statements;

CREATE ROLE setting_user;
ALTER ROLE setting_user SET timezone TO 'UTC';
SELECT setconfig FROM pg_db_role_setting WHERE setrole = 'setting_user'::regrole;
CREATE FUNCTION who() RETURNS text LANGUAGE sql SET nothing = 1 AS 'SELECT current_user::text';
CREATE FUNCTION who() RETURNS text LANGUAGE sql SET enable_sort = maybe AS 'SELECT current_user::text';
CREATE FUNCTION who() RETURNS text LANGUAGE sql SET role = nobody AS 'SELECT current_user::text';
CREATE FUNCTION who() RETURNS text LANGUAGE sql SET role = setting_user AS 'SELECT current_user::text';
ALTER FUNCTION who SET statement_timeout = soon;
SELECT who(), current_user;
CREATE TABLE secret (n int);
CREATE FUNCTION peek() RETURNS bigint LANGUAGE plpgsql SET role = setting_user AS 'BEGIN RETURN count(*) FROM secret; END';
SELECT peek();
SELECT current_user, current_setting('role'), current_setting('is_superuser');
-- A function cannot give its caller a role that SET ROLE would refuse.
ALTER FUNCTION peek SET role = postgres;
SET SESSION AUTHORIZATION setting_user;
SELECT peek();
ALTER SYSTEM RESET ALL;
RESET SESSION AUTHORIZATION;
DROP ROLE setting_user;
-- A function cannot undo these settings when it returns.
CREATE FUNCTION reads_only() RETURNS int LANGUAGE sql SET transaction_read_only = on AS 'SELECT 1';
