-- The executor and the columnar engine give PostgreSQL's order, wherever a query can observe it.
\pset format unaligned
\pset tuples_only on
CREATE TABLE m (id int PRIMARY KEY, k int, at int);
INSERT INTO m SELECT g, g % 3, g * 7919 % 3001 FROM generate_series(1, 3000) g;
ANALYZE m;
CREATE VIEW newest AS SELECT * FROM m ORDER BY k, at DESC;
CREATE VIEW guarded WITH (security_barrier) AS SELECT * FROM m WHERE k < 2;
CREATE TABLE copied (n serial, id int);
ALTER SEQUENCE copied_n_seq CACHE 1000;
CREATE TABLE sources (n serial, source text);
INSERT INTO sources (source) VALUES
    ('newest'),
    ('(WITH w AS MATERIALIZED (SELECT * FROM m ORDER BY k, at) SELECT * FROM w WHERE id > 5)'),
    ('(SELECT * FROM m ORDER BY k, at DESC LIMIT 2700 OFFSET 3)'),
    ('((SELECT * FROM m WHERE k = 0 ORDER BY at DESC) UNION ALL (SELECT * FROM m WHERE k > 0 ORDER BY k, at))'),
    ('(SELECT * FROM (SELECT *, row_number() OVER (PARTITION BY k ORDER BY at) AS n FROM m) w WHERE n % 9 > 0)'),
    ('(SELECT DISTINCT ON (k, at) * FROM m)'),
    ('(SELECT min(id) AS id, k, at FROM m GROUP BY k, at ORDER BY k, at DESC)'),
    ('(SELECT * FROM guarded WHERE k = 1)'),
    ('(SELECT * FROM m WHERE k = 1)');
CREATE TABLE readers (n serial, reader text);
INSERT INTO readers (reader) VALUES
    ('SELECT id FROM %s x'),
    ('SELECT DISTINCT ON (k) id FROM %s x'),
    ('SELECT sum(id) FROM (SELECT DISTINCT ON (k) id FROM %s x ORDER BY k) y'),
    ('SELECT count(*), sum(id) FROM m WHERE id NOT IN (SELECT DISTINCT ON (k) id FROM %s x)'),
    ('SELECT id FROM %s x WHERE at > 9 LIMIT 3 OFFSET 800'),
    ('SELECT sum(id) FROM (SELECT id FROM %s x LIMIT 700) y'),
    ('SELECT (SELECT id FROM %s x LIMIT 1)'),
    ('SELECT array_agg(id), string_agg(at::text, '',''), json_agg(k) FROM %s x'),
    ('SELECT k, array_agg(id) FROM %s x GROUP BY k ORDER BY k'),
    ('SELECT sum(id * n) FROM (SELECT id, row_number() OVER () AS n FROM %s x) y'),
    ('SELECT sum(id * n) FROM (SELECT id, row_number() OVER (PARTITION BY k) AS n FROM %s x) y'),
    ('SELECT id, count(*) OVER () FROM %s x'),
    ('SELECT ARRAY(SELECT id FROM %s x)'),
    ('SELECT id FROM %s x UNION ALL SELECT count(*) FROM m'),
    ('INSERT INTO copied (id) SELECT id FROM %s x RETURNING *');
-- A checksum of the query's rows in their order.
CREATE FUNCTION checksum(query text, mode text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    sum text;
BEGIN
    PERFORM set_config('flaredb.columnar', mode, true);
    IF query LIKE 'SELECT%' THEN
        EXECUTE format('SELECT md5(ARRAY(SELECT q FROM (%s) q)::text)', query) INTO sum;
    ELSE
        EXECUTE format('WITH q AS (%s) SELECT md5(ARRAY(SELECT id FROM q ORDER BY n)::text)', query) INTO sum;
    END IF;
    RETURN left(sum, 6);
END $$;
SELECT s.n, r.n, checksum(format(reader, source), 'force') FROM sources s, readers r ORDER BY 1, 2;
SELECT r.n, checksum(format(reader, 'newest'), 'off') FROM readers r ORDER BY 1;
-- Partitions are read in the order of their bounds, not of their creation.
CREATE TABLE events (id int PRIMARY KEY, k int) PARTITION BY RANGE (id);
CREATE TABLE events_2 PARTITION OF events FOR VALUES FROM (1000) TO (2000);
CREATE TABLE events_3 PARTITION OF events FOR VALUES FROM (2000) TO (4000);
CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (0) TO (1000);
INSERT INTO events SELECT id, k FROM m;
ANALYZE events;
SELECT checksum('SELECT array_agg(id) FROM events WHERE k = 1', engine) FROM unnest('{force,off}'::text[]) engine;
-- A sum of floats follows the order of its input.
SELECT checksum('SELECT sum(x) FROM (SELECT CASE id WHEN 1 THEN 1e16 WHEN 2 THEN -1e16 ELSE 1 END::float8 AS x
    FROM m ORDER BY id) sorted', engine) FROM unnest('{force,off}'::text[]) engine;
