-- Every kind of frame, over partitions with peers and NULLs. A line has the checksum of all results for one window.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
SET flaredb.columnar = off;
CREATE TABLE t (id int PRIMARY KEY, part int, k int, v numeric);
-- Peers have equal values, so their order does not show.
INSERT INTO t SELECT n, nullif(n / 11, 2), nullif(k, 4), round(nullif(k * 5 % 7, 3), k % 3)
FROM generate_series(1, 33) n, LATERAL (SELECT n * n % 13 % 8) f (k);
CREATE FUNCTION checksum(clause text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE result text;
BEGIN
    EXECUTE 'SELECT left(md5(string_agg(line, '''' ORDER BY line COLLATE "C")), 6) FROM (
        SELECT ROW(part, k, count(*) OVER w, sum(k) FILTER (WHERE v > 1) OVER w, sum(v) OVER w, var_samp(v) OVER w, min(v) OVER w,
                   array_agg(v) OVER w, first_value(v) OVER w, last_value(v) OVER w, nth_value(v, 3) OVER w)::text AS line
        FROM t WINDOW w AS (PARTITION BY part ORDER BY ' || clause || ')) lines' INTO result;
    RETURN result;
END $$;
SELECT mode, bounds, checksum('k ' || frame), checksum('k DESC ' || frame || ' EXCLUDE TIES'),
       checksum('k NULLS FIRST ' || frame || ' EXCLUDE GROUP'), checksum('k DESC NULLS LAST ' || frame || ' EXCLUDE CURRENT ROW')
FROM unnest('{ROWS,RANGE,GROUPS}'::text[]) mode,
     unnest('{UNBOUNDED PRECEDING AND CURRENT ROW, UNBOUNDED PRECEDING AND 1 PRECEDING, 3 PRECEDING AND 1 PRECEDING,
              1 PRECEDING AND 2 PRECEDING, 2 PRECEDING AND 1 FOLLOWING, CURRENT ROW AND 0 FOLLOWING,
              CURRENT ROW AND UNBOUNDED FOLLOWING, 1 FOLLOWING AND 3 FOLLOWING}'::text[]) WITH ORDINALITY b (bounds, place),
     concat(mode, ' BETWEEN ', bounds) frame
ORDER BY mode, place;

SELECT k, row_number() OVER w, rank() OVER w, dense_rank() OVER w, percent_rank() OVER w, cume_dist() OVER w, ntile(4) OVER w,
       ntile(20) OVER w, ntile(nullif(k, 1)) OVER w, lag(v) OVER w, lead(v, k - 2, -1.0) OVER w
FROM t WHERE part = 0 WINDOW w AS (ORDER BY k) ORDER BY 2;
-- An argument is evaluated only for the rows that a function asks for.
SELECT first_value(6 / (3 - n)) OVER (), lag(6 / (3 - n)) OVER () FROM generate_series(1, 3) n;
SELECT row_number() OVER (), lead(n) OVER () FROM (SELECT generate_series(1, 2000000000) n) s LIMIT 2;
-- A sum recovers when NaN or an infinity leaves the frame.
SELECT sum(v) OVER (ROWS 1 PRECEDING) FROM unnest('{1.50,NaN,2,3,Infinity,1e50,4,5}'::numeric[]) v;
SELECT sum(a), sum(b) FROM (SELECT sum(n) OVER w a, min(n) OVER w b FROM generate_series(1, 2000) n WINDOW w AS (ROWS 500 PRECEDING)) s;
SELECT n, (SELECT max(c) FROM (SELECT count(*) OVER (ROWS n PRECEDING) c FROM t) s) FROM generate_series(1, 2) n;

-- The moving mode of a user's aggregate, whose inverse function declines 3.
CREATE FUNCTION plus(text, int) RETURNS text STRICT LANGUAGE sql RETURN $1 || '+' || $2;
CREATE FUNCTION minus(text, int) RETURNS text STRICT LANGUAGE sql RETURN $1 || '-' || nullif($2, 3);
CREATE AGGREGATE trace(int) (stype = text, sfunc = plus, initcond = 'plain', mstype = text, msfunc = plus, minvfunc = minus, minitcond = 'moving');
SELECT trace(n) OVER (ROWS 1 PRECEDING) FROM unnest('{1,2,3,4,5,NULL,6}'::int[]) n;
SELECT trace(n) OVER (ORDER BY n) FROM generate_series(1, 2) n;

SELECT ntile(0) OVER () FROM t;
SELECT nth_value(k, 0) OVER () FROM t;
SELECT count(*) OVER (ROWS -1 PRECEDING) FROM t WHERE id < 0;
SELECT count(*) OVER (ORDER BY k GROUPS BETWEEN CURRENT ROW AND NULL FOLLOWING) FROM t;
SELECT count(*) OVER (ORDER BY k RANGE -1 PRECEDING) FROM t;
