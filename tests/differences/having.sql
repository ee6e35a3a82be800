-- PostgreSQL tests the conditions of HAVING that have no aggregate before it groups. A constant one spares WHERE, too.
CREATE TABLE t (a int4, b int4);
INSERT INTO t VALUES (0, 1), (2, 2);
SELECT sum(2 / a) FROM t GROUP BY a HAVING a <> 0;
SELECT sum(2 / a) FROM t GROUP BY a + 1 HAVING a + 1 <> 1 AND count(*) > 0;
SELECT sum(2 / a) FROM t HAVING false;
SELECT count(*) FROM t HAVING true;
SELECT b, (SELECT count(*) FROM t u HAVING t.a > 0) FROM t;
SELECT b, count(*) FROM t GROUP BY ROLLUP (b) HAVING b IS NULL;
SELECT b FROM t WHERE 1 / a > 0 GROUP BY b HAVING NULL IS NOT NULL;
SELECT b FROM t WHERE 1 / a > 0 GROUP BY b HAVING NULL < sum(a);

-- A correlated subquery whose HAVING fails has no row, so its count is NULL.
CREATE TABLE t (a int4, b int4);
INSERT INTO t VALUES (0, 1), (2, 2);
SELECT b, (SELECT count(*) FROM t u WHERE u.a = t.a + 2 HAVING t.a = 0) FROM t;
SELECT b, (SELECT count(*) FROM t u WHERE u.a = t.a + 2 HAVING count(*) > t.a) FROM t;
SELECT b, (SELECT count(*) FROM t u WHERE u.a = t.a + 2 HAVING false) FROM t;
SELECT b FROM t WHERE EXISTS (SELECT count(*) FROM t u WHERE u.a = t.a + 2 HAVING count(*) >= t.a);
SELECT b, c FROM t LEFT JOIN LATERAL (SELECT count(*) AS c FROM t u WHERE u.a = t.a + 2 HAVING count(*) > t.a) x ON true;
SELECT b, c FROM t LEFT JOIN LATERAL (SELECT count(*) AS c FROM t u WHERE u.a = t.a + 2 HAVING false) x ON true;
SELECT b FROM t WHERE EXISTS (SELECT count(*) FROM t u WHERE u.a = t.a + 2 HAVING t.a = 0);
SELECT b FROM t WHERE NOT EXISTS (SELECT count(*) FROM t u WHERE u.a = t.a + 2 HAVING count(*) > t.a);
SELECT b FROM t WHERE 0 IN (SELECT count(*) FROM t u WHERE u.a = t.a + 2 HAVING count(*) < t.a);
SELECT b, (SELECT count(*) FROM t u WHERE u.a = t.a + 2 GROUP BY u.a HAVING count(*) > t.a) FROM t;
SELECT b, (SELECT c FROM (SELECT count(*) AS c FROM t u WHERE u.a = t.a + 2) q WHERE c > t.a) FROM t;
SELECT b FROM t WHERE a IN (SELECT u.a FROM t u GROUP BY u.a HAVING sum(u.b) > 1);
SELECT b FROM t WHERE NOT EXISTS (SELECT FROM t u WHERE u.a = t.a GROUP BY u.b HAVING count(*) > t.a);
