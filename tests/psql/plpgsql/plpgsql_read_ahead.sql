-- Loops and cursors read rows ahead, and nobody can tell.
\pset format unaligned
\pset tuples_only on
CREATE TABLE numbers (n int PRIMARY KEY, part int, note text);
INSERT INTO numbers SELECT n, n / 10 FROM generate_series(1, 700) n;
CREATE INDEX ON numbers (part);

-- A loop fails when it gets to the batch of the failing row, and FETCH when it gets to that row.
CREATE FUNCTION rows_before(bad int, OUT by_loop int, OUT by_fetch int, OUT by_cursor_loop int) LANGUAGE plpgsql AS $$
DECLARE k int; c CURSOR FOR SELECT 1 / (n - bad) FROM numbers ORDER BY n;
BEGIN
  by_loop := 0; by_fetch := 0; by_cursor_loop := 0;
  BEGIN
    FOR k IN SELECT 1 / (n - bad) FROM generate_series(1, 700) n LOOP by_loop := by_loop + 1; END LOOP;
  EXCEPTION WHEN division_by_zero THEN END;
  BEGIN
    OPEN c;
    LOOP FETCH c INTO k; EXIT WHEN NOT found; by_fetch := by_fetch + 1; END LOOP;
    CLOSE c;
  EXCEPTION WHEN division_by_zero THEN END;
  BEGIN
    FOR r IN c LOOP by_cursor_loop := by_cursor_loop + 1; END LOOP;
  EXCEPTION WHEN division_by_zero THEN END;
END $$;
SELECT bad, (rows_before(bad)).* FROM unnest('{1, 10, 11, 17, 18, 60, 61, 111, 560, 561, 699, 0}'::int[]) bad;

-- The position is that of the last FETCH, for every direction, for WHERE CURRENT OF, and for the client.
BEGIN;
DO $$ DECLARE k int; c refcursor := 'forward'; s refcursor := 'scroll'; BEGIN
  OPEN c NO SCROLL FOR SELECT n FROM numbers WHERE n > 0;
  OPEN s SCROLL FOR SELECT n FROM numbers ORDER BY n;
  FOR i IN 1..300 LOOP
    FETCH c INTO k;
    IF k % 100 = 50 THEN UPDATE numbers SET note = k WHERE CURRENT OF c; END IF;
    FETCH s INTO k;
  END LOOP;
  FETCH PRIOR FROM s INTO k; RAISE NOTICE '%', k;
  FETCH RELATIVE 5 FROM s INTO k; RAISE NOTICE '%', k;
END $$;
FETCH 2 FROM forward;
MOVE FORWARD 395 FROM forward;
FETCH ALL FROM forward;
FETCH BACKWARD 2 FROM scroll;
COMMIT;
SELECT n, note FROM numbers WHERE note IS NOT NULL ORDER BY n;

-- A row that depends on a setting is computed when it is fetched.
DO $$ DECLARE t text; c CURSOR FOR SELECT current_setting('application_name') FROM numbers; BEGIN
  OPEN c;
  FOR i IN 1..40 LOOP
    PERFORM set_config('application_name', i::text, true);
    FETCH c INTO t;
    ASSERT t = i::text;
  END LOOP;
END $$;

-- Repeated reads see the transaction's own writes.
DO $$ DECLARE total bigint := 0; r record; BEGIN
  FOR round IN 1..4 LOOP
    FOR p IN 1..60 LOOP
      FOR r IN SELECT n FROM numbers WHERE part = p ORDER BY n DESC LIMIT 4 LOOP total := total + r.n; END LOOP;
      total := total + coalesce((SELECT part FROM numbers WHERE n = p * 10 + 9), 1000000);
    END LOOP;
    UPDATE numbers SET part = part + 1 WHERE n % 7 = round;
    DELETE FROM numbers WHERE n % 11 = round;
    RAISE NOTICE '%', total;
  END LOOP;
END $$;
