-- A cursor calls volatile functions again for each row that it passes, in either direction.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE SEQUENCE s;
CREATE FUNCTION tick() RETURNS int LANGUAGE plpgsql AS $$BEGIN RETURN nextval('s'); END$$;
CREATE FUNCTION is_odd(n int) RETURNS bool LANGUAGE plpgsql AS $$BEGIN PERFORM nextval('s'); RETURN n % 2 = 1; END$$;
CREATE TABLE t (id int PRIMARY KEY, v int);
INSERT INTO t SELECT g, g / 3 FROM generate_series(1, 9) g;
CREATE TABLE part (k int) PARTITION BY RANGE (k);
CREATE TABLE part1 PARTITION OF part FOR VALUES FROM (1) TO (3);
CREATE TABLE part2 PARTITION OF part FOR VALUES FROM (3) TO (9);
INSERT INTO part SELECT generate_series(1, 5);
-- Returns each motion's row count and first row, and how often the sequence has been called by then.
CREATE FUNCTION walk(query text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE c refcursor := 'c'; motion text; r record; n int; trail text := '';
BEGIN
    PERFORM setval('s', 1);
    OPEN c SCROLL FOR EXECUTE query;
    FOREACH motion IN ARRAY '{FETCH PRIOR, FETCH 2, FETCH PRIOR, FETCH PRIOR, FETCH NEXT, FETCH RELATIVE 0, FETCH ALL,
        FETCH NEXT, FETCH BACKWARD 2, FETCH LAST, FETCH ABSOLUTE 2, FETCH ABSOLUTE 5, FETCH ABSOLUTE 4,
        FETCH RELATIVE -2, FETCH BACKWARD ALL, FETCH ABSOLUTE -2, MOVE BACKWARD ALL, FETCH FIRST}'::text[]
    LOOP
        IF motion LIKE 'MOVE%' THEN EXECUTE motion || ' FROM c'; ELSE EXECUTE motion || ' FROM c' INTO r; END IF;
        GET DIAGNOSTICS n = ROW_COUNT;
        trail := trail || format('%s%s%s ', n, r, currval('s'));
    END LOOP;
    CLOSE c;
    RETURN trail;
END $$;
SELECT walk('SELECT id, tick() FROM t');
SELECT walk('SELECT id, tick() FROM t ORDER BY v DESC, id');
SELECT walk('SELECT id FROM t ORDER BY -tick()');
SELECT walk('SELECT v FROM t WHERE is_odd(id) AND v < 3');
SELECT walk('SELECT id, tick() FROM t LIMIT 5 OFFSET 2');
SELECT walk('SELECT id, tick() FROM t LIMIT 5 OFFSET 6');
SELECT walk('SELECT id, tick() FROM t LIMIT 2 OFFSET 20');
SELECT walk('SELECT id, tick() FROM t LIMIT 0');
SELECT walk('SELECT v, tick() FROM t ORDER BY v FETCH FIRST 3 ROWS WITH TIES');
SELECT walk('SELECT k FROM part WHERE is_odd(k)');
SELECT walk('SELECT k, tick() FROM part');
SELECT walk('(SELECT id, tick() FROM t LIMIT 2) UNION ALL SELECT k, 0 FROM part');
SELECT walk('VALUES (1, tick()), (2, tick()), (3, 0)');
SELECT walk('SELECT g, tick() FROM generate_series(1, 9) g WHERE is_odd(g)');
SELECT walk('SELECT count(*), tick() FROM t');
-- The cursor keeps its snapshot, and serves WHERE CURRENT OF on the way back.
ALTER SEQUENCE s RESTART;
BEGIN;
DECLARE c CURSOR FOR SELECT id, tick() FROM t;
FETCH 3 c;
DELETE FROM t WHERE id = 1;
SAVEPOINT p;
FETCH PRIOR c;
UPDATE t SET v = 7 WHERE CURRENT OF c RETURNING *;
ROLLBACK TO p;
FETCH PRIOR c;
ROLLBACK;
-- COMMIT computes all rows of a held cursor once more.
BEGIN;
DECLARE held SCROLL CURSOR WITH HOLD FOR SELECT id, tick() FROM t WHERE v < 2;
FETCH 2 held;
COMMIT;
FETCH held;
FETCH BACKWARD ALL held;
CLOSE held;
