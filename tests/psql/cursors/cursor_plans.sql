-- What a cursor may do follows from its plan.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, v int);
INSERT INTO t SELECT g, g % 3 FROM generate_series(1, 9) g;
CREATE TABLE part (k int, v int) PARTITION BY LIST (k);
CREATE TABLE part1 PARTITION OF part FOR VALUES IN (1);
CREATE TABLE part2 PARTITION OF part FOR VALUES IN (2);
INSERT INTO part VALUES (1, 1), (2, 2);
CREATE TABLE parent (n int);
CREATE TABLE child () INHERITS (parent);
INSERT INTO parent VALUES (1);
\set ON_ERROR_ROLLBACK on
BEGIN;
DECLARE no_from CURSOR FOR SELECT 1;
DECLARE list CURSOR FOR VALUES (1), (2);
DECLARE function_rows CURSOR FOR SELECT * FROM generate_series(1, 3);
DECLARE set_in_list CURSOR FOR SELECT generate_series(1, 3);
DECLARE limited CURSOR FOR SELECT * FROM t WHERE v > 0 LIMIT 3;
DECLARE counted CURSOR FOR SELECT count(*) FROM t;
DECLARE sorted_groups CURSOR FOR SELECT v, count(*) FROM t GROUP BY v ORDER BY 2;
DECLARE joined CURSOR FOR SELECT * FROM t JOIN part ON k = id;
DECLARE appended CURSOR FOR SELECT id FROM t UNION ALL SELECT k FROM part;
DECLARE united CURSOR FOR SELECT id FROM t UNION SELECT k FROM part;
DECLARE stored CURSOR FOR WITH c AS MATERIALIZED (SELECT count(*) FROM t) TABLE c;
DECLARE ranked CURSOR FOR SELECT rank() OVER (ORDER BY v) FROM t;
DECLARE with_subquery CURSOR FOR SELECT (SELECT v FROM t WHERE id = k) FROM part;
DECLARE asked SCROLL CURSOR FOR SELECT count(*) FROM t;
SELECT name, is_scrollable FROM pg_cursors ORDER BY name;
SELECT statement FROM pg_cursors WHERE name = 'list';
FETCH counted; FETCH PRIOR FROM counted;
FETCH asked; FETCH FIRST FROM asked;
ROLLBACK;
-- WHERE CURRENT OF needs a scan of each table that it may change.
BEGIN;
DECLARE sorted CURSOR FOR SELECT * FROM t ORDER BY v;
DECLARE by_key CURSOR FOR SELECT * FROM t ORDER BY id;
DECLARE pruned CURSOR FOR SELECT * FROM part WHERE k = 1;
DECLARE locked CURSOR FOR SELECT * FROM part WHERE k = 1 FOR UPDATE;
DECLARE alone CURSOR FOR SELECT * FROM ONLY parent;
MOVE sorted; MOVE by_key; MOVE pruned; MOVE locked; MOVE alone;
UPDATE t SET v = 7 WHERE CURRENT OF sorted;
UPDATE t SET v = 7 WHERE CURRENT OF by_key;
UPDATE part SET v = 7 WHERE CURRENT OF pruned;
UPDATE part1 SET v = 7 WHERE CURRENT OF pruned;
UPDATE part SET v = 8 WHERE CURRENT OF locked;
UPDATE parent SET n = 2 WHERE CURRENT OF alone;
UPDATE ONLY parent SET n = 2 WHERE CURRENT OF alone;
-- A new row with the key of a deleted one is another row.
MOVE by_key;
DELETE FROM t WHERE CURRENT OF by_key;
INSERT INTO t VALUES (2, 0);
UPDATE t SET v = 7 WHERE CURRENT OF by_key;
ROLLBACK;
\set ON_ERROR_ROLLBACK off
-- FOR UPDATE skips the rows that the transaction has changed since, also in a new table.
BEGIN;
CREATE TABLE fresh (n int);
INSERT INTO fresh VALUES (1), (2), (3), (4);
DECLARE c CURSOR FOR SELECT * FROM fresh FOR UPDATE;
UPDATE fresh SET n = n WHERE n = 2;
DELETE FROM fresh WHERE n = 3;
FETCH ALL c;
ROLLBACK;
-- DECLARE in a function reads its arguments.
CREATE FUNCTION open_from(first int) RETURNS void LANGUAGE sql AS 'DECLARE c CURSOR FOR SELECT id FROM t WHERE id >= first AND id < $1 + 2';
BEGIN;
SELECT open_from(4);
FETCH ALL c;
COMMIT;
-- After a savepoint too, FOR UPDATE skips the rows that have changed by the time of their FETCH.
CREATE TABLE jobs (id int PRIMARY KEY, state int);
INSERT INTO jobs SELECT n, 0 FROM generate_series(1, 6) n;
BEGIN;
DECLARE c CURSOR FOR SELECT * FROM jobs ORDER BY id FOR UPDATE;
SAVEPOINT s;
UPDATE jobs SET state = 1 WHERE id IN (1, 3);
FETCH c;
UPDATE jobs SET state = 2 WHERE CURRENT OF c RETURNING *;
ROLLBACK TO s;
UPDATE jobs SET state = 3 WHERE CURRENT OF c RETURNING *;
DELETE FROM jobs WHERE id = 4;
FETCH 2 c;
SELECT 1 / 0;
ROLLBACK TO s;
FETCH ALL c;
COMMIT;
DO $$
DECLARE job jobs;
BEGIN
    FOR job IN SELECT * FROM jobs ORDER BY id FOR UPDATE LOOP
        BEGIN
            UPDATE jobs SET state = 12 / (job.id % 3) WHERE id = job.id;
        EXCEPTION WHEN division_by_zero THEN NULL;
        END;
    END LOOP;
END $$;
SELECT * FROM jobs ORDER BY id;
