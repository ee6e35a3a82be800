-- MERGE with RETURNING, with WHEN NOT MATCHED BY SOURCE, and into views.
\set VERBOSITY sqlstate
\pset null ~
CREATE TABLE t (id int PRIMARY KEY, n int CHECK (n < 1000), twice int GENERATED ALWAYS AS (n * 2) STORED);
CREATE TABLE s (id int, n int, why text);
INSERT INTO t VALUES (1, 10), (2, 20), (3, 30), (4, 40);
INSERT INTO s VALUES (1, 11, 'update'), (2, NULL, 'delete'), (5, 50, 'insert');
BEGIN;
WITH m AS (MERGE INTO t USING s ON t.id = s.id
  WHEN MATCHED AND s.n IS NULL THEN DELETE
  WHEN MATCHED THEN UPDATE SET n = s.n
  WHEN NOT MATCHED BY SOURCE AND t.id = 3 THEN UPDATE SET n = -t.n
  WHEN NOT MATCHED BY SOURCE THEN DELETE
  WHEN NOT MATCHED BY TARGET THEN INSERT VALUES (s.id, s.n)
  RETURNING merge_action(), t.id, s.why, t.twice, old, new, old.n AS was, old.tableoid::regclass, (SELECT lower(merge_action())))
SELECT * FROM m ORDER BY id;
TABLE t ORDER BY id;
ROLLBACK;
BEGIN;
MERGE INTO t USING s ON t.id = s.id AND t.id = 1 WHEN MATCHED THEN UPDATE SET n = 0 RETURNING *;
-- A target row that fails ON by a condition on the target alone has no source.
WITH m AS (MERGE INTO t USING s ON t.id = s.id AND t.n > 0 WHEN NOT MATCHED BY SOURCE THEN DELETE RETURNING t.id, s.why) SELECT * FROM m ORDER BY id;
COPY (MERGE INTO t USING (VALUES (9)) v (id) ON t.id = v.id WHEN NOT MATCHED THEN INSERT VALUES (v.id) RETURNING merge_action(), new.id) TO STDOUT;
MERGE INTO t USING (SELECT 1 AS id WHERE false) v ON t.id = v.id WHEN NOT MATCHED THEN INSERT VALUES (v.id) WHEN NOT MATCHED BY SOURCE THEN UPDATE SET n = 1;
MERGE INTO t USING (SELECT 7 AS id) v ON false WHEN NOT MATCHED THEN INSERT VALUES (v.id) WHEN NOT MATCHED BY SOURCE THEN DELETE;
MERGE INTO t USING (SELECT) v ON true WHEN MATCHED THEN UPDATE SET n = 2 WHEN NOT MATCHED BY SOURCE THEN DELETE RETURNING merge_action(), t;
ROLLBACK;
MERGE INTO t USING s ON t.id = s.id WHEN NOT MATCHED BY SOURCE THEN UPDATE SET n = s.n;
MERGE INTO t USING s ON t.id = s.id WHEN NOT MATCHED BY SOURCE THEN UPDATE SET n = 1000;
UPDATE t SET n = 1 RETURNING merge_action();
COPY (MERGE INTO t USING s ON false WHEN MATCHED THEN DELETE) TO STDOUT;
WITH RECURSIVE r AS (SELECT 1) MERGE INTO t USING r ON false WHEN MATCHED THEN DELETE;
WITH m AS (WITH RECURSIVE r AS (SELECT 1) MERGE INTO t USING r ON false WHEN MATCHED THEN DELETE) SELECT 1;

-- Partitions.
CREATE TABLE p (k int PRIMARY KEY, v text) PARTITION BY RANGE (k);
CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (10);
CREATE TABLE p2 (v text, k int NOT NULL);
ALTER TABLE p ATTACH PARTITION p2 FOR VALUES FROM (10) TO (20);
INSERT INTO p VALUES (1, 'move'), (12, 'stale');
WITH m AS (MERGE INTO p USING s ON k = id
  WHEN MATCHED THEN UPDATE SET k = k + 10 WHEN NOT MATCHED THEN INSERT VALUES (id, why) WHEN NOT MATCHED BY SOURCE THEN DELETE
  RETURNING k, why, merge_action(), old, new, old.tableoid::regclass AS was, new.tableoid::regclass AS now, p.tableoid::regclass)
SELECT * FROM m ORDER BY k;

-- Updatable views: the rows outside are neither matched nor unmatched.
CREATE VIEW small AS SELECT id AS item, n, 'c' AS c, coalesce(n, 0) + 1 AS next FROM t WHERE n < 35 WITH CHECK OPTION;
BEGIN;
WITH m AS (MERGE INTO small USING s ON item = id
  WHEN MATCHED AND s.n IS NOT NULL THEN UPDATE SET n = next WHEN NOT MATCHED THEN INSERT VALUES (id, 5) WHEN NOT MATCHED BY SOURCE THEN DELETE
  RETURNING item, merge_action(), old, new, old.c, new.next) SELECT * FROM m ORDER BY item;
