-- Statements that applications generate from lists.
CREATE TABLE t (a int, b int, PRIMARY KEY (a, b));
INSERT INTO t SELECT x, x FROM generate_series(1, 10) x;
SELECT string_agg('SELECT ' || x % 100 || ' AS x', ' UNION ALL ') AS all_rows, string_agg('SELECT a FROM t WHERE a = ' || x, ' UNION ') AS lookups
  FROM generate_series(1, 300) x \gset
SELECT count(*), sum(x) FROM (:all_rows) s;
:lookups ORDER BY 1 LIMIT 3;
SELECT string_agg(format('(%s, %s)', x, x), ', ') AS pairs FROM generate_series(5, 2000) x \gset
SELECT count(*) FROM t WHERE (a, b) IN (:pairs);
