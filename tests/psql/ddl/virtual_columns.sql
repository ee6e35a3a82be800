-- Virtual generated columns.
\set VERBOSITY sqlstate
\pset null ~
CREATE TABLE t (id int PRIMARY KEY, gone int, a int, v int GENERATED ALWAYS AS (a * 2), c text GENERATED ALWAYS AS (coalesce(a::text, 'none')) VIRTUAL);
ALTER TABLE t DROP gone;
SELECT attname, attgenerated, atthasdef, pg_get_expr(adbin, adrelid) FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
  WHERE attrelid = 't'::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum;
SELECT column_name, is_generated, generation_expression, column_default FROM information_schema.columns WHERE table_name = 't' ORDER BY ordinal_position;
INSERT INTO t VALUES (1, 1), (2, NULL) RETURNING *, old.c, new.c, t;
INSERT INTO t VALUES (3, 3, DEFAULT);
INSERT INTO t VALUES (4, 4, 8);
UPDATE t SET v = 1;
SELECT * FROM t WHERE id = 1;
SELECT v FROM t WHERE id = 3 FOR UPDATE;
SELECT id, t, to_jsonb(t) FROM t WHERE v > 1 OR c = 'none' ORDER BY v DESC;
UPDATE t SET a = v + 1, v = DEFAULT WHERE v = 2 RETURNING old.v, new.v;
INSERT INTO t VALUES (1, 5), (5, 5) ON CONFLICT (id) DO UPDATE SET a = excluded.v + t.v WHERE t.c <> excluded.c RETURNING old.c, new.c, v;
MERGE INTO t USING (VALUES (5)) s (id) ON t.id = s.id WHEN MATCHED AND v = 10 THEN DELETE RETURNING old.c, new.c, new, c;
DELETE FROM t WHERE c = '3' RETURNING v, new.c;
SELECT g, c, t FROM generate_series(1, 3) g LEFT JOIN t ON id = g ORDER BY g;
SELECT a, c, v, (SELECT v + 1), count(*) FROM t GROUP BY ROLLUP (a, c, v) ORDER BY 1, 2, 3, 5;
SELECT * FROM t JOIN (VALUES (32)) x (v) USING (v);
CREATE TABLE copied AS TABLE t;
CREATE TABLE alike (LIKE t INCLUDING GENERATED);
INSERT INTO alike VALUES (1, 4) RETURNING *;
TABLE copied ORDER BY id;
COPY t FROM STDIN;
6	6
\.
COPY alike TO STDOUT;
COPY t (v) TO STDOUT;
COPY (SELECT v FROM t WHERE id = 6) TO STDOUT;
\copy t FROM '/dev/null' WHERE v > 1
ANALYZE t;
SELECT attname FROM pg_stats WHERE tablename = 't' ORDER BY 1;
PREPARE one AS SELECT v FROM t WHERE id = 6;
EXECUTE one;
ALTER TABLE t ALTER v SET EXPRESSION AS (a * 3);
EXECUTE one;
ALTER TABLE t RENAME a TO b;
EXECUTE one;
ALTER TABLE t ALTER b TYPE bigint;
ALTER TABLE t DROP b;
ALTER TABLE t ALTER v DROP EXPRESSION;
ALTER TABLE t ALTER v SET DEFAULT 1;
ALTER TABLE t ALTER b SET EXPRESSION AS (1);
ALTER TABLE t ALTER v SET EXPRESSION AS (v);
ALTER TABLE t ALTER v SET EXPRESSION AS (random());
ALTER TABLE t ALTER v TYPE numeric(6, 1);
ALTER TABLE t ALTER v TYPE date;
ALTER TABLE t ALTER id TYPE bigint USING id + coalesce(v, 0) * 0;
SELECT * FROM t WHERE id = 6;

-- An expression fails when it is read. Constraints are tested when the row is written.
CREATE TABLE f (a int, q int GENERATED ALWAYS AS (10 / a), s varchar(2) GENERATED ALWAYS AS (a));
INSERT INTO f VALUES (0), (100);
SELECT a FROM f ORDER BY a;
SELECT q FROM f WHERE a <> 0;
SELECT q FROM f;
SELECT s FROM f;
ALTER TABLE f ALTER q TYPE bigint;
UPDATE f SET a = a;
DELETE FROM f RETURNING a;
CREATE TABLE k (a int, v int GENERATED ALWAYS AS (nullif(a, 0)) NOT NULL);
\set VERBOSITY default
INSERT INTO k VALUES (0);
INSERT INTO k VALUES (1), (2);
UPDATE k SET a = 0;
ALTER TABLE k ALTER v SET EXPRESSION AS (nullif(a, 1));
ALTER TABLE k ADD w int GENERATED ALWAYS AS (nullif(a, 2)) NOT NULL;
ALTER TABLE k ADD w int GENERATED ALWAYS AS (nullif(a, 2));
ALTER TABLE k ALTER w SET NOT NULL;
ALTER TABLE k ADD CHECK (v < 2);
ALTER TABLE k ADD CHECK (v < 3);
INSERT INTO k VALUES (3);
\set VERBOSITY sqlstate
INSERT INTO k SELECT 1 + g / 3000 * 5 FROM generate_series(1, 3000) g;
ALTER TABLE k ALTER v SET EXPRESSION AS (a);
ALTER TABLE k ALTER v TYPE bigint;
ALTER TABLE k ADD PRIMARY KEY (a);
TABLE k ORDER BY a;

