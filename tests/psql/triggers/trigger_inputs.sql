-- What a trigger sees of generated columns and of its own depth.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE log (entry text, depth int); CREATE TABLE t (id int PRIMARY KEY, n int, g int NOT NULL GENERATED ALWAYS AS (n * 2) STORED);
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'DECLARE e text := concat(TG_WHEN, OLD, NEW); BEGIN INSERT INTO log VALUES (e, pg_trigger_depth()); RETURN NEW; END';
CREATE TRIGGER early BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION keep();
CREATE TRIGGER late AFTER INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION keep();
INSERT INTO t VALUES (1, 1) RETURNING *;
INSERT INTO t VALUES (1, 2) ON CONFLICT (id) DO UPDATE SET n = excluded.g RETURNING *;
SET flaredb.columnar = 'force';
UPDATE t SET n = 5 RETURNING *;
TABLE log ORDER BY 1;
-- DO NOTHING has no row for a trigger of UPDATE.
RESET flaredb.columnar;
CREATE TABLE u (id int PRIMARY KEY);
CREATE TRIGGER early BEFORE UPDATE ON u FOR EACH ROW EXECUTE FUNCTION keep();
CREATE TRIGGER late AFTER UPDATE ON u FOR EACH ROW EXECUTE FUNCTION keep();
INSERT INTO u SELECT i / 2 FROM generate_series(1, 3) i ON CONFLICT DO NOTHING RETURNING *;
