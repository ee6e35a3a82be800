-- Statements that applications, migration tools and monitoring send beside their queries.

-- Names of settings may be quoted, and words among their values are folded.
SET "client_encoding" = 'UTF8';
SET "App"."Flag" TO true;
SET app.word = Mixed;
SET app.text = $$it's$$;
SELECT current_setting('app.flag'), current_setting('app.word'), current_setting('app.text');
RESET "app.flag";
SET search_path = Public, "Other";
SHOW search_path;
SET client_min_messages = warning;
SET synchronous_commit = false;
SHOW synchronous_commit;
SET synchronous_commit = local;
SET standard_conforming_strings = true;
SET row_security = t;
SET client_min_messages = info;
SHOW client_min_messages;
SET SCHEMA 'other';
SHOW search_path;
SET TIME ZONE INTERVAL '2' HOUR;
SHOW TIME ZONE;
RESET TIME ZONE;
SET NAMES DEFAULT;
SET XML OPTION CONTENT;
SHOW SESSION AUTHORIZATION;
SET lock_timeout = 1e4;
SHOW lock_timeout;
SET lc_monetary = 'POSIX';
SET ssl_renegotiation_limit = 0;
RESET ALL;

-- The settings of the server can be read, and not changed.
SELECT count(*) FROM pg_settings
WHERE name IN ('autovacuum', 'fsync', 'max_wal_size', 'port', 'shared_buffers', 'shared_preload_libraries', 'ssl', 'wal_level');
SET shared_buffers = '1GB';
RESET autovacuum;
SET wal_block_size = 1;
SET port = 1;

-- FROM CURRENT takes the value that a setting has when the statement runs.
CREATE SCHEMA "Tenant's";
SET search_path = "Tenant's", public;
SET app.tenant = 'a, b';
CREATE FUNCTION public.seen(int) RETURNS text SET search_path FROM CURRENT SET app.tenant FROM CURRENT
  RETURN current_setting('search_path') || '; ' || current_setting('app.tenant') || $1;
SET search_path FROM CURRENT;
RESET ALL;
SELECT seen(1), proconfig FROM pg_proc WHERE proname = 'seen';
ALTER FUNCTION seen SET search_path FROM CURRENT;
SELECT seen(2);
DROP FUNCTION seen;
DROP SCHEMA "Tenant's";

-- The modes of a transaction.
BEGIN;
SELECT set_config('transaction_read_only', 'on', true);
SHOW transaction_read_only;
ROLLBACK;
BEGIN ISOLATION LEVEL REPEATABLE READ;
COMMIT AND CHAIN;
SELECT 1 / 0;
ROLLBACK AND CHAIN;
SHOW transaction_isolation;
COMMIT;

DROP EVENT TRIGGER IF EXISTS watch;
DROP PUBLICATION IF EXISTS a, b;
DROP SUBSCRIPTION IF EXISTS a;
DROP SERVER remote CASCADE;

LISTEN a;
LISTEN "B";
SELECT * FROM pg_listening_channels() ORDER BY 1;
UNLISTEN *;
SELECT count(*) FROM pg_listening_channels();

-- Computed fields: a column goes before a function of the same name.
CREATE DOMAIN short AS varchar(10);
CREATE TABLE person (first short, last varchar(20));
INSERT INTO person VALUES ('Ada', 'Byron');
CREATE FUNCTION full_name(p person) RETURNS text RETURN p.first || ' ' || p.last;
CREATE FUNCTION last(person) RETURNS text RETURN 'function';
SELECT p.full_name, p.last FROM person p WHERE p.full_name LIKE 'A%' ORDER BY p.full_name;
UPDATE person SET last = 'King' RETURNING person.full_name;
CREATE VIEW names AS SELECT public.person.full_name FROM person;
CREATE FUNCTION longest() RETURNS text LANGUAGE sql AS 'SELECT max(p.full_name) FROM person p';
SELECT *, longest() FROM names;
SELECT p.missing FROM person p;

SELECT attname, information_schema._pg_truetypid(a.*, t.*)::regtype, information_schema._pg_truetypmod(a, t)
FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid WHERE attrelid = 'person'::regclass AND attnum > 0 ORDER BY attnum;
SELECT 'a'::information_schema.sql_identifier, CAST(1 AS information_schema.cardinal_number) AS one;

CREATE DATABASE idioms_template ALLOW_CONNECTIONS true;
ALTER DATABASE idioms_template IS_TEMPLATE true;
SELECT datistemplate FROM pg_database WHERE datname = 'idioms_template';
DROP DATABASE idioms_template;
ALTER DATABASE idioms_template IS_TEMPLATE = 0;
DROP DATABASE idioms_template;

BEGIN;
SET LOCAL client_min_messages = warning;
DROP SCHEMA public CASCADE;
CREATE FUNCTION public.homeless() RETURNS int RETURN 1;
ROLLBACK;