-- What cannot use a virtual column, and what it cannot use.
CREATE INDEX ON k (v);
CREATE INDEX ON k ((v + 1));
CREATE INDEX ON k (a) WHERE v > 0;
CREATE INDEX ON k (a) INCLUDE (v);
ALTER TABLE k ADD UNIQUE (v);
ALTER TABLE k ADD EXCLUDE (v WITH =);
ALTER TABLE k ADD FOREIGN KEY (v) REFERENCES t;
CREATE STATISTICS ON a, v FROM k;
CREATE STATISTICS ON (v + 1) FROM k;
ALTER TABLE k ALTER v SET STATISTICS 10;
CREATE PUBLICATION listed FOR TABLE k (a, v);
CREATE TABLE bad (a int, v int GENERATED ALWAYS AS (a) PRIMARY KEY);
CREATE TABLE bad (a int, v int GENERATED ALWAYS AS (a)) PARTITION BY LIST (v);
CREATE TABLE bad (a int GENERATED ALWAYS AS (b), b int GENERATED ALWAYS AS (a));
CREATE DOMAIN whole AS int;
CREATE TYPE mood AS ENUM ('ok');
CREATE FUNCTION same(int) RETURNS int IMMUTABLE RETURN $1;
CREATE TABLE bad (a int, v whole GENERATED ALWAYS AS (a));
CREATE TABLE bad (a whole, v int GENERATED ALWAYS AS (a));
CREATE TABLE bad (a mood, v bool GENERATED ALWAYS AS (a IS NULL));
CREATE TABLE bad (a int, v int GENERATED ALWAYS AS (same(a)));
ALTER TABLE k ALTER w TYPE whole;

-- Row triggers get NULL, and their conditions get the value.
CREATE TABLE log (entry text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN INSERT INTO log VALUES (concat_ws(' ', TG_NAME, old, new)); new.v := 99; RETURN new; END $$;
CREATE TABLE w (a int, v int GENERATED ALWAYS AS (a * 2));
CREATE TRIGGER b1 BEFORE INSERT OR UPDATE ON w FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER b2 BEFORE INSERT ON w FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER b3 BEFORE UPDATE ON w FOR EACH ROW WHEN (old.v = 2) EXECUTE FUNCTION note();
CREATE TRIGGER b4 BEFORE UPDATE ON w FOR EACH ROW WHEN (new.v = 2) EXECUTE FUNCTION note();
CREATE TRIGGER a1 AFTER INSERT ON w FOR EACH ROW WHEN (new.v = 2) EXECUTE FUNCTION note();
CREATE TRIGGER a2 AFTER UPDATE OF v ON w FOR EACH ROW WHEN (new::text = '(3,6)') EXECUTE FUNCTION note();
INSERT INTO w VALUES (1), (2) RETURNING *;
UPDATE w SET a = a + 1;
TABLE log ORDER BY entry COLLATE "C";

-- Rules, views and policies get the value.
TRUNCATE log;
CREATE TABLE r (a int, v int GENERATED ALWAYS AS (a * 2));
CREATE VIEW low AS SELECT * FROM r WHERE v < 10 WITH CHECK OPTION;
INSERT INTO low VALUES (1) RETURNING *;
INSERT INTO low VALUES (5);
CREATE RULE tell AS ON UPDATE TO r DO ALSO INSERT INTO log VALUES (old.v || '>' || new.v);
UPDATE r SET a = 7;
TABLE log;
CREATE ROLE virtual_clerk;
GRANT INSERT, SELECT (v) ON r TO virtual_clerk;
ALTER TABLE r ENABLE ROW LEVEL SECURITY;
CREATE POLICY small ON r USING (v < 10);
SET ROLE virtual_clerk;
INSERT INTO r VALUES (2);
INSERT INTO r VALUES (6);
SELECT v FROM r;
SELECT a FROM r;
RESET ROLE;
DROP OWNED BY virtual_clerk;
DROP ROLE virtual_clerk;

-- A query uses the expression of the table that it names, and a check that of the table that stores the row.
CREATE TABLE p (k int, v int GENERATED ALWAYS AS (k * 2), s int GENERATED ALWAYS AS (k * 2) STORED, o oid GENERATED ALWAYS AS (tableoid)) PARTITION BY LIST (k);
CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1);
CREATE TABLE p2 PARTITION OF p (v GENERATED ALWAYS AS (k * 20), s GENERATED ALWAYS AS (k * 20) STORED) FOR VALUES IN (2, 9);
CREATE TABLE p3 PARTITION OF p (v GENERATED ALWAYS AS (k) STORED) FOR VALUES IN (3);
CREATE TABLE p3 PARTITION OF p (k GENERATED ALWAYS AS (3)) FOR VALUES IN (3);
CREATE TABLE p3 (o oid GENERATED ALWAYS AS (0), s int GENERATED ALWAYS AS (0), v int GENERATED ALWAYS AS (0), k int);
ALTER TABLE p ATTACH PARTITION p3 FOR VALUES IN (3);
ALTER TABLE p3 DROP s, ADD s int GENERATED ALWAYS AS (0) STORED;
ALTER TABLE p ATTACH PARTITION p3 FOR VALUES IN (3);
INSERT INTO p VALUES (1), (2), (3) RETURNING v, s, o::regclass;
SELECT k, v, s, o::regclass FROM p ORDER BY k;
SELECT v, s FROM p2;
UPDATE p SET k = 2 WHERE v = 2 RETURNING old.v, new.v, new.s, old.o::regclass, new.o::regclass;
ALTER TABLE ONLY p ALTER v SET EXPRESSION AS (-k);
ALTER TABLE p ALTER s SET EXPRESSION AS (k + 100);
SELECT k, v, s FROM p UNION ALL SELECT k, v, s FROM p2 ORDER BY 1, 2;
ALTER TABLE p ADD CHECK (v < 100);
INSERT INTO p VALUES (9);
ALTER TABLE p ADD x text GENERATED ALWAYS AS ('x' || k::text);
SELECT x FROM p3;
CREATE TABLE heir (v int GENERATED ALWAYS AS (a * 5)) INHERITS (w);
CREATE TABLE bad (a int GENERATED ALWAYS AS (1)) INHERITS (w);
INSERT INTO heir VALUES (10);
SELECT v FROM w WHERE a = 10 UNION ALL SELECT v FROM heir;

