-- The constructors, predicates, aggregates and query functions of SQL/JSON.
SELECT v, v IS JSON AS any, v IS JSON OBJECT AS object, v IS JSON ARRAY AS array, v IS NOT JSON SCALAR AS other, v IS JSON WITH UNIQUE KEYS AS keys
FROM (VALUES ('1'), ('[{"a":1,"a":2}]'), ('{}'), ('{'), (''), (NULL)) t (v);
SELECT '\x7b7d'::bytea IS JSON, '[]'::jsonb IS JSON ARRAY;
SELECT JSON('{"a" : 1}'), JSON_SCALAR(1.50), JSON_SCALAR('x'), JSON_SCALAR(NULL), JSON_SCALAR(date '2020-01-02'), JSON_SERIALIZE('[1,  2]' RETURNING bytea);
SELECT JSON('{"a":1,"a":2}' WITH UNIQUE KEYS);
SELECT JSON_OBJECT('a': 1, 'b' VALUE NULL, 2: '[1]' FORMAT JSON, 'r': ROW(1, 'x'), 'l': '0/A'::pg_lsn), JSON_OBJECT(), json_object('{a,1}');
SELECT JSON_OBJECT('b': NULL, 'aa': 'null'::jsonb, 'c': 1 ABSENT ON NULL), JSON_OBJECT('a': 1 RETURNING text), JSON_OBJECT('a': NULL, 'b': 2 ABSENT ON NULL);
SELECT JSON_OBJECT('a': 1, 'a': NULL ABSENT ON NULL WITH UNIQUE);
SELECT JSON_OBJECT(NULL: 1);
SELECT JSON_ARRAY(1, NULL, 'x', ARRAY[2]), JSON_ARRAY(NULL NULL ON NULL RETURNING jsonb), JSON_ARRAY(), JSON_ARRAY(SELECT generate_series(1, 3)), JSON_ARRAY(SELECT 1 WHERE false) IS NULL;
SELECT JSON_ARRAY(1, 2, 3 RETURNING varchar(3));

CREATE TABLE pairs (id int PRIMARY KEY, k text, v int);
INSERT INTO pairs VALUES (1, 'a', NULL), (2, 'b', 2), (3, 'a', 3);
SELECT JSON_ARRAYAGG(v ORDER BY id DESC), JSON_ARRAYAGG(v ORDER BY id NULL ON NULL RETURNING jsonb), JSON_ARRAYAGG(v) FILTER (WHERE id = 1), JSON_OBJECTAGG(id: v ABSENT ON NULL RETURNING jsonb) FROM pairs;
SELECT id, JSON_ARRAYAGG(v) OVER (ORDER BY id ROWS 1 PRECEDING), JSON_OBJECTAGG(k: v) OVER (PARTITION BY k ORDER BY id) FROM pairs ORDER BY id;
SELECT JSON_OBJECTAGG(k: v ABSENT ON NULL WITH UNIQUE KEYS) FROM pairs;
SELECT json_agg_strict(v), jsonb_agg_strict(v), json_object_agg_strict(k, v), jsonb_object_agg_unique(id, v), json_object_agg_unique_strict(id, v) FROM pairs;
SELECT json_agg_strict(v), json_object_agg_strict(k, v), jsonb_object_agg_unique_strict(k, v) FROM pairs WHERE id = 1;
SELECT JSON_OBJECT('key': k, 'sum': sum(v)) FROM pairs GROUP BY k ORDER BY k;
SELECT JSON_OBJECT('key': k)::text, count(*) FROM pairs GROUP BY 1 ORDER BY 1;

