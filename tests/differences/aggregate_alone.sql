-- An aggregate without GROUP BY gives one row; a condition above it that names none of its columns takes that away.
CREATE TABLE t (id int4 PRIMARY KEY, a int4, f char(3));
INSERT INTO t VALUES (1, 3, '1'), (2, 4, 'ab');
CREATE TABLE u (id int4 PRIMARY KEY, g int8);
SELECT true FROM t HAVING (SELECT 'false'::bool FROM t t2 ORDER BY t2.id DESC LIMIT 1);
WITH w(c1) AS (SELECT min(id) FROM u) SELECT c1 FROM w WHERE (SELECT g = 10 FROM u u2 ORDER BY u2.id LIMIT 1);
SELECT 10 FROM t JOIN (SELECT 5, min(0) FROM u) AS q(c1, c2) ON q.c1 > c1;
SELECT 'abc' FROM (SELECT min('1999-12-31'::date), 5 FROM u) AS q(c1, c2) WHERE c2 IN (6) AND c2 NOT IN (7);
SELECT max(f), min(f) FROM t;
SELECT id FROM t WHERE (id, 'a ') <= (id, 'a') ORDER BY id;
SELECT 2 FROM (SELECT NULL, (SELECT t3.a FROM t) FROM t t3 UNION ALL SELECT 'a', 1) AS q(c1, c2);

-- Nested aggregates are a mistake in a column that nothing reads, too.
CREATE TABLE t (id int4 PRIMARY KEY, d varchar(4));
SELECT 1 FROM (SELECT count((SELECT max(t.d) FROM t u)) FROM t) AS q;

-- They come before a later mistake.
CREATE TABLE t (id int4 PRIMARY KEY, d varchar(4));
SELECT count((SELECT max(t.d) FROM t u)) FROM t WHERE true = 1;

CREATE TABLE t (id int4 PRIMARY KEY, d varchar(4));
SELECT true = 1, count((SELECT max(t.d) FROM t u)) FROM t;

-- An aggregate that constant folding takes away still makes one row.
CREATE TABLE t (id int4 PRIMARY KEY);
INSERT INTO t VALUES (1);
SELECT id FROM t WHERE EXISTS (SELECT CASE WHEN true THEN 0 ELSE sum(1) END FROM t u WHERE NULL);
