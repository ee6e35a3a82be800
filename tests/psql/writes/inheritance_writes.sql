-- Writes to tables with children. SERIALIZABLE statements run over columns.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int, m int); CREATE TABLE heir () INHERITS (t);
CREATE TABLE turned (m int, n int, id int NOT NULL); ALTER TABLE turned INHERIT t;
INSERT INTO t VALUES (1, 1, 1), (2, 2, 2); INSERT INTO heir VALUES (3, 3, 3); INSERT INTO turned VALUES (4, 4, 4);
SET default_transaction_isolation = serializable;
UPDATE ONLY t SET m = 7; SELECT * FROM t ORDER BY id;
UPDATE ONLY t SET n = 8, m = m + 1 WHERE n > 1 RETURNING *;
UPDATE ONLY t SET m = heir.m FROM heir WHERE t.id < 2; SELECT * FROM t ORDER BY id;
PREPARE shift AS UPDATE ONLY t SET id = id + 10; EXECUTE shift; SELECT * FROM t ORDER BY id;
UPDATE t SET n = 100, m = 200; SELECT * FROM t ORDER BY id;
DELETE FROM ONLY t WHERE n > 0; SELECT * FROM t ORDER BY id;
CREATE TABLE whole (k int, a int, b text) PARTITION BY LIST (k);
CREATE TABLE part (b text, a int, k int); ALTER TABLE whole ATTACH PARTITION part DEFAULT;
INSERT INTO whole VALUES (1, 1, 'x');
UPDATE whole SET a = 2, b = 'y'; TABLE whole;
UPDATE ONLY whole SET a = 3; DELETE FROM ONLY whole; TABLE whole;
