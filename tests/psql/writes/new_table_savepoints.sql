-- Savepoints over tables that the transaction has created or truncated.

-- A caught exception costs what its block has written, whatever the size of the table.
SET statement_timeout = '60s';
DO $$
BEGIN
    CREATE TEMP TABLE x ON COMMIT DROP AS SELECT generate_series(1, 10000) AS n;
    FOR i IN 1..2000 LOOP
        BEGIN
            INSERT INTO x VALUES (i);
            IF i % 100 > 0 THEN RAISE 'bad row'; END IF;
        EXCEPTION WHEN raise_exception THEN
        END;
    END LOOP;
    RAISE NOTICE '% rows', (SELECT count(*) FROM x);
END$$;
RESET statement_timeout;

-- Loaded rows and index entries are newer than the snapshot. Later writes neither miss them nor conflict with them.
BEGIN ISOLATION LEVEL SERIALIZABLE;
CREATE TABLE t (id int PRIMARY KEY, u int, v int);
INSERT INTO t SELECT g, g, g FROM generate_series(1, 9000) g;
CREATE UNIQUE INDEX ON t (u);
SAVEPOINT a;
UPDATE t SET u = -u WHERE id <= 5;
DELETE FROM t WHERE id = 6;
INSERT INTO t VALUES (6, 1, 0);
CREATE INDEX ON t (v);
SAVEPOINT b;
INSERT INTO t VALUES (9001, 7, 0);
ROLLBACK TO b;
SELECT * FROM t WHERE v < 8 ORDER BY id;
ROLLBACK TO a;
SELECT * FROM t WHERE u < 8 ORDER BY id;
UPDATE t SET id = 0, u = 0 WHERE id = 1;
DELETE FROM t WHERE u = 2;
INSERT INTO t VALUES (1, 2, 3);
COMMIT;
SELECT count(*), sum(id), sum(u), sum(v) FROM t;
SELECT * FROM t WHERE u < 4 ORDER BY u;

-- COPY and a large INSERT are undone, and see the rows that were written before them.
BEGIN ISOLATION LEVEL REPEATABLE READ;
TRUNCATE t;
COPY t FROM STDIN;
1	1	1
\.
INSERT INTO t VALUES (2, 2, 2);
SAVEPOINT a;
COPY t FROM STDIN;
3	3	3
\.
INSERT INTO t SELECT g, g, g FROM generate_series(4, 9000) g;
SELECT count(*) FROM t;
ROLLBACK TO a;
-- FlareDB finds the duplicates of a batch together, so the context does not name the line.
\set SHOW_CONTEXT never
COPY t FROM STDIN;
3	1	3
\.
\set SHOW_CONTEXT errors
ROLLBACK TO a;
RELEASE a;
SAVEPOINT a;
INSERT INTO t SELECT g, g, g FROM generate_series(9000, 2, -1) g;
ROLLBACK TO a;
COPY t FROM STDIN;
4	4	4
\.
COMMIT;
TABLE t ORDER BY id;

-- A cursor goes on over a rollback, and does not see later rows.
BEGIN;
CREATE TABLE c AS SELECT generate_series(1, 9000) AS n;
DECLARE cur SCROLL CURSOR FOR SELECT n FROM c;
FETCH 2 FROM cur;
INSERT INTO c SELECT generate_series(9001, 18000);
SAVEPOINT a;
DELETE FROM c WHERE n < 100;
FETCH 2 FROM cur;
ROLLBACK TO a;
FETCH 2 FROM cur;
FETCH LAST FROM cur;
CLOSE cur;
COMMIT;
SELECT count(*) FROM c;

-- The writes after the savepoint are too many for memory, and are the first of the transaction.
BEGIN;
CREATE TABLE s (id int PRIMARY KEY, v text);
INSERT INTO s SELECT g, 'loaded' FROM generate_series(1, 9000) g;
SAVEPOINT a;
CREATE TABLE gone (id int PRIMARY KEY);
SAVEPOINT b;
INSERT INTO gone SELECT generate_series(1, 50000);
UPDATE s SET v = 'undone';
ROLLBACK TO a;
UPDATE s SET v = 'kept' WHERE id % 1000 = 0;
SAVEPOINT c;
INSERT INTO s SELECT g, 'undone' FROM generate_series(9001, 12000) g;
ROLLBACK TO c;
DECLARE cur CURSOR FOR SELECT id FROM s WHERE id < 4 ORDER BY id FOR UPDATE;
FETCH cur;
DELETE FROM s WHERE id = 2;
FETCH cur;
CLOSE cur;
ALTER TABLE s ADD w int DEFAULT (random() * 0)::int;
INSERT INTO s VALUES (2, 'kept', 1);
COMMIT;
SELECT v, count(*), sum(w) FROM s GROUP BY v ORDER BY v;

-- A trigger's block is undone inside of a statement that writes the same new tables.
BEGIN;
CREATE TABLE parent (id int PRIMARY KEY);
CREATE TABLE child (id int PRIMARY KEY REFERENCES parent);
CREATE FUNCTION add_child() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO child VALUES (NEW.id);
    PERFORM 1 / (NEW.id % 2);
    RETURN NEW;
EXCEPTION WHEN division_by_zero THEN
    RETURN NEW;
END$$;
CREATE TRIGGER add_child AFTER INSERT ON parent FOR EACH ROW EXECUTE FUNCTION add_child();
INSERT INTO parent SELECT generate_series(1, 5);
ANALYZE parent;
SELECT reltuples, pg_relation_size(oid) FROM pg_class WHERE relname = 'parent';
COMMIT;
TABLE child ORDER BY id;

-- A foreign key finds its children through an index that a function of the same statement has built.
BEGIN;
CREATE TABLE owner (id int PRIMARY KEY);
CREATE TABLE pet (id int PRIMARY KEY, owner int REFERENCES owner ON UPDATE CASCADE);
INSERT INTO owner VALUES (1), (2);
INSERT INTO pet VALUES (1, 1), (2, 2);
CREATE FUNCTION index_pets(n int) RETURNS int LANGUAGE plpgsql AS $$
BEGIN
    IF n = 2 THEN CREATE INDEX ON pet (owner); END IF;
    RETURN n + 10;
END$$;
UPDATE owner SET id = index_pets(id);
COMMIT;
TABLE pet ORDER BY id;

-- A STABLE function reads a new table at its caller's snapshot, which lacks the entries of a later index.
BEGIN;
SET LOCAL enable_seqscan = off;
CREATE TABLE tag (id int PRIMARY KEY, code int, name text);
INSERT INTO tag VALUES (1, 1, 'A'), (2, 2, 'B');
CREATE FUNCTION count_code(n int) RETURNS bigint STABLE LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT count(*) FROM tag WHERE code = n);
END$$;
CREATE FUNCTION count_name(n text) RETURNS bigint STABLE LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT count(*) FROM tag WHERE lower(name) = n);
END$$;
CREATE FUNCTION index_codes() RETURNS int LANGUAGE plpgsql AS $$
BEGIN
    CREATE INDEX ON tag (code);
    RETURN 1;
END$$;
SELECT count_code(index_codes());
DECLARE names CURSOR FOR SELECT count_name('a'), count_name('b'), count_name('c');
UPDATE tag SET name = 'C' WHERE id = 2;
CREATE INDEX ON tag (lower(name));
FETCH names;
SELECT count_code(1), count_name('b'), count_name('c');
ROLLBACK;
