-- RETURNING OLD and NEW.
\set VERBOSITY sqlstate
\pset null ~
CREATE TABLE stock (id int PRIMARY KEY, n int, note text CHECK (note <> 'bad'), twice int GENERATED ALWAYS AS (n * 2) STORED);
INSERT INTO stock VALUES (1, 10, 'a'), (2, 20, NULL) RETURNING old.*, new.*, old, new, old.tableoid, new.tableoid::regclass, old.ctid;
UPDATE stock SET n = n + 1 WHERE id = 1 RETURNING old.n, new.n, n, old.twice, new.twice, old, old.ctid = new.ctid AS same;
UPDATE stock SET n = n + 1 WHERE id = 2 RETURNING WITH (OLD AS o, NEW AS n) o.n, n.n, to_jsonb(o), (SELECT o.n + max(s.n) FROM stock s);
UPDATE stock s SET n = v.n FROM (VALUES (1, 5)) v (id, n) WHERE v.id = s.id RETURNING v.*, old.n, new.n - old.n AS change;
UPDATE stock old SET n = 6 WHERE id = 1 RETURNING old.n, new.n;
UPDATE stock SET n = 0 RETURNING WITH (OLD AS o) old.n;
UPDATE stock SET n = 0 RETURNING WITH (OLD AS stock) n;
UPDATE stock SET n = old.n;
INSERT INTO stock VALUES (1, 7, 'b'), (3, 30, 'c') ON CONFLICT (id) DO UPDATE SET n = excluded.n + stock.n
  RETURNING old.n, new.n, old, old IS NULL AS is_new, old.tableoid::regclass, (SELECT old.note || new.note);
INSERT INTO stock VALUES (1, 7), (4, 40) ON CONFLICT DO NOTHING RETURNING old.id, new.id;
DELETE FROM stock WHERE id = 4 RETURNING old.*, new.*, new, new.tableoid, id;
WITH changed AS (UPDATE stock SET n = -n RETURNING id, old.n AS was, new.n) SELECT * FROM changed ORDER BY id;
PREPARE bump(int) AS UPDATE stock SET n = n + $1 WHERE id = 3 RETURNING old.n, new.n;
EXECUTE bump(1);
EXECUTE bump(2);
COPY (UPDATE stock SET n = 1 WHERE id = 3 RETURNING old.n, new.n) TO STDOUT;

-- A missing row differs from a row of NULLs.
CREATE TABLE blank (a int, b text COLLATE "C");
INSERT INTO blank VALUES (NULL, NULL) RETURNING old IS NULL AS a, new IS NULL AS b, old IS NOT DISTINCT FROM NULL AS c, new IS NOT DISTINCT FROM NULL AS d;
UPDATE blank SET b = 'x' RETURNING old IS NULL AS a, old IS NOT DISTINCT FROM NULL AS b, COLLATION FOR (old.b);

-- NEW is the row that the triggers have left. A move between partitions has both rows.
CREATE TABLE part (k int PRIMARY KEY, v text) PARTITION BY RANGE (k);
CREATE TABLE part1 PARTITION OF part FOR VALUES FROM (0) TO (10);
CREATE TABLE part2 (v text, k int NOT NULL);
ALTER TABLE part ATTACH PARTITION part2 FOR VALUES FROM (10) TO (20);
CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN new.v := new.v || '!'; RETURN new; END $$;
CREATE TRIGGER mark BEFORE INSERT ON part2 FOR EACH ROW EXECUTE FUNCTION mark();
INSERT INTO part VALUES (1, 'a');
UPDATE part SET k = 11 RETURNING old, new, old.tableoid::regclass, new.tableoid::regclass, tableoid::regclass;
INSERT INTO part VALUES (11, 'b'), (2, 'c') ON CONFLICT (k) DO UPDATE SET v = excluded.v RETURNING old, new, old.tableoid::regclass, tableoid::regclass;
DELETE FROM part WHERE k = 11 RETURNING old.v, old.tableoid::regclass, new.tableoid;
CREATE TABLE heir (extra int) INHERITS (blank);
INSERT INTO heir VALUES (1, 'h', 2);
UPDATE blank SET a = 2 WHERE a = 1 RETURNING old, new, old.tableoid::regclass;