TABLE t ORDER BY id;
ROLLBACK;
MERGE INTO small USING s ON item = id WHEN NOT MATCHED THEN INSERT VALUES (id, s.n);
MERGE INTO small USING s ON item = id WHEN MATCHED THEN UPDATE SET c = 'd';
CREATE FUNCTION peek(int) RETURNS bool LANGUAGE plpgsql COST 0.01 STABLE AS $$ BEGIN IF $1 > 35 THEN RAISE 'seen'; END IF; RETURN true; END $$;
CREATE VIEW fenced WITH (security_barrier) AS SELECT * FROM t WHERE abs(abs(n)) < 35;
MERGE INTO fenced f USING s ON f.id + 0 = s.id AND peek(f.n) WHEN MATCHED AND s.id = 1 THEN UPDATE SET n = f.n RETURNING f.id;

-- Views with triggers.
CREATE VIEW joined AS SELECT t.id, t.n, x.label FROM t, (VALUES ('l')) x (label);
CREATE TABLE calls (what text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO calls VALUES (concat_ws(' ', TG_WHEN, TG_OP, old, new));
  IF TG_LEVEL = 'STATEMENT' OR old.id = 4 THEN RETURN NULL; ELSIF TG_OP = 'DELETE' THEN RETURN old; END IF;
  new.label := 'seen';
  RETURN new;
END $$;
CREATE TRIGGER change INSTEAD OF INSERT OR UPDATE ON joined FOR EACH ROW EXECUTE FUNCTION note();
MERGE INTO joined j USING s ON j.id = s.id WHEN MATCHED THEN DELETE;
CREATE TRIGGER remove INSTEAD OF DELETE ON joined FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER whole AFTER INSERT OR UPDATE OR DELETE ON joined EXECUTE FUNCTION note();
WITH m AS (MERGE INTO joined j USING s ON j.id = s.id
  WHEN MATCHED AND s.n IS NULL THEN DO NOTHING WHEN MATCHED THEN UPDATE SET n = s.n
  WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.n) WHEN NOT MATCHED BY SOURCE THEN DELETE
  RETURNING j.id, merge_action(), why, old, new) SELECT * FROM m ORDER BY id;
TABLE calls ORDER BY what COLLATE "C";
MERGE INTO joined j USING s ON j.id = s.id WHEN MATCHED THEN DO NOTHING;

-- Row security: BY SOURCE sees only visible rows, and a returned new row must be visible.
CREATE ROLE merge_clerk;
GRANT ALL ON t, s TO merge_clerk;
ALTER TABLE t ENABLE ROW LEVEL SECURITY;
CREATE POLICY see ON t FOR SELECT USING (n < 35);
CREATE POLICY add ON t FOR INSERT WITH CHECK (true);
CREATE POLICY remove ON t FOR DELETE USING (true);
SET ROLE merge_clerk;
MERGE INTO t USING s ON t.id = s.id WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.n) RETURNING t.id;
MERGE INTO t USING s ON t.id = s.id WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.n) WHEN NOT MATCHED BY SOURCE THEN DELETE;
MERGE INTO small USING s ON item = id WHEN MATCHED THEN DELETE;
RESET ROLE;
GRANT ALL ON small TO merge_clerk;
SET ROLE merge_clerk;
MERGE INTO small USING s ON item = id WHEN MATCHED AND id = 2 THEN UPDATE SET n = 21 RETURNING small.n;
RESET ROLE;
DROP OWNED BY merge_clerk;
DROP ROLE merge_clerk;
TABLE t ORDER BY id;

-- Functions.
DO $$ DECLARE action text; r record; k int := 1; BEGIN
  MERGE INTO t USING s ON t.id = s.id AND s.id = k WHEN MATCHED THEN UPDATE SET n = 12 RETURNING merge_action() || k INTO action;
  INSERT INTO calls VALUES ('=' || action);
  FOR r IN MERGE INTO t USING s ON t.id = s.id AND s.id = k WHEN MATCHED THEN UPDATE SET n = 13 RETURNING old.n LOOP
    INSERT INTO calls VALUES ('=' || r.n);
  END LOOP;
END $$;
SELECT * FROM calls WHERE what LIKE '=%' ORDER BY 1;
CREATE FUNCTION sync() RETURNS SETOF text LANGUAGE sql BEGIN ATOMIC
  MERGE INTO t USING s ON t.id = s.id WHEN MATCHED AND false THEN DELETE
    WHEN NOT MATCHED BY SOURCE AND n > 100 THEN UPDATE SET n = n - 1 WHEN NOT MATCHED AND false THEN INSERT VALUES (s.id)
    RETURNING merge_action(), old.n, new.n, *;
  WITH m AS (MERGE INTO t USING s ON t.id = s.id WHEN NOT MATCHED BY TARGET THEN DO NOTHING RETURNING t.id) SELECT * FROM m;
  MERGE INTO t USING s ON t.id = s.id WHEN MATCHED AND s.id = 1 THEN DELETE RETURNING merge_action() || old.n AS done;
END;
\sf sync
SELECT * FROM sync();
ALTER TABLE t RENAME n TO amount;
SELECT * FROM sync();

-- The columns of other tables keep their collations in RETURNING.
CREATE TABLE words (w text COLLATE "en-x-icu");
INSERT INTO words VALUES ('a');
MERGE INTO p USING words ON false WHEN NOT MATCHED THEN INSERT VALUES (7, w) RETURNING w < 'B' AS source, new.v < 'B' COLLATE "C" AS target;
UPDATE t SET amount = amount FROM words WHERE id = 2 RETURNING w < 'B' AS source;
DELETE FROM p USING words WHERE k = 7 RETURNING w < 'B' AS source;
