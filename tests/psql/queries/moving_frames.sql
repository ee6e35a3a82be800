-- Values that leave a moving frame leave nothing behind in its aggregates.
\set VERBOSITY sqlstate
\pset format unaligned
\pset footer off
CREATE TABLE t (k serial PRIMARY KEY, i interval, n numeric, m money, b bigint);
INSERT INTO t (i, n, m, b) VALUES
  ('1 mon 1 day', 1.5, 1, 9223372036854775807), ('infinity', 'NaN', NULL, 9223372036854775806), ('2 s', 2, 2, 9223372036854775807),
  (NULL, 1e45, NULL, -9223372036854775807), (NULL, 'Infinity', NULL, NULL), (NULL, '-Infinity', NULL, 1), ('-infinity', NULL, -3, 2),
  ('-1 mon', 1e-45, 4, 3), ('7 days', -1e45, 5, 4), ('1 us', 3, 6, 5), ('1 year', 4.25, NULL, 6), ('1 h', 5, 7, 7), ('2 h', 6, 8, 8), (NULL, 7, 9, 9);
SELECT k, sum(i) OVER w, avg(i) OVER w, avg(i) FILTER (WHERE k % 2 = 1) OVER w, sum(m) OVER w, sum(m) FILTER (WHERE k % 3 > 0) OVER w
  FROM t WINDOW w AS (ORDER BY k ROWS 2 PRECEDING);
SELECT k, sum(n) OVER w, avg(n) OVER w, var_pop(n) OVER w, sum(b) OVER w, variance(b) OVER w
  FROM t WINDOW w AS (ORDER BY k ROWS 2 PRECEDING);
SELECT k, sum(i) OVER w, sum(n) OVER w FROM t WINDOW w AS (ORDER BY k ROWS BETWEEN 1 FOLLOWING AND 2 FOLLOWING);
-- Infinities of both signs, and overflows when a row enters and when it leaves.
SELECT sum(i) OVER (ORDER BY k ROWS 5 PRECEDING) FROM t;
SELECT sum(i) OVER (ROWS 1 PRECEDING) FROM (VALUES (interval '2147483647 days'), ('1 day')) v (i);
SELECT sum(i) OVER (ROWS 2 PRECEDING) FROM (VALUES (interval '-5 days'), ('2147483647 days'), ('3 days'), ('-9 days')) v (i);
