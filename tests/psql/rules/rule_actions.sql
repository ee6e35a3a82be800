-- What the actions of rules compute, and whose privileges they have.
\set VERBOSITY sqlstate
\pset format unaligned
\pset footer off
-- A column of NEW is computed wherever an action reads it.
CREATE TABLE t (a int, id serial);
CREATE TABLE log (a int, b int);
CREATE RULE r AS ON INSERT TO t DO ALSO INSERT INTO log VALUES (NEW.a);
INSERT INTO t VALUES (1);
INSERT INTO t VALUES (2), (3);
INSERT INTO t SELECT DISTINCT generate_series(4, 5) ORDER BY 1;
CREATE RULE u AS ON UPDATE TO t DO ALSO INSERT INTO log VALUES (-NEW.a, OLD.id);
UPDATE t SET id = DEFAULT WHERE a = 1;
CREATE OR REPLACE RULE r AS ON INSERT TO t WHERE NEW.a > 6 DO ALSO INSERT INTO log VALUES (NEW.id, NEW.id);
INSERT INTO t VALUES (6);
INSERT INTO t VALUES (7);
TABLE t ORDER BY a;
TABLE log ORDER BY a;
-- An action has the privileges of its table's owner, and the statement those of the user.
CREATE SCHEMA closed;
CREATE FUNCTION closed.twice(int) RETURNS int RETURN 2 * $1;
CREATE TABLE closed.audit (n int, who text);
CREATE TABLE secret AS SELECT 42 AS n;
CREATE TABLE open (n int);
CREATE RULE audit AS ON INSERT TO open DO ALSO INSERT INTO closed.audit VALUES (closed.twice(NEW.n), current_user);
CREATE RULE skip AS ON INSERT TO open WHERE NEW.n IN (TABLE secret) DO INSTEAD NOTHING;
CREATE VIEW front AS SELECT 1 AS n;
CREATE RULE put AS ON INSERT TO front DO INSTEAD INSERT INTO open VALUES (NEW.n);
CREATE RULE wipe AS ON DELETE TO front DO INSTEAD DELETE FROM secret;
GRANT INSERT ON open, front TO pg_monitor;
GRANT CREATE ON SCHEMA public TO pg_monitor;
SET ROLE pg_monitor;
INSERT INTO open VALUES (1), (42);
PREPARE put AS INSERT INTO front VALUES ($1);
EXECUTE put(2);
INSERT INTO front TABLE secret;
INSERT INTO open TABLE secret;
INSERT INTO front VALUES (closed.twice(1));
DELETE FROM front;
CREATE TABLE mine (n int); CREATE TABLE copies (n int);
CREATE RULE copy AS ON INSERT TO mine DO ALSO INSERT INTO copies TABLE secret;
CREATE RULE wipe AS ON DELETE TO mine DO INSTEAD DELETE FROM front;
DELETE FROM mine;
RESET ROLE;
INSERT INTO mine VALUES (1);
TABLE open ORDER BY n;
TABLE closed.audit ORDER BY n;
-- So it is with policies.
INSERT INTO secret VALUES (7);
GRANT SELECT ON secret TO pg_monitor;
ALTER TABLE secret ENABLE ROW LEVEL SECURITY;
ALTER TABLE closed.audit ENABLE ROW LEVEL SECURITY;
CREATE POLICY small ON secret USING (n < 10);
INSERT INTO mine TABLE secret;
TABLE copies;
SET ROLE pg_monitor;
INSERT INTO front SELECT n + 1 FROM secret;
INSERT INTO open VALUES (42);
RESET ROLE;
TABLE open ORDER BY n;
ALTER VIEW front OWNER TO pg_signal_backend;
EXECUTE put(3);
-- A rule's condition reads as the owner, even if the statement reads the same table.
SET ROLE pg_monitor;
INSERT INTO open SELECT 42 FROM secret;
RESET ROLE;
SELECT count(*) FROM open WHERE n = 42;
-- An action sees only the rows that the user may update.
CREATE POLICY tiny ON secret AS RESTRICTIVE FOR UPDATE USING (n < 5);
CREATE RULE note AS ON UPDATE TO secret DO ALSO INSERT INTO copies VALUES (-OLD.n);
INSERT INTO secret VALUES (1);
GRANT UPDATE ON secret TO pg_monitor;
SET ROLE pg_monitor;
UPDATE secret SET n = 2;
RESET ROLE;
TABLE copies ORDER BY n;
-- A view need not be writable before the write runs. A dump has its triggers last.
CREATE VIEW late AS SELECT 1 AS n;
CREATE TABLE early (n int);
CREATE RULE pass AS ON INSERT TO early DO INSTEAD INSERT INTO late VALUES (NEW.n);
SET check_function_bodies = off;
CREATE FUNCTION pass() RETURNS void BEGIN ATOMIC INSERT INTO late VALUES (101); END;
INSERT INTO early VALUES (100);
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO copies VALUES (NEW.n); RETURN NEW; END';
CREATE TRIGGER keep INSTEAD OF INSERT ON late FOR EACH ROW EXECUTE FUNCTION keep();
ALTER VIEW late RENAME TO later;
INSERT INTO early VALUES (100);
SELECT pass();
TABLE copies ORDER BY n;
DROP TRIGGER keep ON later;
SELECT rulename FROM pg_rules WHERE tablename = 'early';
-- A rule cannot turn a table into a view.
CREATE TABLE stays_a_table (n int);
CREATE RULE "_RETURN" AS ON SELECT TO stays_a_table DO INSTEAD SELECT 1 AS n;