-- Conversion goes by text, and a failure takes ON ERROR.
SELECT JSON_VALUE('true', '$'), JSON_QUERY('true', '$'), JSON_VALUE('1.0', '$' RETURNING int), JSON_VALUE('1e2', '$' RETURNING int), JSON_VALUE('"abc"', '$' RETURNING varchar(2));
SELECT JSON_VALUE('{}', '$.a' RETURNING varchar(2) DEFAULT 'abc' ON EMPTY);
SELECT JSON_VALUE('"x"', '$' RETURNING int ERROR ON ERROR);
SELECT JSON_VALUE('[1]', '$' ERROR ON ERROR);
SELECT JSON_VALUE('{}', '$.a' ERROR ON EMPTY);
SELECT JSON_VALUE('{}', '$ ? ($missing > 1)');
SELECT JSON_VALUE('{}', 'lax $.a' DEFAULT 'empty' ON EMPTY DEFAULT 'error' ON ERROR), JSON_VALUE('{}', 'strict $.a' DEFAULT 'empty' ON EMPTY DEFAULT 'error' ON ERROR);
SELECT JSON_QUERY('[]', '$[*]' WITH WRAPPER), JSON_QUERY('[1]', '$[*]' WITH CONDITIONAL WRAPPER), JSON_QUERY('[1,2]', '$[*]' WITH CONDITIONAL WRAPPER), JSON_QUERY('[1,2]', '$[*]' EMPTY OBJECT ON ERROR);
SELECT JSON_QUERY('"x"', '$' RETURNING text), JSON_QUERY('"x"', '$' RETURNING text OMIT QUOTES), JSON_QUERY('[[1],[null]]', '$' RETURNING int[]), JSON_QUERY('{}', '$.a' RETURNING int[] EMPTY ARRAY ON EMPTY);
SELECT JSON_EXISTS('[1,5]', '$[*] ? (@ > $low)' PASSING 3 AS low), JSON_EXISTS('1', 'strict $.a'), JSON_EXISTS('1', 'strict $.a' UNKNOWN ON ERROR), JSON_EXISTS('"É"', '$ ? (@ like_regex "É+")');
SELECT JSON_VALUE('"2020-01-02 03:04"', '$.datetime("YYYY-MM-DD HH24:MI")'), JSON_VALUE('"2020-01-02"', '$.date()' RETURNING date), JSON_QUERY('0', '$x' PASSING ARRAY[1] AS x);
SELECT jsonb_path_query('"12.55"', p) FROM unnest('{"$.number()", "$.decimal(4, 1)", "$.number().integer()", "$.number().bigint().boolean()", "$.number().string()"}'::jsonpath[]) p;
SELECT '$.lower()'::jsonpath;
CREATE TYPE item AS (n int, tags text[]);
CREATE DOMAIN positive AS int NOT NULL CHECK (VALUE > 0);
SELECT JSON_QUERY('{"n":1,"tags":["a"]}', '$' RETURNING item), JSON_QUERY('[1]', '$' RETURNING item), JSON_QUERY('"(2,{})"', '$' RETURNING item OMIT QUOTES), JSON_QUERY('[1,0]', '$' RETURNING positive[]);
SELECT JSON_VALUE(j, '$' RETURNING positive DEFAULT 7 ON ERROR) FROM (VALUES (jsonb '1'), ('0'), ('null')) t (j);
SELECT JSON_VALUE('0', '$' RETURNING positive);

-- JSON_TABLE.
CREATE TABLE docs (id int PRIMARY KEY, body jsonb);
INSERT INTO docs VALUES (1, '{"name":"x","up":1,"Up":2,"lines":[{"n":1,"parts":[5,6]},{"n":2}],"tags":["a"]}'), (2, '{"name":"y"}'), (3, NULL);
SELECT id, t.* FROM docs LEFT JOIN JSON_TABLE(body, '$' PASSING id AS low COLUMNS (
  NESTED PATH '$.lines[*]' COLUMNS (line FOR ORDINALITY, n int, NESTED '$.parts[*] ? (@ > $low)' COLUMNS (part int PATH '$')),
  name text, Up int, plain text PATH '$.tags', tags text FORMAT JSON, has int EXISTS PATH '$.lines',
  NESTED '$.tags[*]' COLUMNS (tag text PATH '$'))) t ON true ORDER BY id, line, part;
