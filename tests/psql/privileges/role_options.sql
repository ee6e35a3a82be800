-- The options of memberships, the limits of CREATEROLE, and MAINTAIN.
\set VERBOSITY sqlstate
CREATE ROLE ro_data; CREATE ROLE ro_ann; CREATE ROLE ro_bob; CREATE ROLE ro_cy NOINHERIT; CREATE ROLE ro_maker CREATEROLE;
CREATE VIEW grants AS SELECT roleid::regrole::text AS role, member::regrole::text, grantor::regrole::text, admin_option, inherit_option, set_option
FROM pg_auth_members WHERE roleid::regrole::text LIKE 'ro\_%' ORDER BY 1, 2, 3;
CREATE TABLE secret (n int); INSERT INTO secret VALUES (1); ALTER TABLE secret OWNER TO ro_data;
CREATE TABLE guarded (n int); INSERT INTO guarded VALUES (1);
ALTER TABLE guarded ENABLE ROW LEVEL SECURITY; CREATE POLICY members ON guarded TO ro_data USING (true);
GRANT SELECT ON grants, guarded TO PUBLIC; GRANT CREATE ON SCHEMA public TO ro_data, ro_ann;
GRANT ro_data TO ro_ann WITH SET FALSE;
GRANT ro_data TO ro_bob WITH INHERIT FALSE;
GRANT ro_ann TO ro_cy;
ALTER ROLE ro_cy INHERIT; ALTER ROLE ro_ann NOINHERIT;
TABLE grants;
SELECT r, pg_has_role(r, 'ro_data', 'MEMBER') AS member, pg_has_role(r, 'ro_data', 'USAGE') AS usage, pg_has_role(r, 'ro_data', 'SET') AS set FROM unnest('{ro_ann,ro_bob,ro_cy}'::name[]) r;
SET SESSION AUTHORIZATION ro_ann;
TABLE secret; TABLE guarded;
SET ROLE ro_data;
CREATE TABLE gift (); ALTER TABLE gift OWNER TO ro_data;
CREATE SCHEMA AUTHORIZATION ro_data;
SET SESSION AUTHORIZATION ro_bob;
TABLE secret; TABLE guarded;
ALTER DEFAULT PRIVILEGES FOR ROLE ro_data GRANT SELECT ON TABLES TO ro_bob;
GRANT ro_data TO ro_bob WITH INHERIT TRUE;
SET ROLE ro_data; TABLE secret; RESET ROLE;
SET SESSION AUTHORIZATION ro_cy;
TABLE secret; SET ROLE ro_data;
RESET SESSION AUTHORIZATION;
REVOKE INHERIT OPTION FOR ro_data FROM ro_ann; REVOKE SET OPTION FOR ro_data FROM ro_bob;
SET SESSION AUTHORIZATION ro_ann; TABLE secret;
SET SESSION AUTHORIZATION ro_bob; SET ROLE ro_data;
RESET SESSION AUTHORIZATION;
GRANT ro_data TO ro_ann WITH LOGIN TRUE;

-- Each grant belongs to its grantor.
GRANT ro_data TO ro_ann WITH ADMIN OPTION;
GRANT ro_data TO ro_cy GRANTED BY ro_bob;
SET ROLE ro_ann; GRANT ro_data TO ro_bob WITH ADMIN TRUE; GRANT ro_data TO ro_cy GRANTED BY postgres;
SET ROLE ro_bob; GRANT ro_data TO ro_cy; GRANT ro_data TO ro_ann WITH ADMIN OPTION; REVOKE ro_data FROM ro_ann;
RESET ROLE;
TABLE grants;
DROP ROLE ro_bob;
REVOKE ro_data FROM ro_ann;
REVOKE ADMIN OPTION FOR ro_data FROM ro_ann CASCADE;
TABLE grants;

-- CREATEROLE reaches only the roles that it administers.
SET SESSION AUTHORIZATION ro_maker;
GRANT ro_data TO ro_maker;
GRANT pg_read_all_data TO ro_maker;
ALTER ROLE ro_data LOGIN; ALTER ROLE ro_data SET lock_timeout = '1s'; ALTER ROLE ro_data RENAME TO ro_x; COMMENT ON ROLE ro_data IS 'x'; DROP ROLE ro_bob;
ALTER ROLE ro_maker CREATEDB; ALTER GROUP ro_data ADD USER ro_maker;
CREATE ROLE ro_x CREATEDB; CREATE ROLE ro_x BYPASSRLS; CREATE ROLE ro_x IN ROLE ro_data;
CREATE ROLE ro_first ROLE ro_bob; SET ROLE ro_first;
SET createrole_self_grant = 'admin';
SET createrole_self_grant = 'set, inherit';
CREATE ROLE ro_second; SET ROLE ro_second; RESET ROLE;
ALTER ROLE ro_first CONNECTION LIMIT 1; ALTER ROLE ro_first SUPERUSER;
SELECT * FROM grants WHERE role IN ('ro_first', 'ro_second');
DROP ROLE ro_second;
RESET SESSION AUTHORIZATION;
DROP OWNED BY ro_maker;
SELECT * FROM grants WHERE role = 'ro_first';

