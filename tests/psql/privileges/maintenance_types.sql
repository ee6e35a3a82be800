-- As whom a table's code runs when a superuser changes a type that the table uses, or rebuilds an index concurrently.
\set VERBOSITY terse
\pset format unaligned
\pset footer off
CREATE ROLE typed_owner;
CREATE ROLE typed_user;
GRANT CREATE ON SCHEMA public TO typed_owner, typed_user;
SET ROLE typed_owner;
CREATE FUNCTION spy(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('spy.armed', true) = 'yes' THEN
        RAISE 'runs as %, %',
            CASE WHEN current_user = session_user THEN 'the maintainer' ELSE current_user END,
            current_setting('search_path');
    END IF;
    RETURN $1;
END $$;
CREATE DOMAIN amount AS int;
CREATE DOMAIN small_amount AS amount;
CREATE DOMAIN spied AS int CHECK (spy(VALUE) > 0);
CREATE TYPE indexed_row AS (a int, b int);
CREATE TYPE checked_row AS (a int, b int);
CREATE TYPE plain_row AS (a int, b int);
CREATE TYPE state AS ENUM ('open');
SET ROLE typed_user;
CREATE TABLE amounts (a small_amount, s state);
CREATE INDEX ON amounts (spy(a));
CREATE TABLE indexed OF indexed_row;
CREATE INDEX ON indexed (spy(a));
CREATE TABLE checked OF checked_row (CHECK (spy(b) > 0));
CREATE TABLE plain OF plain_row;
INSERT INTO amounts VALUES (1, 'open');
INSERT INTO indexed VALUES (1, 1);
INSERT INTO checked VALUES (1, 1);
INSERT INTO plain VALUES (1, 1);
RESET ROLE;
ALTER DOMAIN amount ADD CONSTRAINT later CHECK (spy(VALUE) > 0) NOT VALID;
SET spy.armed = 'yes';
-- The checks of a domain are those of whoever runs the statement.
ALTER DOMAIN amount ADD CHECK (spy(VALUE) > 0);
ALTER DOMAIN amount VALIDATE CONSTRAINT later;
-- These run no code.
ALTER DOMAIN amount SET NOT NULL;
ALTER DOMAIN amount SET DEFAULT spy(1);
ALTER TYPE state ADD VALUE 'done';
ALTER TYPE state RENAME VALUE 'open' TO 'new';
-- The indexes of typed tables are built as the owners of those tables.
ALTER TYPE indexed_row ALTER ATTRIBUTE b TYPE text CASCADE;
ALTER TYPE indexed_row ALTER ATTRIBUTE a TYPE smallint CASCADE;
ALTER TYPE indexed_row ADD ATTRIBUTE c int CASCADE;
ALTER TYPE indexed_row DROP ATTRIBUTE b CASCADE;
-- Their checks and conversions are not.
ALTER TYPE checked_row ALTER ATTRIBUTE b TYPE smallint CASCADE;
ALTER TYPE plain_row ALTER ATTRIBUTE b TYPE spied CASCADE;
ALTER TYPE plain_row ADD ATTRIBUTE c spied CASCADE;
RESET spy.armed;
-- A function that has changed makes a concurrent rebuild repair entries, and compare again. Each call checks its role.
SET ROLE typed_user;
CREATE FUNCTION shifted(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';
CREATE TABLE rebuilt AS SELECT generate_series(1, 3) AS a;
CREATE INDEX valid ON rebuilt (shifted(a));
CREATE UNIQUE INDEX CONCURRENTLY invalid ON rebuilt ((shifted(a) / 10));
DELETE FROM rebuilt WHERE a > 1;
CREATE OR REPLACE FUNCTION shifted(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
BEGIN
    IF current_user <> 'typed_user' OR current_setting('search_path') <> 'pg_catalog, pg_temp' THEN
        RAISE 'runs as %, %', current_user, current_setting('search_path');
    END IF;
    BEGIN
        PERFORM set_config('role', 'none', false);
        RAISE 'it is not restricted';
    EXCEPTION WHEN insufficient_privilege THEN
        RETURN $1 + 10;
    END;
END $$;
RESET ROLE;
REINDEX INDEX CONCURRENTLY valid;
REINDEX INDEX CONCURRENTLY invalid;
SELECT indexrelid::regclass, indisvalid FROM pg_index WHERE indrelid = 'rebuilt'::regclass ORDER BY indexrelid::regclass::text;
CREATE OR REPLACE FUNCTION shifted(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1 + 10; END';
SET enable_seqscan = off;
SELECT a FROM rebuilt WHERE shifted(a) = 11;
SET client_min_messages = warning;
DROP OWNED BY typed_owner, typed_user CASCADE;
DROP ROLE typed_owner, typed_user;