SELECT * FROM JSON_TABLE('["x"]', '$[*]' COLUMNS (n int PATH '$') ERROR ON ERROR);
SELECT * FROM JSON_TABLE('1', 'strict $.a' COLUMNS (n int) ERROR ON ERROR);
SELECT json_table, to_json(json_table) FROM JSON_TABLE('[{"n":1}]', '$[*]' COLUMNS (n int, whole item PATH '$'));
SELECT t FROM JSON_TABLE('[1]', '$[*]' COLUMNS (n int PATH '$')) t (m) WHERE m IN (SELECT id FROM docs);
UPDATE pairs SET v = t.v FROM JSON_TABLE('[{"id":1,"v":9}]', '$[*]' COLUMNS (id int, v int)) t WHERE t.id = pairs.id RETURNING pairs.*;
SELECT JSON_VALUE(body, '$.name') FROM docs WHERE id = 1;
PREPARE lookup (jsonb, int) AS SELECT JSON_VALUE($1, '$[$at]' PASSING $2 AS at);
EXECUTE lookup('[4,5]', 1);
SELECT JSON_VALUE(body, '$.name') COLLATE "C" < 'Z' FROM docs ORDER BY id;
SELECT JSON_VALUE(j, '$') COLLATE "en-x-icu" < 'B', (JSON_VALUE(j, '$') || '') COLLATE "C" < 'B', (j IS JSON)::text COLLATE "C"
FROM (VALUES (jsonb '"B"'), ('"a"')) t (j) ORDER BY JSON_VALUE(j, '$') COLLATE "en-x-icu";

-- An extension's cast to json applies.
CREATE EXTENSION hstore;
SELECT JSON_OBJECT('h': h), JSON_ARRAY(h, ARRAY[h]), JSON_SCALAR(h) FROM (VALUES ('a=>1'::hstore)) t (h);
SELECT JSON_ARRAYAGG(h), json_agg_strict(h), JSON_OBJECTAGG(1: h ABSENT ON NULL) FROM (VALUES ('a=>1'::hstore)) t (h);
DROP EXTENSION hstore;

-- Stored definitions.
\set VERBOSITY sqlstate
CREATE TABLE sales (
  body jsonb CHECK (JSON_EXISTS(body, '$.n')),
  raw text DEFAULT JSON_OBJECT('a': 1 RETURNING text) CHECK (raw IS JSON OBJECT),
  n int GENERATED ALWAYS AS (JSON_VALUE(body, '$.n' RETURNING positive ERROR ON EMPTY ERROR ON ERROR)) STORED,
  at timestamptz);
CREATE UNIQUE INDEX ON sales (JSON_VALUE(body, '$.code' RETURNING int DEFAULT 0 ON EMPTY));
CREATE INDEX ON sales (JSON_VALUE(body, '$.day.date()'));
CREATE INDEX ON sales (JSON_EXISTS(body, '$ ? (@.datetime() < $at)' PASSING at AS at));
CREATE INDEX ON sales (JSON_ARRAY(at RETURNING text));
ALTER TABLE sales ADD day text GENERATED ALWAYS AS (JSON_VALUE(body, '$.day.date()')) STORED;
INSERT INTO sales VALUES ('{"n":1,"code":4}'), ('{"n":2}');
INSERT INTO sales VALUES ('{"n":3,"code":"4"}');
INSERT INTO sales VALUES ('{"n":0,"code":5}');
INSERT INTO sales VALUES ('{"n":1,"code":5}', '[]');
SELECT * FROM sales WHERE JSON_VALUE(body, '$.code' RETURNING int DEFAULT 0 ON EMPTY) = 4;
CREATE VIEW report AS SELECT JSON_OBJECT('n': t.n, 'all': JSON_ARRAY(SELECT id FROM docs ORDER BY id)) AS made, JSON_QUERY(body, '$' RETURNING item), raw IS NOT JSON ARRAY AS flat
FROM sales, JSON_TABLE(body, '$' AS root PASSING raw AS r COLUMNS (n positive DEFAULT 1 ON EMPTY, NESTED '$.x' COLUMNS (o FOR ORDINALITY))) t;
CREATE VIEW totals AS SELECT JSON_ARRAYAGG(v ORDER BY id RETURNING jsonb) FILTER (WHERE v > 2) AS a, JSON_OBJECTAGG(min(k): 1) OVER () AS o, JSON_SERIALIZE(JSON_SCALAR(1)) AS s FROM pairs;
ALTER TABLE sales RENAME body TO doc;
ALTER TABLE docs RENAME TO papers;
ALTER TABLE pairs RENAME v TO value;
ALTER DOMAIN positive RENAME TO plus;
ALTER TYPE item RENAME TO entry;
DROP TYPE entry;
ALTER TABLE sales DROP raw;
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'sales'::regclass ORDER BY conname;
SELECT pg_get_expr(indexprs, indrelid) FROM pg_index WHERE indrelid = 'sales'::regclass;
\set VERBOSITY default
SELECT substring(pg_get_viewdef('report') FROM 'JSON_QUERY.*'), pg_get_viewdef('totals', true);
SET search_path = '';
INSERT INTO public.sales VALUES ('{"n":8,"code":8}');
SELECT * FROM public.report ORDER BY made::text;
RESET search_path;
TABLE totals;

