-- Rules do not fire under session_replication_role = replica.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE log (id int); CREATE VIEW v AS TABLE t;
CREATE RULE skip AS ON INSERT TO t DO INSTEAD NOTHING;
CREATE RULE note AS ON DELETE TO t DO ALSO INSERT INTO log VALUES (OLD.id);
CREATE RULE still AS ON UPDATE TO v DO INSTEAD NOTHING;
PREPARE put (int) AS INSERT INTO t VALUES ($1);
EXECUTE put (1);
SET session_replication_role = replica;
INSERT INTO t VALUES (2);
EXECUTE put (3);
DO 'BEGIN INSERT INTO t VALUES (4); END';
DELETE FROM t WHERE id = 2;
UPDATE v SET id = id * 10;
SELECT rulename FROM pg_rules WHERE schemaname = 'public' ORDER BY 1;
RESET session_replication_role;
EXECUTE put (5);
BEGIN; SET LOCAL session_replication_role = replica; EXECUTE put (6); COMMIT;
EXECUTE put (7);
DELETE FROM t WHERE id = 30;
SELECT * FROM t ORDER BY 1;
TABLE log;
