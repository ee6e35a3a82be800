-- xmax tells new rows from updated ones.
CREATE TABLE upserted (a int UNIQUE, b text);
INSERT INTO upserted VALUES (1, 'x'), (3, 'x');
INSERT INTO upserted VALUES (1, 'y'), (2, 'z'), (3, 'w') ON CONFLICT (a) DO UPDATE SET b = excluded.b RETURNING a, xmax = 0 AS inserted;
DELETE FROM upserted WHERE a = 2 RETURNING xmax = 0;
DROP TABLE upserted;
-- A partition with another order of columns.
CREATE TABLE upserted (a int PRIMARY KEY, b int, c int) PARTITION BY LIST (a);
CREATE TABLE upserted_1 (b int, c int, a int NOT NULL);
ALTER TABLE upserted ATTACH PARTITION upserted_1 DEFAULT;
INSERT INTO upserted VALUES (1, 10, 100);
INSERT INTO upserted VALUES (1, 20, 200) ON CONFLICT (a) DO UPDATE SET b = upserted.b + excluded.c RETURNING *;
TABLE upserted_1;
DROP TABLE upserted;
