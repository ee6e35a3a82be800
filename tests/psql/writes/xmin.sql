-- xmin as a row version, as Npgsql and SQLAlchemy use it. Its values differ from PostgreSQL's.
CREATE TABLE doc (id int PRIMARY KEY, n int, tag text UNIQUE);
INSERT INTO doc VALUES (1, 0, 'a') RETURNING xmin AS first \gset
SELECT pg_typeof(xmin), xmin = :'first', xmin = :first FROM doc;
PREPARE save(int, xid) AS UPDATE doc SET n = $1 WHERE id = 1 AND xmin = $2 RETURNING xmin AS saved;
-- The value that a transaction has seen still holds after its commit.
BEGIN;
EXECUTE save(1, :'first') \gset
SELECT xmin = :'saved', xmin = :'first' FROM doc;
COMMIT;
SELECT xmin = :'saved' FROM doc WHERE tag = 'a';
EXECUTE save(2, :'first');
-- An update that changes no value makes a new version, on every path of writing. A lock or a rollback does not.
CREATE TABLE seen (version xid);
CREATE PROCEDURE note() LANGUAGE sql AS 'INSERT INTO seen SELECT xmin FROM doc WHERE id = 1';
CALL note();
UPDATE doc SET n = n WHERE id = 1;
CALL note();
UPDATE doc SET n = n FROM generate_series(1, 1) g WHERE id = g;
CALL note();
INSERT INTO doc VALUES (1, 1, 'a') ON CONFLICT (id) DO UPDATE SET n = excluded.n;
CALL note();
MERGE INTO doc USING (VALUES (1)) v (k) ON id = k WHEN MATCHED THEN UPDATE SET n = 1;
CALL note();
SELECT n FROM doc FOR UPDATE;
BEGIN; UPDATE doc SET n = 9; ROLLBACK;
ALTER TABLE doc ADD note text DEFAULT 'x';
CALL note();
SELECT count(*), count(DISTINCT md5(version::text)) FROM seen;
-- Conditions of ON CONFLICT and MERGE, and DELETE's RETURNING, see the old version.
SELECT xmin AS now FROM doc \gset
INSERT INTO doc VALUES (1, 5) ON CONFLICT (id) DO UPDATE SET n = 5 WHERE doc.xmin = :'first';
INSERT INTO doc VALUES (1, 5) ON CONFLICT (id) DO UPDATE SET n = 5 WHERE doc.xmin = :'now' RETURNING xmin = :'now';
SELECT xmin AS now FROM doc \gset
MERGE INTO doc USING (VALUES (1)) v (k) ON id = k AND doc.xmin <> :'now' WHEN MATCHED THEN DELETE;
DELETE FROM doc WHERE xmin = :'now' RETURNING id, xmin = :'now';
-- The rows of one transaction have one xmin, also after a bulk load and in partitions.
CREATE TABLE large AS SELECT g AS id, 0 AS n FROM generate_series(1, 12000) g;
SELECT xmin AS loaded FROM large WHERE id = 7 \gset
ALTER TABLE large ADD PRIMARY KEY (id);
ANALYZE large;
UPDATE large SET n = 1 WHERE id <= 100;
SELECT xmin = :'loaded', count(*), sum(n) FROM large GROUP BY xmin ORDER BY 2;
CREATE TABLE part (k int, n int) PARTITION BY LIST (k);
CREATE TABLE part1 PARTITION OF part FOR VALUES IN (1);
CREATE TABLE part2 PARTITION OF part FOR VALUES IN (2);
INSERT INTO part VALUES (1, 0), (2, 0);
SELECT count(*) FROM (SELECT DISTINCT xmin::text FROM part) versions;
SELECT xmin AS both FROM part1 \gset
UPDATE part SET n = 1 WHERE k = 1 AND xmin = :'both';
SELECT k, xmin = :'both' FROM part ORDER BY k;
-- A cascade makes a new version of the child.
CREATE TABLE child (id int REFERENCES large ON UPDATE CASCADE);
INSERT INTO child VALUES (1) RETURNING xmin AS of_child \gset
CREATE VIEW versioned AS SELECT id, xmin AS version FROM child;
UPDATE large SET id = 0 WHERE id = 1;
SELECT v.id, v.version = :'of_child', v.version = l.xmin FROM versioned v JOIN large l USING (id);
SELECT c.xmin FROM (SELECT) q LEFT JOIN child c ON false;
-- Each subtransaction has its own xmin, and the statements of one have the same, also in a new table.
BEGIN;
CREATE TABLE fresh (n int PRIMARY KEY);
INSERT INTO fresh VALUES (1);
SAVEPOINT s;
INSERT INTO fresh VALUES (2);
INSERT INTO fresh SELECT 3;
RELEASE s;
INSERT INTO fresh VALUES (4);
SAVEPOINT s;
INSERT INTO fresh VALUES (5);
COMMIT;
SELECT min(n), max(n) FROM fresh GROUP BY xmin ORDER BY 1;
INSERT INTO fresh VALUES (1), (6) ON CONFLICT (n) DO UPDATE SET n = 1 RETURNING n, xmax = xmin, xmax = 0;