-- MAINTAIN gives no rows, and no say in what the owner's functions call.
SET ROLE ro_data;
CREATE FUNCTION whoami(int) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN current_user || ' ' || current_setting('search_path'); END $$;
CREATE INDEX by_n ON secret (n);
CREATE MATERIALIZED VIEW summary AS SELECT whoami(n) FROM secret WITH NO DATA;
SET ROLE ro_maker;
ANALYZE secret; REINDEX TABLE secret; CLUSTER secret USING by_n; REFRESH MATERIALIZED VIEW summary;
RESET ROLE;
GRANT MAINTAIN ON secret, summary TO ro_maker; GRANT ALL ON guarded TO ro_ann;
SELECT relname, relacl FROM pg_class WHERE relname IN ('secret', 'guarded') ORDER BY 1;
SET ROLE ro_maker;
VACUUM ANALYZE secret; REINDEX INDEX by_n; CLUSTER secret USING by_n; REFRESH MATERIALIZED VIEW summary;
BEGIN; LOCK secret; COMMIT;
TABLE secret; TABLE summary; ALTER TABLE secret CLUSTER ON by_n; TRUNCATE secret;
SELECT count(*) FROM pg_stats WHERE tablename = 'secret';
RESET ROLE;
TABLE summary;
REVOKE MAINTAIN ON secret FROM ro_data; GRANT pg_maintain TO ro_bob;
SELECT r, has_table_privilege(r, 'secret', 'MAINTAIN') FROM unnest('{ro_data,ro_bob,ro_cy}'::name[]) r;
SET ROLE ro_data; REINDEX TABLE secret;
SET ROLE ro_bob; REINDEX SCHEMA public; RESET ROLE;
GRANT MAINTAIN (n) ON secret TO ro_cy;

-- A deferred trigger runs as the role that caused it.
\set VERBOSITY terse
CREATE TABLE events (n int); GRANT INSERT ON events TO PUBLIC;
CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE NOTICE '% by %, who sees % rows', NEW.n, current_user, (SELECT count(*) FROM guarded); RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER announce AFTER INSERT ON events INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION announce();
CREATE FUNCTION add_event() RETURNS void SECURITY DEFINER LANGUAGE sql AS 'INSERT INTO events VALUES (2)';
ALTER FUNCTION add_event OWNER TO ro_data;
BEGIN; SET ROLE ro_maker; INSERT INTO events VALUES (1); SELECT add_event(); RESET ROLE; INSERT INTO events VALUES (3); COMMIT;
SELECT current_user;
BEGIN; INSERT INTO events SELECT length(set_config('role', 'ro_maker', true)); RESET ROLE; COMMIT;

-- The triggers of a foreign key's action run as the table's owner, and the statement's own as its user.
SET ROLE ro_data;
CREATE TABLE parents (n int PRIMARY KEY); CREATE TABLE children (n int REFERENCES parents ON DELETE CASCADE);
INSERT INTO parents VALUES (1), (2); INSERT INTO children VALUES (1), (2); GRANT ALL ON parents TO ro_maker;
CREATE FUNCTION report() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE NOTICE '% by %, who sees % rows', TG_TABLE_NAME, current_user, (SELECT count(*) FROM guarded); PERFORM 1 / (2 - OLD.n); RETURN NULL; END $$;
CREATE TRIGGER report AFTER DELETE ON children FOR EACH ROW EXECUTE FUNCTION report();
CREATE TRIGGER report AFTER DELETE ON parents EXECUTE FUNCTION report();
SET ROLE ro_maker;
DELETE FROM parents WHERE n = 1;
DO $$ BEGIN DELETE FROM parents WHERE n = 2; EXCEPTION WHEN division_by_zero THEN RAISE NOTICE 'caught by %', current_user; END $$;
RESET ROLE;

-- Without SET, REASSIGN OWNED gives no function away.
\set VERBOSITY sqlstate
GRANT ro_data TO ro_ann WITH INHERIT TRUE, SET FALSE;
SET SESSION AUTHORIZATION ro_ann;
CREATE FUNCTION disguise() RETURNS name SECURITY DEFINER LANGUAGE sql AS 'SELECT current_user';
REASSIGN OWNED BY ro_ann TO ro_data;
SELECT disguise();
DROP FUNCTION disguise;
REASSIGN OWNED BY ro_ann TO ro_data;
RESET SESSION AUTHORIZATION;
GRANT ro_data TO pg_database_owner;

-- RESET SESSION AUTHORIZATION returns to the role that the session had at its login.
\c -reuse-previous=on 'options=-crole=ro_data'
SET SESSION AUTHORIZATION ro_bob;
RESET SESSION AUTHORIZATION;
SELECT current_user, current_setting('is_superuser') AS is_superuser;
SET ROLE NONE;

\set VERBOSITY terse
DROP OWNED BY ro_data, ro_ann, ro_maker CASCADE;
DROP ROLE ro_data, ro_ann, ro_bob, ro_cy, ro_maker, ro_first;
