-- What PostgreSQL's regression files found with flaredb.columnar = force.
CREATE TABLE t (id int4 PRIMARY KEY, a int4);
INSERT INTO t VALUES (1, 1), (2, 4), (3, 5);
SELECT 1.5 UNION (SELECT a FROM t UNION ALL SELECT id FROM t);
SELECT x, y FROM t, json_to_record('{"x": 1, "y": "b"}') AS r(x int, y text);
SELECT * FROM (SELECT x, y FROM t, json_to_record('{"x": 1, "y": "b"}') AS r(x int, y text)) AS q;
SELECT DISTINCT ON (a) id FROM t ORDER BY a LIMIT (SELECT min(id) FROM t);
SELECT sum(a) OVER (ORDER BY id ROWS (SELECT min(id) FROM t) PRECEDING) FROM t;
SELECT nth_value(a, -1) OVER (ORDER BY id) FROM t;
