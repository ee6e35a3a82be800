-- The operators that compare rows by their bytes.
\pset format unaligned
\pset tuples_only on
CREATE TYPE pair AS (a int, b text);
SELECT x, y, x *= y, x *<> y, x *< y, x *<= y, x *> y, x *>= y
FROM (VALUES ('(1,a)'::pair, '(1,a)'::pair), ('(1,a)', '(1,ab)'), ('(-1,a)', '(1,a)'), ('(,a)', '(1,a)'), ('(,)', '(,)'), (NULL, '(,)')) v (x, y);
CREATE TABLE t (k int PRIMARY KEY, n numeric, f float8, j json, p pair, l int[]);
CREATE FUNCTION changed() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'changed to %', NEW; RETURN NULL; END $$;
CREATE TRIGGER changed AFTER UPDATE ON t FOR EACH ROW WHEN (OLD *<> NEW) EXECUTE FUNCTION changed();
INSERT INTO t VALUES (1, 1.0, 0, '{}', '(1,)', '{1}');
UPDATE t SET n = n, p = p;
UPDATE t SET n = 1.00;
UPDATE t SET f = '-0';
UPDATE t SET j = '{ }';
UPDATE t SET l = '[0:0]={1}';
SELECT count(*) FROM t a JOIN t b ON a *= b;
SELECT t *= '(1,a)'::pair FROM t;
-- A comparison of images applies after rows have been grouped by equality.
CREATE TYPE amount AS (x numeric);
CREATE TABLE amounts (id int PRIMARY KEY, a amount);
INSERT INTO amounts VALUES (1, '(1.00)'), (2, '(1.0)');
SELECT * FROM (SELECT DISTINCT ON (a) * FROM amounts ORDER BY a, id) s WHERE a *= '(1.0)'::amount;
SELECT * FROM (SELECT *, count(*) OVER (PARTITION BY a) FROM amounts) s WHERE a *= '(1.0)'::amount;
SELECT count(*) FROM amounts GROUP BY a HAVING a *= ANY (ARRAY['(1.00)'::amount]);
