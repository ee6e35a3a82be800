CREATE SEQUENCE s;
CREATE FUNCTION draws() RETURNS SETOF bigint LANGUAGE sql AS $$SELECT nextval('s') FROM generate_series(1, 5)$$;
SELECT draws() LIMIT 1;
SELECT currval('s');
-- In FROM it runs to its end.
SELECT * FROM draws() LIMIT 1;
SELECT currval('s');
SELECT draws(), draws() LIMIT 3;
SELECT x, (SELECT draws() + 0 * x LIMIT 1) FROM generate_series(1, 2) x;
-- Earlier statements and a last one that writes run whole. The query does not see later writes.
CREATE TABLE t (id int PRIMARY KEY, note text);
CREATE FUNCTION adds(n int) RETURNS SETOF t LANGUAGE sql AS $$INSERT INTO t VALUES (n, 'a'), (n + 1, 'b') RETURNING *$$;
CREATE FUNCTION reads(OUT id int, OUT note varchar) RETURNS SETOF record LANGUAGE sql AS $$UPDATE t SET note = note || '+'; SELECT * FROM t ORDER BY 1$$;
SELECT adds(1) LIMIT 1;
SELECT to_json(reads()) LIMIT 1;
BEGIN;
DECLARE c CURSOR WITH HOLD FOR SELECT reads();
FETCH c;
DELETE FROM t;
COMMIT;
FETCH ALL c;
-- An error beyond the limit is not met.
CREATE FUNCTION fails() RETURNS SETOF int STABLE LANGUAGE sql AS $$SELECT 6 / (3 - x) FROM generate_series(1, 5) x$$;
SELECT fails() LIMIT 2;
SELECT fails();
-- The function's settings do not hold between its values.
SET app.side = 'caller';
CREATE FUNCTION sides() RETURNS SETOF text SET app.side = 'function' LANGUAGE sql AS $$SELECT current_setting('app.side') FROM generate_series(1, 2)$$;
SELECT sides(), current_setting('app.side');
CREATE FUNCTION twice(anyelement) RETURNS SETOF anyelement STRICT LANGUAGE sql AS $$VALUES ($1), ($1)$$;
SELECT twice(twice(1.5)), twice(NULL::int);
-- Set-returning functions in the VALUES of an INSERT.
INSERT INTO t VALUES (generate_series(1, 3), 'x') RETURNING *;
INSERT INTO t (note, id) VALUES (twice('y'::text), 2 + unnest(ARRAY[1, 2])) ON CONFLICT DO NOTHING RETURNING *;
DO $$DECLARE n int := 11; BEGIN INSERT INTO t VALUES (generate_series(10, n), NULL); END$$;
SELECT count(*) FROM t;
