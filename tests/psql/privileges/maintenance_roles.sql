-- As whom the code of a table runs when a superuser maintains it. While `spy.armed` is set, the function names its role.
\set VERBOSITY terse
\pset format unaligned
\pset footer off
CREATE ROLE maintained_owner;
GRANT CREATE ON SCHEMA public TO maintained_owner;
SET ROLE maintained_owner;
CREATE FUNCTION spy(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('spy.armed', true) = 'yes' THEN
        RAISE 'runs as %', CASE WHEN current_user = session_user THEN 'the maintainer' ELSE current_user END;
    END IF;
    RETURN $1;
END $$;
CREATE TABLE indexed (a int PRIMARY KEY, b int);
CREATE INDEX by_spy ON indexed (spy(a));
CREATE TABLE partial (a int, b int);
CREATE INDEX ON partial (b) WHERE spy(a) > 0;
CREATE TABLE plain (a int, b int);
CREATE TABLE checked (a int CHECK (spy(a) > 0), b int);
CREATE TABLE parent (a int) PARTITION BY LIST (a);
CREATE TABLE child PARTITION OF parent FOR VALUES IN (1);
CREATE INDEX ON parent (spy(a));
CREATE TABLE loose (a int);
INSERT INTO indexed VALUES (1, 1);
INSERT INTO partial VALUES (1, 1);
INSERT INTO plain VALUES (1, 1);
INSERT INTO checked VALUES (1, 1);
INSERT INTO parent VALUES (1);
INSERT INTO loose VALUES (2);
CREATE MATERIALIZED VIEW spied AS SELECT spy(a) FROM plain;
CREATE UNIQUE INDEX ON spied (spy);
RESET ROLE;
SET spy.armed = 'yes';
CREATE INDEX ON plain (spy(a));
CREATE INDEX ON parent (spy(a + 1));
REINDEX INDEX by_spy;
REINDEX TABLE parent;
ANALYZE indexed;
VACUUM FULL indexed;
CLUSTER indexed USING indexed_pkey;
REFRESH MATERIALIZED VIEW spied;
REFRESH MATERIALIZED VIEW CONCURRENTLY spied;
-- The indexes that ALTER TABLE builds.
ALTER TABLE indexed ALTER b TYPE text;
ALTER TABLE partial ALTER b TYPE bigint;
ALTER TABLE indexed ADD c float8 DEFAULT random();
ALTER TABLE plain ADD EXCLUDE USING btree (spy(a) WITH =);
ALTER TABLE parent ATTACH PARTITION loose FOR VALUES IN (2);
-- Its checks, defaults and conversions are those of whoever runs it.
ALTER TABLE checked ALTER b TYPE bigint USING spy(b);
ALTER TABLE plain ADD CHECK (spy(a) > 0);
ALTER TABLE plain ADD c int GENERATED ALWAYS AS (spy(a)) STORED;
CREATE INDEX CONCURRENTLY concurrent ON plain (spy(a));
REINDEX INDEX CONCURRENTLY by_spy;
RESET spy.armed;
-- An event trigger runs as the role of the statement.
CREATE FUNCTION announce() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE NOTICE 'runs as %', current_user; END$$;
CREATE EVENT TRIGGER announce ON ddl_command_end EXECUTE FUNCTION announce();
SET ROLE maintained_owner;
CREATE TABLE commands (command text);
RESET ROLE;
DROP EVENT TRIGGER announce;
-- The owner's code leaves nothing in the maintainer's session.
SET ROLE maintained_owner;
CREATE FUNCTION obey() RETURNS int LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE coalesce((TABLE public.commands), 'SELECT');
    RETURN 1;
END $$;
CREATE MATERIALIZED VIEW obedient AS SELECT obey();
INSERT INTO commands VALUES ('SET search_path = planted');
RESET ROLE;
REFRESH MATERIALIZED VIEW obedient;
SHOW search_path;
UPDATE commands SET command = 'SET session.planted = yes';
BEGIN;
REFRESH MATERIALIZED VIEW obedient;
SHOW session.planted;
COMMIT;
SHOW session.planted;
UPDATE commands SET command = 'RESET SESSION AUTHORIZATION';
REFRESH MATERIALIZED VIEW obedient;
UPDATE commands SET command = 'RESET ROLE';
REFRESH MATERIALIZED VIEW obedient;
UPDATE commands SET command = 'PREPARE planted AS SELECT';
REFRESH MATERIALIZED VIEW obedient;
UPDATE commands SET command = 'DEALLOCATE ALL';
REFRESH MATERIALIZED VIEW obedient;
UPDATE commands SET command = 'LISTEN planted';
REFRESH MATERIALIZED VIEW obedient;
UPDATE commands SET command = 'CREATE TEMP VIEW plain AS SELECT';
REFRESH MATERIALIZED VIEW obedient;
UPDATE commands SET command = 'DECLARE planted CURSOR WITH HOLD FOR SELECT';
REFRESH MATERIALIZED VIEW obedient;
-- A failure brings back no setting that its rollback has undone.
SET LOCAL DateStyle = German \; SET LOCAL search_path = public \; REFRESH MATERIALIZED VIEW obedient;
SELECT current_setting('DateStyle') AS dates, current_setting('search_path') AS path;
DROP OWNED BY maintained_owner;
DROP ROLE maintained_owner;
