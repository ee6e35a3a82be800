\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE FUNCTION report() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO fired VALUES (current_user); RETURN NULL; END';
CREATE TABLE fired (who name);
CREATE TABLE chain (id int PRIMARY KEY, up int REFERENCES chain ON DELETE CASCADE);
INSERT INTO chain SELECT n, nullif(n - 1, 0) FROM generate_series(1, 40) n;
CREATE TRIGGER report AFTER DELETE ON chain FOR EACH ROW EXECUTE FUNCTION report();
DELETE FROM chain WHERE id = 1;
SELECT count(*) FROM fired;
