-- Large objects: their functions, transactions, privileges and system tables.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
SELECT lo_create(4001), lo_from_bytea(4002, 'hello world');
SELECT lo_create(4001);
SELECT lo_get(4001), lo_get(4002), lo_get(4002, 6, 3), lo_get(4002, 20, 3);
SELECT lo_get(4003);
SELECT lo_put(4002, 5000, 'far');
SELECT length(lo_get(4002)), lo_get(4002, 4998, 10);
SELECT loid, pageno, length(data) FROM pg_largeobject ORDER BY 1, 2;
BEGIN;
SELECT lo_open(4001, 393216), lo_open(4001, 262144);
SELECT lowrite(0, decode(repeat('0123456789', 1000), 'hex')), lo_tell(0), lo_lseek(0, -3, 2), loread(0, 10), lo_tell64(0);
SELECT loread(1, 10);
SAVEPOINT s;
SELECT lo_truncate(0, 2050), lo_lseek64(0, 0, 2), lo_open(4002, 262144);
SELECT lowrite(1, 'x');
ROLLBACK TO s;
SELECT lo_lseek(0, 0, 2), lo_close(1), lo_open(4002, 262144), loread(1, 5);
SELECT loread(2, 1);
ROLLBACK;
SELECT lo_get(4001);
SELECT loread(0, 1);
CREATE TABLE files (id int PRIMARY KEY, body oid);
INSERT INTO files SELECT n, lo_from_bytea(0, convert_to('file ' || n, 'UTF8')) FROM generate_series(1, 3) n;
CREATE FUNCTION remove() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM lo_unlink(OLD.body); RETURN OLD; END';
CREATE TRIGGER remove BEFORE DELETE ON files FOR EACH ROW EXECUTE FUNCTION remove();
DELETE FROM files WHERE id = 2;
SELECT id, convert_from(lo_get(body), 'UTF8') FROM files ORDER BY id;
SELECT lo_from_bytea(5000 + n, 'x'), 1 / (2 - n) FROM generate_series(1, 2) n;
SELECT count(*) FROM pg_largeobject_metadata;
DELETE FROM files;
CREATE ROLE lo_reader;
CREATE ROLE lo_owner;
COMMENT ON LARGE OBJECT 4002 IS 'a greeting';
ALTER LARGE OBJECT 4001 OWNER TO lo_owner;
GRANT SELECT ON LARGE OBJECT 4002 TO lo_reader;
GRANT INSERT ON LARGE OBJECT 4002 TO lo_reader;
\dl+
SELECT objid, refobjid::regrole, deptype FROM pg_shdepend WHERE classid = 'pg_largeobject'::regclass AND refobjid::regrole::text LIKE 'lo\_%' ORDER BY 1;
SET ROLE lo_reader;
SELECT lo_get(4002, 0, 5);
SELECT lo_get(4001);
SELECT lo_put(4002, 0, 'x');
SELECT lo_unlink(4002);
SELECT count(*) FROM pg_largeobject;
COMMENT ON LARGE OBJECT 4002 IS NULL;
RESET ROLE;
\set VERBOSITY default
DROP ROLE lo_owner;
DROP ROLE lo_reader;
\set VERBOSITY terse
DROP OWNED BY lo_reader, lo_owner;
DROP ROLE lo_reader, lo_owner;
SELECT oid, lomacl, description FROM pg_largeobject_metadata JOIN pg_description ON objoid = oid;
-- psql uses the protocol's FunctionCall message.
\lo_export 4002 /dev/null
\lo_unlink 4002
\lo_unlink 4002
SELECT count(*) FROM pg_largeobject;
-- Default privileges.
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON LARGE OBJECTS TO PUBLIC;
ALTER DEFAULT PRIVILEGES GRANT SELECT ON LARGE OBJECTS TO pg_monitor;
SELECT defaclobjtype, defaclacl FROM pg_default_acl;
SELECT lo_create(4101);
ALTER DEFAULT PRIVILEGES REVOKE ALL ON LARGE OBJECTS FROM pg_monitor;
SELECT lo_create(4102);
SELECT oid, lomacl FROM pg_largeobject_metadata ORDER BY 1;
SELECT count(*) FROM pg_default_acl;
