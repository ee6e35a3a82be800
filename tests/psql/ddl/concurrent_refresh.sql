-- REFRESH CONCURRENTLY tells apart values that print alike.
CREATE TABLE source (k int, at timestamptz, routine regproc, f float8);
INSERT INTO source VALUES (1, '2014-10-25 21:30+00', 1397, 0.1), (2, NULL, 1397, 0.1), (3, NULL, 1397, 0.1);
CREATE MATERIALIZED VIEW copied AS TABLE source;
CREATE UNIQUE INDEX ON copied (k);
UPDATE source SET at = at + '1 hour' WHERE k = 1;
UPDATE source SET routine = 1396 WHERE k = 2;
UPDATE source SET f = 0.10000000000000002 WHERE k = 3;
SET TimeZone = 'Europe/Moscow';
SET DateStyle = 'SQL';
SET extra_float_digits = 0;
REFRESH MATERIALIZED VIEW CONCURRENTLY copied;
RESET extra_float_digits;
SELECT k, extract(epoch FROM at), routine::oid, f FROM copied ORDER BY k;

-- The columns have domains of information_schema.
CREATE MATERIALIZED VIEW listed AS
SELECT column_name, ordinal_position FROM information_schema.columns WHERE table_name = 'source';
CREATE UNIQUE INDEX ON listed (column_name);
ALTER TABLE source ADD extra int;
REFRESH MATERIALIZED VIEW CONCURRENTLY listed;
SELECT * FROM listed ORDER BY ordinal_position;

-- A cursor of the same session still reads the view.
BEGIN;
DECLARE reader CURSOR FOR TABLE listed;
REFRESH MATERIALIZED VIEW CONCURRENTLY listed;
ROLLBACK;
