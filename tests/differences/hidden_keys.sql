-- Keys of groups and windows that are not shown do not count for DISTINCT. Seed 820053 with --columns.
CREATE TABLE t (id int4 PRIMARY KEY, a int4);
INSERT INTO t VALUES (1, 1), (2, 4);
SELECT DISTINCT count(*) FROM t GROUP BY a;
SELECT DISTINCT count(*) OVER (PARTITION BY a) FROM t ORDER BY 1;
SELECT a::oid, a::oid::int4 FROM t;

-- A key of one side of a join does not determine the groups' other keys.
CREATE TABLE t (id int4 PRIMARY KEY, a int4, b int4);
INSERT INTO t VALUES (1, 1, 3), (2, 1, 1), (3, 1, 5), (4, 1, 2), (5, 1, 4);
SELECT y.id, x.b, count(*) FROM t x JOIN t y ON y.id = x.a GROUP BY 1, 2 ORDER BY 1, 2 LIMIT 2;
SELECT y.a, x.b, count(*) FROM t x JOIN (SELECT a FROM t GROUP BY a) y ON y.a = x.a GROUP BY 1, 2 ORDER BY 1, 2 DESC LIMIT 2;
SELECT DISTINCT y.a, x.b FROM t x JOIN (SELECT DISTINCT a FROM t) y ON y.a = x.a ORDER BY 1, 2 LIMIT 2;
SELECT k, b, count(*) FROM (SELECT (SELECT y.id FROM t y WHERE y.id = x.a) AS k, b FROM t x) q GROUP BY 1, 2 ORDER BY 1, 2 LIMIT 2;
SELECT DISTINCT (SELECT y.id FROM t y WHERE y.id = x.a), b FROM t x ORDER BY 1, 2 DESC LIMIT 2;
