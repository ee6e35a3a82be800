-- The whole row of a subquery, join or function keeps the fields that it had at its definition.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE c (id int, name text);
CREATE TABLE o (id int, c int, spare int);
INSERT INTO c VALUES (7, 'Ann'), (8, 'Bob');
INSERT INTO o VALUES (1, 7, 0);
CREATE TYPE pair AS (a int, b int);
CREATE FUNCTION pair() RETURNS pair LANGUAGE sql AS $$SELECT * FROM json_populate_record(NULL::pair, '{"a": 1, "b": 2}')$$;
CREATE FUNCTION show() RETURNS TABLE (view name, row_text text) LANGUAGE plpgsql AS $$
BEGIN
  FOR view IN SELECT viewname FROM pg_views WHERE schemaname = 'public' ORDER BY viewname COLLATE "C" LOOP
    RETURN QUERY EXECUTE format('SELECT $1, concat_ws('' '', v.j, to_jsonb(v) - ''j'') COLLATE "default" FROM %I v ORDER BY v.j::text COLLATE "C"', view) USING view;
  END LOOP;
END $$;
-- Equal names.
CREATE VIEW subquery AS SELECT to_jsonb(x) AS j FROM (SELECT c.*, o.id, o.c FROM o JOIN c ON c.id = o.c) x;
CREATE VIEW expanded (j, p, q, r) AS SELECT row_to_json(x), x.* FROM (SELECT c.*, o.id FROM o JOIN c ON c.id = o.c) x;
CREATE VIEW constructed AS SELECT row_to_json(x) AS j, row_to_json(ROW(x.*)) FROM (SELECT 1, 2, 3 AS id, 4 AS id) x;
CREATE VIEW with_query AS WITH w AS (SELECT id, name AS id FROM c) SELECT row_to_json(w) AS j, ROW(w.*)::text FROM w;
CREATE VIEW listed AS SELECT row_to_json(x) AS j, ROW(x.*)::text FROM (VALUES (1, 2, 3)) x (a, a);
CREATE VIEW unnested AS SELECT row_to_json(x) AS j, ROW(x.*)::text FROM unnest('{1}'::int[], '{2}'::int[]) x;
CREATE VIEW long_names AS SELECT row_to_json(x) AS j, ROW(x.*)::text
  FROM (SELECT 1 AS a23456789012345678901234567890123456789012345678901234567890123,
               2 AS a23456789012345678901234567890123456789012345678901234567890123) x;
CREATE VIEW unmatched AS SELECT row_to_json(x) AS j, ROW(x.*)::text, c.id
  FROM c LEFT JOIN (SELECT c, 1 AS n, 2 AS n FROM o) x ON x.c = c.id;
CREATE VIEW correlated AS SELECT (SELECT row_to_json(x) FROM o) AS j, ROW(x.*)::text FROM (SELECT 1 AS n, 2 AS n) x;
CREATE VIEW nested AS SELECT json_agg(y) AS j FROM (SELECT x, x.* FROM (SELECT 1 AS n, 2 AS n) x) y;
CREATE VIEW grouped AS SELECT row_to_json(x) AS j, count(ROW(x.*)) FROM (SELECT 1 AS n, 2 AS n) x GROUP BY x;
CREATE VIEW beside_full_join AS SELECT row_to_json(x) AS j, x.id FROM c FULL JOIN c d USING (id), (SELECT 1 AS id) x;
-- Joins and functions.
CREATE VIEW merged AS SELECT to_jsonb(x) AS j FROM (c JOIN c d USING (id, name)) x;
CREATE VIEW natural_join AS SELECT row_to_json(x) AS j FROM (c NATURAL FULL JOIN c d) x;
CREATE VIEW joined AS SELECT row_to_json(x) AS j FROM (c JOIN o ON c.id = o.c) x;
CREATE VIEW renamed AS SELECT row_to_json(x) AS j, x.p FROM (c JOIN o ON c.id = o.c) x (p, q);
CREATE VIEW twice AS SELECT row_to_json(x) AS j FROM ((c JOIN o ON c.id = o.c) x JOIN c e ON row_to_json(x) ->> 'name' = e.name) x;
CREATE VIEW using_alias AS SELECT row_to_json(u) AS j FROM c JOIN c d USING (name) AS u;
CREATE VIEW outer_join AS SELECT row_to_json(x) AS j FROM c e LEFT JOIN (c JOIN o ON c.id = o.c) x ON x.c = e.id;
CREATE VIEW numbered AS SELECT row_to_json(x) AS j FROM pair() WITH ORDINALITY x;
CREATE VIEW zipped AS SELECT row_to_json(x) AS j FROM ROWS FROM (abs(-1), pair()) x;
-- Other definitions.
CREATE MATERIALIZED VIEW kept AS SELECT row_to_json(x)::text FROM (c JOIN o ON c.id = o.c) x;
CREATE FUNCTION atomic() RETURNS json BEGIN ATOMIC SELECT row_to_json(x) FROM (c JOIN o ON c.id = o.c) x; END;
CREATE FUNCTION returned() RETURNS json RETURN (SELECT row_to_json(x) FROM (c JOIN o ON c.id = o.c) x);
CREATE TABLE log (entry text);
CREATE TABLE asked (n int);
CREATE RULE logged AS ON INSERT TO asked DO INSTEAD
  INSERT INTO log SELECT row_to_json(x) FROM (c JOIN o ON c.id = o.c) x;
