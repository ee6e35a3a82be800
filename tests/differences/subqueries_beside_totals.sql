-- A group without rows, or with NULL in the place of a key, still runs its subqueries. Seeds 810009 to 810054 with --columns.
CREATE TABLE t (id int4 PRIMARY KEY, a int4, g int4[]);
INSERT INTO t VALUES (1, 1, '{1,2}'), (2, 4, NULL);
SELECT max(g), (SELECT max(id) FROM t) FROM t WHERE id < 0;
SELECT avg(a), (SELECT avg(a) FROM t) FROM t WHERE id < 0;
SELECT (SELECT max(id) FROM t) FROM t WHERE id < 0 GROUP BY ROLLUP (a);
SELECT 2 FROM t WHERE id < 0 GROUP BY CUBE (a) HAVING 9 >= ALL (SELECT a FROM t);
SELECT (SELECT count(*) FROM t t2 WHERE t2.a = t.a) FROM t GROUP BY ROLLUP (a);
SELECT id FROM t WHERE EXISTS (SELECT (SELECT min(t2.id)) FROM t t2 WHERE t2.id < 0);
SELECT 1 FROM (SELECT 1 FROM t GROUP BY CUBE (a)) AS q LEFT JOIN t ON NULL WHERE a = 1;
SELECT * FROM (SELECT max(g) FROM t) AS q WHERE false;
