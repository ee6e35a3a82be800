\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
CREATE TABLE c (id int REFERENCES t ON DELETE CASCADE); INSERT INTO c VALUES (1), (2);
CREATE FUNCTION report() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO fired VALUES (current_user); RETURN NULL; END';
CREATE TABLE fired (who name);
CREATE TRIGGER report AFTER DELETE ON c EXECUTE FUNCTION report();
DELETE FROM t;
TABLE fired;