CREATE FUNCTION summary(doc jsonb, low int) RETURNS text LANGUAGE plpgsql AS $$
DECLARE result text := JSON_VALUE(doc, '$[0]'); r record;
BEGIN
  FOR r IN SELECT json_table.n FROM JSON_TABLE(doc, '$[*] ? (@ > $l)' PASSING low AS l COLUMNS (n int PATH '$')) LOOP
    result := result || JSON_OBJECT('n': r.n, 'all': JSON_ARRAY(SELECT low) RETURNING text);
  END LOOP;
  RETURN result || (result IS JSON) || (SELECT JSON_ARRAYAGG(low + id ORDER BY id) FROM pairs);
END $$;
CREATE FUNCTION wrapped(x int) RETURNS json LANGUAGE sql RETURN JSON_ARRAY(x, JSON_SCALAR(x));
SELECT summary('[1,5]', 2), wrapped(3), pg_get_functiondef('wrapped'::regproc);

CREATE TABLE events (body jsonb, kind text GENERATED ALWAYS AS (JSON_VALUE(body, '$.kind'))) PARTITION BY LIST (JSON_VALUE(body, '$.n' RETURNING int));
CREATE TABLE events_1 PARTITION OF events FOR VALUES IN (1);
INSERT INTO events VALUES ('{"n":1,"kind":"a"}');
MERGE INTO events USING JSON_TABLE('["a"]', '$[*]' COLUMNS (k text PATH '$')) ON kind = k WHEN MATCHED THEN UPDATE SET body = JSON_OBJECT('n': 1, 'kind': k || k RETURNING jsonb);
SELECT tableoid::regclass, * FROM events;

-- Subqueries without an alias.
SELECT * FROM (SELECT 1 AS a), (VALUES (2)), LATERAL (SELECT a + column1 AS b);
CREATE VIEW bare AS SELECT * FROM (SELECT id, k FROM pairs), (SELECT 1 AS one), papers p (paper) WHERE id = paper;
CREATE TABLE log (n int);
CREATE RULE logs AS ON INSERT TO pairs DO ALSO INSERT INTO log SELECT * FROM (SELECT max(id) FROM papers);
ALTER TABLE pairs RENAME k TO key;
ALTER TABLE papers ADD one int;
INSERT INTO pairs VALUES (4, 'd', 4);
SELECT id, k, one FROM bare ORDER BY id;
TABLE log;
SELECT pg_get_viewdef('bare');
SELECT * FROM (SELECT id FROM pairs WHERE id = 1) FOR UPDATE NOWAIT;
DELETE FROM log USING (SELECT 3 AS m) WHERE n = m RETURNING *;
DO $$ DECLARE x int := 1; BEGIN SELECT y + x INTO x FROM (SELECT x AS y); RAISE NOTICE '%', x; END $$;
