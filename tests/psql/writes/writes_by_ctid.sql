-- postgres_fdw selects the rows of a write with their ctids, and then writes each in a statement of its own.
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id uuid PRIMARY KEY, v int, n int);
INSERT INTO t SELECT md5(g::text)::uuid, g, 0 FROM generate_series(1, 5000) g;
ANALYZE t;
-- The requests of a statement to the stores. PostgreSQL has none.
CREATE FUNCTION requests(statement text) RETURNS int LANGUAGE plpgsql AS $$
DECLARE plan json;
BEGIN
  EXECUTE 'EXPLAIN (ANALYZE, FORMAT JSON) ' || statement INTO plan;
  RETURN coalesce((plan -> 0 ->> 'Total Round Trips')::int, 0);
END$$;
BEGIN;
DECLARE c CURSOR FOR SELECT ctid AS first FROM t WHERE v <= 100 ORDER BY v FOR UPDATE;
FETCH c \gset
SELECT requests(format('SELECT v FROM t WHERE ctid = %L', :'first')) <= 1;
UPDATE t SET n = n + 1 WHERE ctid = :'first' RETURNING v, n;
-- The row has another ctid now.
UPDATE t SET n = n + 1 WHERE ctid = :'first' RETURNING v, n;
FETCH c \gset
CLOSE c;
SAVEPOINT s;
DELETE FROM t WHERE ctid = :'first' RETURNING v;
ROLLBACK TO s;
SELECT requests(format('SELECT v FROM t WHERE ctid = %L', :'first')) <= 1;
SELECT v FROM t WHERE ctid = :'first';
COMMIT;
-- A later transaction still finds the row.
SELECT v FROM t WHERE ctid = :'first';
-- It uses an index on another condition, instead of a search for the ctid in the whole table.
CREATE INDEX ON t (v);
SELECT requests(format('SELECT n FROM t WHERE v = 2 AND ctid = %L', :'first')) <= 2;
