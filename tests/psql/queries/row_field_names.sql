-- The names of the fields of rows that no constructor has made.
CREATE TABLE tree (id int, label text, parent int);
INSERT INTO tree VALUES (1, 'x', NULL), (2, 'y', 1);

-- SEARCH and CYCLE name them after their columns.
WITH RECURSIVE t (a, b) AS (
    SELECT id, label FROM tree WHERE parent IS NULL UNION ALL SELECT id, label FROM tree, t WHERE parent = a
) SEARCH DEPTH FIRST BY b, a SET place SELECT to_json(place) FROM t ORDER BY a;
WITH RECURSIVE t (a, b) AS (
    SELECT id, label FROM tree WHERE parent IS NULL UNION ALL SELECT id, label FROM tree, t WHERE parent = a
) SEARCH BREADTH FIRST BY a, b SET place SELECT to_json(t) FROM t ORDER BY place;
WITH RECURSIVE t (a) AS (SELECT 1 UNION ALL SELECT 3 - a FROM t) CYCLE a SET seen USING path
SELECT seen, to_jsonb(path) FROM t ORDER BY cardinality(path);

-- Column aliases rename the fields of a record, but not those of a named type.
CREATE FUNCTION inlined() RETURNS SETOF tree STABLE LANGUAGE sql AS 'SELECT * FROM tree WHERE id = 1';
CREATE FUNCTION called() RETURNS tree LANGUAGE sql AS 'SELECT * FROM tree WHERE id = 1';
CREATE FUNCTION pair(OUT a int, OUT b int) LANGUAGE sql AS 'SELECT 1, 2';
SELECT to_json(x), x.q FROM inlined() x (q);
SELECT to_json(x), x.q FROM called() x (q);
SELECT to_json(x) FROM unnest(ARRAY[(3, 'z', 2)::tree]) x (q);
SELECT to_json(x) FROM called() WITH ORDINALITY x (q);
SELECT to_json(x) FROM ROWS FROM (called(), pair()) x (q);
SELECT to_json(x) FROM pair() x (q);
CREATE VIEW stored AS SELECT to_json(x) FROM called() x (q);
TABLE stored;
