-- A cursor computes a row when it is fetched, and shares its name space with the cursors of functions.
CREATE FUNCTION loud(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'row %', n; RETURN n; END $$;
CREATE TABLE t (id int PRIMARY KEY);
INSERT INTO t SELECT generate_series(1, 5);
\pset tuples_only on
\pset format unaligned

BEGIN;
DECLARE c NO SCROLL CURSOR WITH HOLD FOR SELECT loud(g) FROM generate_series(1, 5) g;
FETCH c;
MOVE c;
MOVE 0 c;
COMMIT;
FETCH 2 c;
FETCH PRIOR c;
FETCH c;
CLOSE c;

BEGIN;
DECLARE endless CURSOR FOR WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) TABLE n;
FETCH 2 endless;
DECLARE failing CURSOR FOR SELECT 6 / (3 - g) FROM generate_series(1, 5) g;
FETCH 2 failing;
SAVEPOINT s;
FETCH failing;
ROLLBACK TO s;
FETCH endless;
FETCH failing;
ROLLBACK;

BEGIN;
DECLARE c SCROLL CURSOR FOR SELECT id FROM t ORDER BY id;
DELETE FROM t;
FETCH LAST c;
FETCH BACKWARD 2 c;
FETCH 0 c;
FETCH RELATIVE -9 c;
FETCH ABSOLUTE 9 c;
FETCH ABSOLUTE 6 c;
MOVE BACKWARD ALL c;
DO $$ DECLARE c refcursor = 'c'; n int; BEGIN FETCH RELATIVE 2 FROM c INTO n; RAISE NOTICE '%', n; END $$;
FETCH ALL c;
ROLLBACK;

-- A function cannot take away the table that its statement reads.
CREATE FUNCTION empties() RETURNS int LANGUAGE plpgsql AS $$ BEGIN TRUNCATE t; RETURN 1; END $$;
\set VERBOSITY terse
SELECT empties() FROM t;

-- A held cursor does not outlive a COMMIT that fails.
CREATE TABLE twins (a int UNIQUE INITIALLY DEFERRED);
BEGIN;
INSERT INTO twins VALUES (1), (1);
DECLARE held CURSOR WITH HOLD FOR TABLE twins;
COMMIT;
FETCH held;
DECLARE held CURSOR WITH HOLD FOR SELECT 1 / (3 - id) FROM t;

SELECT set_config('TimeZone', 'Asia/Tokyo', false), timestamptz '2020-01-01 00:00Z';
