-- Later versions of PostgreSQL fold, cast and fail otherwise than 15. Seeds 700007, 700059, 700153, 700188 and 700221.
CREATE TABLE t (id int4 PRIMARY KEY, h date, k bytea);
INSERT INTO t VALUES (1, 'infinity', 'a');
SELECT id FROM t WHERE (id, 'a') NOT IN ((3, 'c'), (h - h, 'b'));
SELECT regr_avgx(0, x) OVER (), regr_avgy(x, 0) OVER () FROM (VALUES ('-0'::float8)) AS v(x);
SELECT coalesce(id, 'infinity'::date - '1900-03-01') FROM t;

CREATE TABLE t (k bytea);
SELECT k = k::int4 FROM t;

SELECT json_object(x, x) FROM (VALUES ('{a,NULL}'::text[])) AS v(x);

SELECT json_object_agg(x, x) FROM (VALUES (NULL::text)) AS v(x);

-- Numbers in other bases and with underscores came with version 16.
SELECT '0x1F'::int4;

SELECT x::numeric FROM (VALUES ('1_0.5')) AS v(x);

CREATE TABLE t (id int4 PRIMARY KEY, a text);
INSERT INTO t VALUES (1, '1_000'), (2, ' 7');
SELECT a::int8, a::numeric(4,1), a::oid FROM t WHERE id + 0 = 2;
SELECT a::int8 FROM t WHERE id = 1;

CREATE TABLE t (id int4 PRIMARY KEY, a varchar(9));
INSERT INTO t VALUES (1, '0b11');
SELECT sum(a::int2) FROM t;

-- Later versions read an oid with a leading zero as octal.
SELECT '010'::oid, x::oid FROM (VALUES ('-09')) AS v(x);

-- Floats whose digits are a tie, or lie midway between two floats.
CREATE TABLE t (id int4 PRIMARY KEY, r real, d float8);
INSERT INTO t VALUES (1, 376032.125, 1e23), (2, 90291024, 63302806214689424);
SELECT r, d, r::text || '.', d::varchar || '.' FROM t;
SELECT r::text, d::text FROM t WHERE id = 1;
-- Buckets at their borders, and of NaN.
SELECT g, width_bucket(g::float8, 0, 49, 49), width_bucket(g::float8, 49, 0, 49) FROM generate_series(-1, 50) g ORDER BY g;
SELECT width_bucket('NaN'::float8, 2, -1.5, 2);
SELECT width_bucket('NaN'::numeric, 2, -1.5, 2);
-- A wrong escape beside a NULL text; a zone that the binary form refuses.
SELECT substring(x, 'ab', e) FROM (VALUES ('a'::text, NULL::text), (NULL, 'a ')) v(x, e);
SELECT timezone('UTC+30', x), ARRAY[timezone('UTC-100', x), x] FROM (VALUES ('00:00:00+00'::timetz)) v(x);
