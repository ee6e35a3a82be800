-- ctid: its values differ from PostgreSQL's, and what tools do with them does not.
CREATE SCHEMA locators;
SET search_path = locators;
CREATE TABLE heap (a int, b text);
INSERT INTO heap VALUES (1, 'x'), (1, 'x'), (2, 'y'), (2, 'y'), (2, 'y'), (3, 'z');
SELECT count(DISTINCT ctid), pg_typeof(min(ctid)) FROM heap;
DELETE FROM heap a USING heap b WHERE a.ctid > b.ctid AND a.a = b.a AND a.a = 1;
DELETE FROM heap WHERE ctid NOT IN (SELECT min(ctid) FROM heap GROUP BY a, b);
SELECT * FROM heap ORDER BY a;
-- A locator of one statement finds the row in the next one, whatever went in between.
SELECT ctid AS third FROM heap WHERE a = 3 \gset
DELETE FROM heap WHERE a = 1;
UPDATE heap SET b = 'found' WHERE ctid = :'third';
SELECT * FROM heap ORDER BY a;
CREATE TABLE named (k text PRIMARY KEY, n int);
INSERT INTO named SELECT 'key ' || i, i FROM generate_series(1, 9) i;
SELECT ctid AS fifth FROM named WHERE k = 'key 5' \gset
DELETE FROM named WHERE ctid = ANY (ARRAY(SELECT ctid FROM named ORDER BY n LIMIT 3));
PREPARE change(tid) AS UPDATE named SET n = 50 WHERE ctid = $1 RETURNING k;
EXECUTE change(:'fifth');
SELECT count(*) FROM named WHERE ctid BETWEEN '(0,0)' AND '(4294967295,0)';
SELECT h.a, n.ctid IS NULL AS missing FROM heap h LEFT JOIN named n ON n.n = h.a * 2 + 1 ORDER BY 1;
CREATE TABLE numbered (id int PRIMARY KEY, v int) PARTITION BY RANGE (id);
CREATE TABLE low PARTITION OF numbered FOR VALUES FROM (MINVALUE) TO (3);
CREATE TABLE high PARTITION OF numbered DEFAULT;
INSERT INTO numbered SELECT i, i FROM generate_series(-2, 5) i;
DELETE FROM numbered WHERE (tableoid, ctid) IN (SELECT tableoid, ctid FROM numbered WHERE v % 2 = 0);
SELECT * FROM numbered ORDER BY id;
-- Tables of this size run over columns.
CREATE TABLE large (id bigint PRIMARY KEY, v text);
INSERT INTO large SELECT i, repeat('v', 400) FROM generate_series(1, 4000) i;
SELECT ctid AS some FROM large WHERE id = 77 \gset
SELECT count(DISTINCT ctid), count(*) FILTER (WHERE ctid = :'some') FROM large;
DELETE FROM large WHERE ctid IN (SELECT ctid FROM large WHERE id % 2 = 0);
SELECT id FROM large WHERE ctid = :'some';
SELECT count(*), sum(id) FROM large;
-- Batches by hashed locators: those of the statement itself, and stored ones of which one is stale.
CREATE TABLE hashed (id uuid PRIMARY KEY, n int UNIQUE);
INSERT INTO hashed SELECT md5(i::text)::uuid, i FROM generate_series(1, 3000) i;
CREATE TABLE stored AS SELECT ctid AS locator FROM hashed WHERE n BETWEEN 10 AND 15;
ANALYZE hashed, stored;
DELETE FROM hashed WHERE ctid IN (SELECT ctid FROM hashed ORDER BY n LIMIT 5);
UPDATE hashed SET n = -n WHERE n = 14;
SELECT n FROM stored JOIN hashed ON hashed.ctid = locator ORDER BY n;
SELECT count(*), sum(n) FROM hashed;
-- Clients such as DuckDB read the offset as a signed number of 16 bits.
SELECT bool_and(substr(tidsend(ctid), 5) BETWEEN '\x0001' AND '\x7fff') FROM (SELECT ctid FROM large UNION ALL SELECT ctid FROM hashed) own;
SET client_min_messages = warning;
DROP SCHEMA locators CASCADE;
