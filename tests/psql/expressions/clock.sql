-- now() stands still in a transaction, statement_timestamp() in a statement, and clock_timestamp() never.
SELECT statement_timestamp() = now() AS first_statement;
CREATE TABLE stamped (id int PRIMARY KEY, s timestamptz DEFAULT statement_timestamp(),
  c timestamptz DEFAULT clock_timestamp() CHECK (c <= clock_timestamp()));
PREPARE stamp (int) AS INSERT INTO stamped (id) VALUES ($1);
BEGIN;
SELECT pg_sleep(0.01);
SELECT statement_timestamp() > now() AS s, clock_timestamp() >= statement_timestamp() AS c, timeofday()::timestamptz > now() AS t;
EXECUTE stamp (1);
SELECT pg_sleep(0.01);
EXECUTE stamp (2);
SELECT pg_sleep(0.01);
COPY stamped (id) FROM STDIN;
3
\.
SELECT pg_sleep(0.01);
SET LOCAL flaredb.columnar = 'force';
INSERT INTO stamped SELECT id + 3 FROM stamped WHERE c < clock_timestamp();
SELECT count(*), count(DISTINCT s), bool_and(s > now() AND c >= s) FROM stamped;
COMMIT;
CREATE FUNCTION elapsed(OUT clock bool, OUT statement bool) LANGUAGE plpgsql AS $$
DECLARE c timestamptz := clock_timestamp(); s timestamptz := statement_timestamp();
BEGIN
  PERFORM pg_sleep(0.02) FROM stamped WHERE id = 1;
  clock := clock_timestamp() - c > '10 ms';
  statement := statement_timestamp() > s;
END $$;
DISCARD ALL;
SELECT * FROM elapsed();

-- COPY knows the time of its transaction.
CREATE DOMAIN past AS timestamptz CHECK (VALUE <= now());
CREATE TABLE event (at past, earlier past[]);
COPY event FROM STDIN;
2020-01-01	{2019-01-01}
\.
\set VERBOSITY sqlstate
COPY event (at) FROM STDIN;
2999-01-01
\.
SELECT count(*) FROM event;
BEGIN;
COPY stamped (id, s) FROM STDIN;
9	now
\.
SELECT s = now() AS is_now FROM stamped WHERE id = 9;
COMMIT;

-- A function that changes the time zone or a style computes by the new one at once.
CREATE FUNCTION hour_in(zone text) RETURNS int LANGUAGE plpgsql AS $$
BEGIN
  PERFORM set_config('TimeZone', zone, true);
  RETURN extract(hour FROM to_timestamp(0));
END $$;
SELECT hour_in(zone) FROM unnest('{Asia/Tokyo,UTC,America/Chicago}'::text[]) zone;
CREATE FUNCTION styled(d date, i interval) RETURNS text LANGUAGE sql AS $$
  SET LOCAL DateStyle = German; SET LOCAL IntervalStyle = iso_8601; SELECT d || ' ' || i $$;
SELECT styled('2024-01-02', '1 day');
CREATE FUNCTION hour_after_error() RETURNS int LANGUAGE plpgsql AS $$
BEGIN
  SET LOCAL TimeZone = 'Europe/Berlin';
  BEGIN
    RAISE '%', hour_in('Asia/Tokyo');
  EXCEPTION WHEN raise_exception THEN
    RETURN extract(hour FROM to_timestamp(0));
  END;
END $$;
SELECT hour_after_error();
