-- What the functions of a statement see of its writes (manual, 38.7).
\pset format unaligned
CREATE SCHEMA snapshots;
SET search_path = snapshots;
CREATE TABLE t (id int PRIMARY KEY, n int);
INSERT INTO t VALUES (1, 10), (2, 20);
CREATE FUNCTION stable_sum() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT sum(n) FROM t';
CREATE FUNCTION stable_n(k int) RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT n FROM t WHERE id = k); END';
CREATE FUNCTION fresh_sum() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT sum(n) FROM t); END';
CREATE FUNCTION bump() RETURNS int LANGUAGE sql AS 'UPDATE t SET n = n + 1 WHERE id = 1 RETURNING n';

SELECT bump(), stable_sum(), stable_n(1), fresh_sum() FROM generate_series(1, 3);
INSERT INTO t VALUES (3, 30) RETURNING stable_sum(), stable_n(3), fresh_sum();

-- Earlier statements of the transaction are seen, though their rows are written again.
BEGIN;
UPDATE t SET n = 100 WHERE id = 1;
SELECT bump(), stable_sum(), stable_n(1) FROM generate_series(1, 2);
DELETE FROM t WHERE id = 1 RETURNING stable_n(1);
SELECT stable_n(1);
ROLLBACK;

-- The same with a table that the transaction has made.
BEGIN;
CREATE TABLE own (n int);
CREATE FUNCTION own_count() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT count(*) FROM own';
CREATE FUNCTION own_add() RETURNS int LANGUAGE sql AS 'INSERT INTO own VALUES (1) RETURNING n';
INSERT INTO own VALUES (0);
SELECT own_add(), own_count() FROM generate_series(1, 2);
SELECT own_count();
ROLLBACK;

-- Each statement and each expression of a volatile function sees the statements before it.
CREATE FUNCTION steps() RETURNS text LANGUAGE plpgsql AS $$
DECLARE before bigint := stable_sum();
BEGIN
    PERFORM bump();
    RETURN before || ' ' || stable_sum();
END $$;
SELECT steps(), steps(), stable_sum();
CREATE FUNCTION stable_around() RETURNS text STABLE LANGUAGE plpgsql AS $$
DECLARE seen text := bump();
BEGIN
    RETURN seen || ' ' || fresh_sum() || ' ' || stable_n(1) || ' ' || (SELECT n FROM t WHERE id = 1);
END $$;
SELECT stable_around();

-- A function that is not volatile neither writes nor locks.
\set SHOW_CONTEXT never
CREATE FUNCTION stable_run(statement text) RETURNS void STABLE LANGUAGE plpgsql AS 'BEGIN EXECUTE statement; END';
SELECT stable_run('UPDATE t SET n = 0');
SELECT stable_run('SELECT * FROM t FOR SHARE');
SELECT stable_run('WITH gone AS (DELETE FROM t RETURNING id) SELECT * FROM gone');
SELECT stable_run('CREATE TEMP TABLE no ()');
SELECT stable_run('CREATE OR REPLACE VIEW no AS SELECT');
SELECT stable_run('SET work_mem = 1000');

-- A cursor sees neither later writes nor the later versions of earlier ones.
BEGIN;
UPDATE t SET n = 1;
DECLARE c CURSOR FOR SELECT id, n, stable_n(id) FROM t ORDER BY id;
UPDATE t SET n = 2;
DELETE FROM t WHERE id = 2;
FETCH ALL c;
ROLLBACK;

-- A STABLE function may not call a procedure.
CREATE PROCEDURE bump_by_call() LANGUAGE sql AS 'UPDATE t SET n = n + 1';
CREATE FUNCTION stable_call() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN CALL bump_by_call(); RETURN 1; END';
\set SHOW_CONTEXT never
SELECT stable_call();

-- A subquery does not see the partitions that its UPDATE has done.
CREATE TABLE parted (id int, n int) PARTITION BY LIST (id);
CREATE TABLE parted_1 PARTITION OF parted FOR VALUES IN (1);
CREATE TABLE parted_2 PARTITION OF parted FOR VALUES IN (2);
INSERT INTO parted VALUES (1, 1), (2, 2);
SET flaredb.columnar = 'force';
UPDATE parted SET n = (SELECT sum(n) FROM parted);
RESET flaredb.columnar;
SELECT * FROM parted ORDER BY id;
SET client_min_messages = warning;
DROP SCHEMA snapshots CASCADE;