-- SET EXPRESSION of a stored column rewrites the rows and tests their constraints.
CREATE TABLE parent (id int PRIMARY KEY);
INSERT INTO parent VALUES (1), (2), (3), (50);
CREATE TABLE st (a int, s int GENERATED ALWAYS AS (a) STORED UNIQUE NOT NULL CHECK (s < 50) REFERENCES parent, z int GENERATED ALWAYS AS (0) STORED);
INSERT INTO st VALUES (1), (2);
ALTER TABLE st ALTER s SET EXPRESSION AS (1);
ALTER TABLE st ALTER s SET EXPRESSION AS (nullif(a, 1));
ALTER TABLE st ALTER s SET EXPRESSION AS (a + 48);
ALTER TABLE st ALTER s SET EXPRESSION AS (a + 2);
ALTER TABLE st ALTER s SET EXPRESSION AS (a + 1), ALTER z SET EXPRESSION AS (same(a));
SELECT * FROM st WHERE s = 3;

-- The expression has the collation of its inputs, and the column has its own.
CREATE TABLE words (a text COLLATE "C", up text COLLATE "POSIX" GENERATED ALWAYS AS (upper(a)), d tsvector GENERATED ALWAYS AS (to_tsvector('english', a)),
  j jsonb GENERATED ALWAYS AS (jsonb_set('{}', '{a}', '1')), l text GENERATED ALWAYS AS (lower(a COLLATE "POSIX")));
INSERT INTO words VALUES ('Cafés');
SELECT *, COLLATION FOR (up) FROM words;

-- The row NEW of a rule has its generated columns, also after INSERT and in a partitioned table.
CREATE TABLE seen (entry text);
CREATE TABLE plain (a int, v int GENERATED ALWAYS AS (a * 2), s int GENERATED ALWAYS AS (a * 3) STORED);
CREATE TABLE split (a int, v int GENERATED ALWAYS AS (a * 4), s int GENERATED ALWAYS AS (a * 5) STORED) PARTITION BY LIST (a);
CREATE TABLE split_rest PARTITION OF split DEFAULT;
CREATE RULE added AS ON INSERT TO plain WHERE new.v > 2 DO ALSO INSERT INTO seen VALUES (concat('plain ', new.v, ' ', new));
CREATE RULE added AS ON INSERT TO split DO ALSO INSERT INTO plain VALUES (new.v + new.s);
CREATE RULE changed AS ON UPDATE TO split DO ALSO INSERT INTO seen VALUES (concat('split ', old, ' ', new));
CREATE RULE removed AS ON DELETE TO split DO ALSO INSERT INTO seen VALUES (concat('split ', old));
INSERT INTO plain VALUES (1), (2);
INSERT INTO plain SELECT 3;
INSERT INTO split VALUES (1);
UPDATE split SET a = a + 1;
DELETE FROM split;
TABLE seen ORDER BY entry COLLATE "C";
