-- Every form of an offset from UTC is a time zone, and RESET TIME ZONE ends it.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, at timestamptz);
INSERT INTO t VALUES (1, '2020-07-01 12:00Z');
SET TIME ZONE 5.75;
SELECT current_setting('TimeZone'), at, at::date, date_trunc('day', at) FROM t;
SET TIME ZONE -100;
SELECT current_setting('TimeZone'), at, at::date, date_trunc('day', at) FROM t;
SET TIME ZONE INTERVAL '5:30:15';
SELECT current_setting('TimeZone'), at, at::date, date_trunc('day', at) FROM t;
SELECT at FROM t WHERE id = 1;
SET TIME ZONE INTERVAL '-90 minutes';
SHOW TimeZone;
SET TIME ZONE 168;
RESET TIME ZONE;
SELECT at FROM t WHERE id = 1;