CREATE ROLE whole_rows_reader;
GRANT SELECT ON c, o, log TO whole_rows_reader;
ALTER TABLE log ENABLE ROW LEVEL SECURITY;
CREATE POLICY unchanged ON log USING (EXISTS (
  SELECT FROM (c JOIN c d USING (id, name)) x WHERE row_to_json(x)::text = '{"id":7,"name":"Ann"}'));
\set definitions 'SELECT viewname, definition FROM pg_views WHERE viewname IN (''subquery'', ''expanded'', ''with_query'', ''merged'', ''joined'', ''using_alias'') ORDER BY 1'
\set others 'REFRESH MATERIALIZED VIEW kept; DELETE FROM log; INSERT INTO asked VALUES (1); TABLE kept; SELECT atomic(), returned(); SET ROLE whole_rows_reader; TABLE log; RESET ROLE'
SELECT * FROM show();
:definitions;
:others;
-- New columns.
ALTER TABLE c ADD secret text DEFAULT 's';
ALTER TABLE o ADD name text DEFAULT 's';
ALTER TYPE pair ADD ATTRIBUTE z int;
SELECT * FROM show();
:definitions;
:others;
-- Other names.
ALTER TABLE c RENAME name TO title;
ALTER TABLE c RENAME secret TO hidden;
ALTER TABLE o RENAME id TO number;
ALTER TYPE pair RENAME ATTRIBUTE b TO y;
ALTER TABLE o RENAME TO x;
SELECT * FROM show();
:definitions;
:others;
-- A whole row depends on none of its columns.
ALTER TABLE c DROP hidden;
ALTER TABLE x DROP spare;
ALTER TABLE x DROP c;
SELECT * FROM show();
:definitions;
:others;
DROP OWNED BY whole_rows_reader;
DROP ROLE whole_rows_reader;
-- A new column or name hides nothing that a definition reads.
CREATE TABLE l (id int); CREATE TABLE r (id bigint); CREATE TABLE z (k int);
INSERT INTO l VALUES (1); INSERT INTO r VALUES (2); INSERT INTO z VALUES (5);
CREATE VIEW inner_query AS SELECT (SELECT id FROM z) AS j FROM l FULL JOIN r USING (id);
CREATE VIEW converted AS SELECT j FROM l LEFT JOIN r USING (id), LATERAL (SELECT id AS j FROM z) q;
CREATE VIEW two_aliases AS SELECT row_to_json(u) AS u, row_to_json(w) AS w
  FROM l LEFT JOIN r USING (id) AS u, l l2 RIGHT JOIN r r2 USING (id) AS w, z;
ALTER TABLE z ADD id int DEFAULT 99;
ALTER TABLE z RENAME TO u;
SELECT * FROM inner_query ORDER BY 1;
TABLE converted;
TABLE two_aliases;
-- A function sees the names of its column definition list.
CREATE VIEW defined AS SELECT x.id FROM json_to_record('{"id": 3}') x (id int), l FULL JOIN r USING (id);
CREATE VIEW aliased AS SELECT * FROM ROWS FROM (json_to_record('{"id": 3}') AS (id int)) x (other);
TABLE defined;
TABLE aliased;
-- Texts that the grammar reads in another way than they were meant.
CREATE TABLE signs (n int DEFAULT -1::int CHECK (n > -2.5::numeric), m numeric GENERATED ALWAYS AS (n * -(-1::int)) STORED);
INSERT INTO signs DEFAULT VALUES RETURNING *;
CREATE DOMAIN short AS interval DEFAULT '1.26 s'::interval::interval(1);
CREATE VIEW one_field AS SELECT ROW(ROW(ROW(1))) = ANY (SELECT ROW(ROW(1))) AS j;
TABLE one_field;
