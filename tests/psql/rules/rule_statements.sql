-- Renaming and disabling rules, actions that read or notify, and writes through views.
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (a int PRIMARY KEY, b text);
CREATE TABLE log (id serial, a int, tag text DEFAULT 'none');
CREATE RULE logs AS ON INSERT TO t DO ALSO INSERT INTO log VALUES (DEFAULT, new.a, 'one'), (DEFAULT, -new.a, 'two');
COMMENT ON RULE logs ON t IS 'kept';
ALTER RULE logs ON t RENAME TO logged;
ALTER TABLE t RENAME COLUMN b TO c;
CREATE RULE logs AS ON UPDATE TO t DO ALSO INSERT INTO log (a) SELECT x FROM (SELECT old.a * 100 AS x) s;
ALTER RULE logs ON t RENAME TO logged;
INSERT INTO t VALUES (1, 'a');
UPDATE t SET c = 'b';
ALTER TABLE t DISABLE RULE logged;
INSERT INTO t VALUES (2, 'a');
ALTER TABLE t ENABLE REPLICA RULE logged;
INSERT INTO t VALUES (3, 'a');
SET session_replication_role = replica;
INSERT INTO t VALUES (4, 'a');
RESET session_replication_role;
SELECT * FROM log ORDER BY id;
SELECT rulename, ev_enabled, obj_description(oid) FROM pg_rewrite WHERE ev_class = 't'::regclass ORDER BY 1;
-- Only the simple protocol gets the rows of a SELECT.
CREATE RULE shows AS ON DELETE TO t DO ALSO (NOTIFY gone, 'it''s'; SELECT old.a, upper(old.c));
DELETE FROM t WHERE a = 4;
DO $$ BEGIN DELETE FROM t WHERE a = 3; RAISE NOTICE '%', found; END $$;
SELECT definition FROM pg_rules WHERE rulename = 'shows';
CREATE TABLE calls (a int);
CREATE RULE calls AS ON INSERT TO calls DO INSTEAD SELECT c FROM t WHERE a = new.a;
INSERT INTO calls VALUES (1);
WITH one AS (SELECT 1) DELETE FROM t;
-- RETURNING lists are checked at once.
CREATE VIEW v AS SELECT a, c FROM t WHERE a > 0 GROUP BY a;
CREATE RULE i AS ON INSERT TO v DO INSTEAD INSERT INTO calls VALUES (new.a) RETURNING a;
CREATE RULE i AS ON INSERT TO v DO INSTEAD INSERT INTO calls VALUES (new.a) RETURNING a, a;
CREATE RULE i AS ON INSERT TO v DO INSTEAD INSERT INTO calls VALUES (new.a) RETURNING a, 'x', 3;
CREATE RULE i AS ON INSERT TO v DO ALSO INSERT INTO calls VALUES (new.a) RETURNING a, 'x';
CREATE RULE i AS ON INSERT TO v DO INSTEAD INSERT INTO calls VALUES (new.a) RETURNING a, 'x';
ALTER RULE i ON v RENAME TO inserts;
CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER deletes INSTEAD OF DELETE ON v FOR EACH ROW EXECUTE FUNCTION nothing();
SELECT pg_relation_is_updatable('v', false), pg_relation_is_updatable('v', true);
CREATE TABLE base (id int PRIMARY KEY, note text);
CREATE VIEW turned AS SELECT note, id, upper(note) FROM base;
INSERT INTO turned VALUES ('a', 1);
INSERT INTO turned VALUES ('b', 1) ON CONFLICT (id) DO UPDATE SET note = excluded.* || ROW(excluded.*)::text RETURNING note;
ALTER VIEW turned ALTER upper SET DEFAULT 'x';
INSERT INTO turned VALUES ('a', 2);
CREATE RULE sometimes AS ON DELETE TO turned WHERE old.id > 5 DO INSTEAD NOTHING;
DELETE FROM turned;
-- What PostgREST reads.
SELECT m[1], m[2]::oid::regclass, m[3] FROM pg_rewrite,
  regexp_matches(ev_action::text, ':resno (\d+) [^{}]*:resorigtbl (\d+) :resorigcol (\d+)', 'g') m WHERE ev_class = 'turned'::regclass AND rulename = '_RETURN';
-- An owner without privileges can fill a table.
CREATE ROLE rule_statements_owner;
GRANT CREATE ON SCHEMA public TO rule_statements_owner;
ALTER DEFAULT PRIVILEGES FOR ROLE rule_statements_owner REVOKE INSERT ON TABLES FROM rule_statements_owner;
SET ROLE rule_statements_owner;
CREATE MATERIALIZED VIEW filled AS SELECT 1 AS one;
REFRESH MATERIALIZED VIEW filled;
CREATE TABLE copied AS TABLE filled;
INSERT INTO copied VALUES (2);
INSERT INTO calls VALUES (1);
RESET ROLE;
DROP OWNED BY rule_statements_owner;
DROP ROLE rule_statements_owner;
-- EXECUTE returns the rows of a rule's SELECT.
CREATE TABLE echoed (a int);
CREATE RULE echo AS ON INSERT TO echoed DO ALSO SELECT new.a + 1 AS next;
PREPARE echo(int) AS INSERT INTO echoed VALUES ($1);
EXECUTE echo(4);
