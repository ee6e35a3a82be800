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