-- Views.
CREATE VIEW shelf AS SELECT id, n, 'constant' AS c, coalesce(note, '?') AS note FROM stock;
INSERT INTO shelf VALUES (5, 50) RETURNING old.*, new.*, old;
UPDATE shelf SET n = 51 WHERE id = 5 RETURNING old.*, new.*, old;
DELETE FROM shelf WHERE id = 5 RETURNING old.*, new.*, new;
CREATE VIEW counts AS SELECT id AS item, n AS amount FROM stock;
INSERT INTO counts VALUES (3, 3), (6, 6) ON CONFLICT (item) DO UPDATE SET amount = 33 RETURNING old.*, new.*;
INSERT INTO counts VALUES (3, 3), (16, 6) ON CONFLICT (item) DO UPDATE SET amount = 33 RETURNING old, to_jsonb(old), (old.item, old.amount), new;
DELETE FROM counts WHERE item = 16;
CREATE VIEW fixed AS SELECT 1 AS k, 'v'::text AS v;
CREATE TRIGGER mark INSTEAD OF INSERT OR UPDATE ON fixed FOR EACH ROW EXECUTE FUNCTION mark();
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN old; END $$;
CREATE TRIGGER keep INSTEAD OF DELETE ON fixed FOR EACH ROW EXECUTE FUNCTION keep();
INSERT INTO fixed VALUES (2, 'w') RETURNING old, new;
UPDATE fixed SET k = 3 RETURNING old, new, old.k;
DELETE FROM fixed RETURNING old, new, new.k;

-- With a rule, the rows are those of its action.
CREATE VIEW ruled AS SELECT id AS item, n AS amount, 'x'::text AS tag FROM stock;
CREATE RULE i AS ON INSERT TO ruled DO INSTEAD INSERT INTO stock VALUES (new.item, new.amount) RETURNING id, n * 10, 'i'::text;
CREATE RULE u AS ON UPDATE TO ruled DO INSTEAD UPDATE stock s SET n = new.amount WHERE id = old.item RETURNING s.id, s.n, 'u'::text;
CREATE RULE d AS ON DELETE TO ruled DO INSTEAD DELETE FROM stock WHERE id = old.item RETURNING id, n, 'd'::text;
INSERT INTO ruled VALUES (7, 70) RETURNING old.*, new.*, amount;
UPDATE ruled SET amount = 71 WHERE item = 7 RETURNING WITH (OLD AS o) o.*, new.amount - o.amount AS change, ruled.*;
DELETE FROM ruled WHERE item = 7 RETURNING old.amount, new.amount, new.tag;

-- Reading OLD needs the privilege to read the column.
CREATE ROLE returning_clerk;
GRANT UPDATE, SELECT (id) ON stock TO returning_clerk;
SET ROLE returning_clerk;
UPDATE stock SET n = 0 WHERE id = 1 RETURNING old.id;
UPDATE stock SET n = 0 WHERE id = 1 RETURNING old.n;
UPDATE stock SET n = 0 WHERE id = 1 RETURNING new;
RESET ROLE;
DROP OWNED BY returning_clerk;
DROP ROLE returning_clerk;

-- In PL/pgSQL, the names clash with a trigger's rows if the table has the column.
CREATE TABLE source (n int, own int);
CREATE FUNCTION follow() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE a int; b int;
BEGIN
  UPDATE stock SET n = new.n WHERE id = 1 RETURNING WITH (OLD AS o, NEW AS x) o.n, old.n INTO a, b;
  RAISE NOTICE '% %', a, b;
  UPDATE stock SET n = 0 WHERE id = 1 RETURNING new.own INTO a;
  RAISE NOTICE '%', a;
  IF new.n = 2 THEN UPDATE stock SET n = 0 WHERE id = 1 RETURNING old.n INTO a; END IF;
  RETURN new;
END $$;
CREATE TRIGGER follow BEFORE UPDATE ON source FOR EACH ROW EXECUTE FUNCTION follow();
INSERT INTO source VALUES (0, 100);
\set VERBOSITY terse
UPDATE source SET n = 1, own = 101;
\set VERBOSITY sqlstate
UPDATE source SET n = 2;

-- SQL functions, their deparsed form, and renames.
CREATE FUNCTION was(int) RETURNS numeric LANGUAGE sql AS 'UPDATE stock SET n = $1 WHERE id = 2 RETURNING old.n';
SELECT was(8), was(9);
CREATE TABLE tally (id int PRIMARY KEY, n int);
CREATE FUNCTION count_up(k int) RETURNS text LANGUAGE sql BEGIN ATOMIC
  DELETE FROM tally WHERE id < 0 RETURNING WITH (OLD AS o, NEW AS x) o.n, x.*, id, o;
  UPDATE tally SET n = n WHERE false RETURNING old.n, new.n AS later, (SELECT old.id);
  INSERT INTO tally VALUES (k, 1) ON CONFLICT (id) DO UPDATE SET n = tally.n + 1 RETURNING concat(old.n, '>', new.n);
END;
SELECT count_up(1), count_up(1);
\sf count_up
ALTER TABLE tally RENAME n TO total;
ALTER TABLE tally RENAME TO totals;
SELECT count_up(1);
ALTER TABLE totals DROP total;
