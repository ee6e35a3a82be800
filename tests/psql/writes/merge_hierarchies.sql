-- MERGE into partitioned and inherited tables.
CREATE TABLE m (k int PRIMARY KEY, v text, n int GENERATED ALWAYS AS (k * 2) STORED) PARTITION BY RANGE (k);
CREATE TABLE m1 PARTITION OF m FOR VALUES FROM (0) TO (10);
CREATE TABLE m2 (n int GENERATED ALWAYS AS (k * 2) STORED, v text CHECK (v <> 'bad'), k int NOT NULL);
ALTER TABLE m ATTACH PARTITION m2 FOR VALUES FROM (10) TO (20);
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE NOTICE '% on %', TG_OP, TG_TABLE_NAME; RETURN coalesce(NEW, OLD); END $$;
INSERT INTO m VALUES (1, 'move'), (2, 'delete'), (11, 'update');
CREATE TRIGGER tell BEFORE INSERT OR UPDATE OR DELETE ON m FOR EACH ROW EXECUTE FUNCTION tell();
PREPARE apply(int, text) AS MERGE INTO m USING (SELECT $1 AS k, $2 AS v) s ON m.k = s.k
  WHEN MATCHED AND m.v = 'move' THEN UPDATE SET k = m.k + 12, v = s.v
  WHEN MATCHED AND m.v = 'delete' THEN DELETE
  WHEN MATCHED THEN UPDATE SET v = s.v || m.tableoid::regclass
  WHEN NOT MATCHED THEN INSERT VALUES (s.k, s.v);
EXECUTE apply(1, 'moved');
EXECUTE apply(2, NULL);
EXECUTE apply(11, 'in ');
EXECUTE apply(15, 'new');
EXECUTE apply(16, 'bad');
EXECUTE apply(99, 'nowhere');
SELECT tableoid::regclass, * FROM m ORDER BY k;
MERGE INTO m1 USING (VALUES (12)) s (k) ON m1.k = s.k WHEN NOT MATCHED THEN INSERT VALUES (s.k);
CREATE TABLE parent (k int, v text);
CREATE TABLE heir (extra int DEFAULT 7) INHERITS (parent);
INSERT INTO parent VALUES (1, 'a');
INSERT INTO heir VALUES (2, 'b'), (3, 'c');
MERGE INTO parent USING generate_series(1, 4) s ON k = s
  WHEN MATCHED AND k = 3 THEN DELETE WHEN MATCHED THEN UPDATE SET v = upper(v) WHEN NOT MATCHED THEN INSERT VALUES (s, 'new');
MERGE INTO ONLY parent USING generate_series(1, 2) s ON k = s
  WHEN MATCHED THEN UPDATE SET v = v || '!' WHEN NOT MATCHED THEN INSERT VALUES (s, 'only');
SELECT tableoid::regclass, * FROM parent ORDER BY k, v;
TABLE heir;
