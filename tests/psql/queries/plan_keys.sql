-- The keys that each node of a plan in JSON has, whichever plan is chosen.
CREATE TABLE sale (id int PRIMARY KEY, who int, note text, tags int[]);
INSERT INTO sale SELECT g, g % 100, md5(g::text), ARRAY[g] FROM generate_series(1, 8000) g;
CREATE INDEX ON sale USING gin (tags);
ANALYZE sale;

CREATE FUNCTION nodes(options text, statement text) RETURNS SETOF json LANGUAGE plpgsql AS $$
DECLARE
    plan json;
BEGIN
    EXECUTE format('EXPLAIN (FORMAT JSON, %s) %s', options, statement) INTO plan;
    RETURN QUERY WITH RECURSIVE tree (node) AS (
        SELECT plan -> 0 -> 'Plan' UNION ALL SELECT json_array_elements(node -> 'Plans') FROM tree
    ) SELECT node FROM tree;
END$$;
CREATE TABLE statements (statement text);
INSERT INTO statements VALUES
    ('SELECT a.who, count(*) FROM sale a JOIN sale b USING (note) GROUP BY 1'),
    ('SELECT who FROM sale WHERE who > (SELECT avg(who) FROM sale) UNION SELECT id FROM sale ORDER BY 1 LIMIT 3'),
    ('SELECT id FROM sale WHERE tags @> ARRAY[1] OR tags @> ARRAY[2]'),
    ('UPDATE sale SET who = 0 WHERE id = 1'),
    ('SELECT 1');

-- A key that a node had twice would be counted twice.
CREATE FUNCTION common_keys(options text) RETURNS SETOF text LANGUAGE sql AS $$
    WITH all_nodes AS MATERIALIZED (SELECT node FROM statements, nodes(options, statement) node)
    SELECT key FROM all_nodes, json_object_keys(node) key
    GROUP BY key HAVING count(*) = (SELECT count(*) FROM all_nodes) ORDER BY key COLLATE "C"
$$;
SELECT common_keys('COSTS off');
SELECT common_keys('COSTS');
SELECT common_keys('ANALYZE');
SELECT common_keys('ANALYZE, TIMING off, BUFFERS off, COSTS off');

SELECT count(*) FILTER (WHERE node::jsonb ? 'Join Type' AND NOT node::jsonb ? 'Inner Unique') AS joins,
       count(*) FILTER (WHERE node::jsonb ? 'Relation Name' AND NOT node::jsonb ? 'Alias') AS scans,
       count(*) FILTER (WHERE node::jsonb ? 'Filter' AND NOT node::jsonb ? 'Rows Removed by Filter') AS filters
FROM statements, nodes('ANALYZE', statement) node;

-- What ANALYZE adds to a sort and to a hash table.
SET flaredb.columnar = off;
SELECT node ->> 'Sort Method' AS method, node ->> 'Sort Space Type' AS space, (node ->> 'Sort Space Used')::int > 0 AS used
FROM unnest(ARRAY['', ' LIMIT 3']) tail, nodes('ANALYZE', 'SELECT id + 1 FROM sale ORDER BY note' || tail) node
WHERE node ->> 'Node Type' = 'Sort' ORDER BY tail;
SELECT (node ->> 'Hash Buckets')::int >= 8000 AS buckets, node ->> 'Hash Batches' AS batches,
       node ->> 'Original Hash Batches' AS original, (node ->> 'Peak Memory Usage')::int > 0 AS memory
FROM nodes('ANALYZE', 'SELECT a.who, b.who FROM sale a JOIN sale b USING (note)') node WHERE node ->> 'Node Type' = 'Hash';
SELECT node ->> 'Lossy Heap Blocks' AS lossy, node::jsonb ? 'Exact Heap Blocks' AS exact
FROM nodes('ANALYZE', 'SELECT id FROM sale WHERE tags @> ARRAY[1]') node WHERE node ->> 'Node Type' = 'Bitmap Heap Scan';
