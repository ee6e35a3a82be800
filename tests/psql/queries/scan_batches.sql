-- Scans across the borders of their batches and pages, with the transaction's own writes between the stored rows.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TYPE mood AS ENUM ('low', 'even', 'high');
CREATE TABLE t (id int PRIMARY KEY, g int, u text UNIQUE, d numeric(8,2), m mood, tags int[], pad text);
INSERT INTO t SELECT i * 2, nullif(i % 50, 0), 'u' || i, i / 10.0, (ARRAY['low', 'even', 'high'])[1 + i % 3]::mood, ARRAY[i % 2, 10 + i % 7], repeat('x', 400)
  FROM generate_series(1, 9000) i;
CREATE INDEX ON t (g DESC, d);
CREATE INDEX ON t USING gin (tags);
ALTER TABLE t ADD later int DEFAULT 7;
ANALYZE t;
CREATE FUNCTION digest(query text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE result text;
BEGIN EXECUTE 'SELECT count(*) || '' '' || md5(string_agg(q::text, '''')) FROM (' || query || ') q' INTO result; RETURN result; END $$;
CREATE VIEW digests AS SELECT digest(query) FROM (VALUES
  ('SELECT id, m, later FROM t ORDER BY id DESC'),
  ('SELECT id, u, m FROM t WHERE id % 97 = 1 AND m <> ''low'' ORDER BY id LIMIT 30'),
  ('SELECT g, d, id FROM t WHERE g IN (3, 1, 49) ORDER BY g, d DESC, id DESC'),
  ('SELECT g, d, u FROM t ORDER BY g DESC, d, id LIMIT 400'),
  ('SELECT id FROM t WHERE u = ANY (ARRAY(SELECT ''u'' || i * 3 FROM generate_series(1, 1200) i)) ORDER BY id'),
  ('SELECT i, u FROM generate_series(1, 120) i, LATERAL (SELECT u FROM t WHERE g = i / 2 ORDER BY d DESC, id DESC LIMIT 3) l ORDER BY 1, 2'),
  ('SELECT i, s FROM generate_series(1, 12) i, LATERAL (SELECT sum(length(pad)) s FROM t WHERE id BETWEEN i * 500 AND i * 500 + 900) l ORDER BY 1'),
  ('SELECT id FROM t WHERE tags @> ''{1,12}'' OR g = 5 OR id = 4 ORDER BY id')) queries (query);
TABLE digests;
BEGIN;
DELETE FROM t WHERE id % 62 = 0 OR id < 700;
UPDATE t SET g = g + 1, later = NULL WHERE id % 58 = 0;
INSERT INTO t SELECT i * 2 + 1, i % 4, 'n' || i, i, 'high', '{1,12}' FROM generate_series(8700, 9300) i;
TABLE digests;
COMMIT;
TABLE digests;
SELECT count(*) BETWEEN 2200 AND 3200 FROM t TABLESAMPLE BERNOULLI (30);
SELECT (SELECT sum(id) FROM t TABLESAMPLE SYSTEM (50) REPEATABLE (3)) = (SELECT sum(id) FROM t TABLESAMPLE SYSTEM (50) REPEATABLE (3));
SELECT (SELECT count(*) FROM t TABLESAMPLE SYSTEM (0)), (SELECT count(*) FROM t TABLESAMPLE BERNOULLI (100));
SELECT FROM t TABLESAMPLE SYSTEM (101);
SELECT FROM t TABLESAMPLE SYSTEM (NULL);
SELECT FROM t TABLESAMPLE SYSTEM (1) REPEATABLE (NULL);
