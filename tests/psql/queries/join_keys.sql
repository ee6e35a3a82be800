-- Joins whose keys repeat, or have a type without a native comparison, give the same rows in both engines, and do not
-- compare all pairs of rows.
SET timezone = 'Europe/Vienna';
CREATE FUNCTION on_both_engines(query text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE by_rows text; by_columns text;
BEGIN
    SET LOCAL flaredb.columnar = 'off';
    EXECUTE format('SELECT string_agg(q::text, '' '' ORDER BY q) FROM (%s) q', query) INTO by_rows;
    SET LOCAL flaredb.columnar = 'force';
    EXECUTE format('SELECT string_agg(q::text, '' '' ORDER BY q) FROM (%s) q', query) INTO by_columns;
    ASSERT by_rows IS NOT DISTINCT FROM by_columns, format('%s over rows, %s over columns', by_rows, by_columns);
    RETURN by_rows;
END$$;

-- One inequality is answered by a key's least and greatest value, in the order of the type.
CREATE TYPE mood AS ENUM ('sad', 'calm', 'glad');
CREATE TABLE r (id int PRIMARY KEY, k int, v int, f float8, n numeric, t text, m mood, ip inet, a int[]);
INSERT INTO r SELECT id, k, v, (ARRAY['-0', '0', 'NaN', '-Infinity']::float8[])[v], (ARRAY[1.0, 1.00, 'NaN', -3])[v], 'x' || v * 4,
       (enum_range(NULL::mood))[v], inet '10.0.0.0' + v, ARRAY[v % 2, nullif(v, 3)]
FROM unnest(ARRAY[1, 1, 1, 1, 1, 2, 2, 3, 3, 4, NULL, NULL, 5, 5, 5], ARRAY[2, NULL, 3, 1, 4, 1, 2, NULL, NULL, 3, 1, 2, 3, 3, 1]) WITH ORDINALITY u (k, v, id);
SELECT c, op, on_both_engines(format('SELECT id FROM r a WHERE EXISTS (SELECT FROM r b WHERE b.k = a.k AND b.%1$s %2$s a.%1$s)', c, op)) AS semi,
       on_both_engines(format('SELECT id FROM r a WHERE NOT EXISTS (SELECT FROM r b WHERE b.k = a.k AND a.%1$s %2$s b.%1$s)', c, op)) AS anti
FROM unnest('{v,f,n,t,m,ip,a}'::text[]) c, unnest('{<,>=,<>}'::text[]) op;
SELECT test, on_both_engines('SELECT id FROM r a WHERE ' || test) FROM unnest(ARRAY[
    'k IN (SELECT v FROM r)',
    'k NOT IN (SELECT v FROM r)',
    'k NOT IN (SELECT v FROM r WHERE v > 1)',
    'k NOT IN (SELECT v FROM r WHERE v > 9)',
    '(k, v) NOT IN (SELECT v, k FROM r WHERE id > 12)',
    'v > ANY (SELECT k FROM r WHERE id > 5)',
    'NOT EXISTS (SELECT FROM r b WHERE b.v > a.v AND b.k > 9)',
    'NOT EXISTS (SELECT FROM r b WHERE b.k = a.k AND a.v > 2)',
    'NOT EXISTS (SELECT FROM r b WHERE b.k = a.k AND b.v > a.v AND a.id > 5)',
    'NOT EXISTS (SELECT FROM r b WHERE b.k = a.k AND (b.v, b.id) > (a.v, a.id))',
    'EXISTS (SELECT FROM r b WHERE b.k = a.k AND b.v > a.v AND b.v < a.v + 2)',
    'EXISTS (SELECT FROM r b WHERE b.k = a.k AND b.v - a.v > 1)',
    'id = 10 OR EXISTS (SELECT FROM r b WHERE b.k = a.k AND b.v < a.v)',
    'ip IN (SELECT ip + 2 FROM r)',
    'a IN (SELECT a FROM r WHERE k = 3 OR k = 4)',
    'to_jsonb(n) IN (SELECT to_jsonb(k) FROM r)']) test;
SELECT on_both_engines('SELECT a.id, b.t FROM r a LEFT JOIN r b ON b.v = a.k WHERE b.v IS NULL');
SELECT on_both_engines('SELECT a.id, b.id FROM r b RIGHT JOIN r a ON b.k = a.k AND b.f > a.f WHERE b.f IS NULL AND a.id > 2');
SELECT on_both_engines('SELECT a.id, b.id FROM r a LEFT JOIN r b ON b.k = a.k + 2 WHERE b.v IS NULL');

-- Dates and timestamps are equal in the session's zone, also in a skipped hour and at the ends of their ranges.
CREATE TABLE d (id int, d date);
CREATE TABLE ts (id int, ts timestamp);
CREATE TABLE tz (id int, tz timestamptz);
INSERT INTO d VALUES (1, '2025-03-30'), (2, '2025-07-01'), (3, 'infinity'), (4, '-infinity'), (5, NULL);
INSERT INTO ts VALUES (1, '2025-03-30'), (2, '2025-03-30 02:30'), (3, '2025-03-30 03:30'), (4, '2025-10-26 02:30'), (5, 'infinity'), (6, '-infinity');
INSERT INTO tz VALUES (1, '2025-03-30'), (2, '2025-03-30 01:30Z'), (3, '2025-10-26 00:30Z'), (4, '2025-10-26 01:30Z'), (5, 'infinity'),
    (6, '-infinity'), (7, '2025-07-01 00:00Z');
CREATE VIEW matches AS SELECT query, on_both_engines(query) FROM unnest(ARRAY[
    'SELECT d.id, ts.id FROM d JOIN ts ON d = ts',
    'SELECT d.id, tz.id FROM d FULL JOIN tz ON tz = d',
    'SELECT ts.id, tz.id FROM ts JOIN tz ON ts = tz',
    'SELECT id FROM ts WHERE NOT EXISTS (SELECT FROM tz WHERE tz = ts)',
    'SELECT id, d NOT IN (SELECT tz FROM tz) FROM d']) query;
TABLE matches;
INSERT INTO d VALUES (6, '5000000-01-01'), (7, '4714-11-24 BC');
INSERT INTO ts VALUES (7, '294246-12-31 23:59'), (8, '4714-11-24 BC');
TABLE matches;
SET timezone = 'UTC';
TABLE matches;

-- Anonymous rows are keys too.
SELECT count(*) FROM (SELECT ROW(k, n) x FROM r OFFSET 0) a JOIN (SELECT ROW(v, n) x FROM r OFFSET 0) b USING (x);
SELECT count(*) FROM (SELECT ROW(k) x FROM r OFFSET 0) a JOIN (SELECT ROW(v::int8) x FROM r OFFSET 0) b USING (x);

-- With default settings. Each of these would visit 25 million pairs or more.
CREATE TABLE s AS SELECT g id, inet '10.0.0.0' + g ip, jsonb_build_object('k', g) j, g % 20 k FROM generate_series(1, 5000) g;
CREATE TABLE o AS SELECT g id, CASE WHEN g % 5 > 0 THEN 1 ELSE g % 900 END u, g % 3 k, timestamptz '2025-01-01' + g * interval '10 min' AS at
FROM generate_series(1, 20000) g;
CREATE INDEX ON o (u, at);
ANALYZE s, o;
SET statement_timeout = '20s';
SELECT count(*) FROM s a JOIN s b USING (ip);
SELECT count(*) FROM s a JOIN s b ON a.j -> 'k' = b.j -> 'k';
SELECT count(*) FROM s WHERE (id, k) NOT IN (SELECT u, k FROM o);
SELECT count(*) FROM o WHERE k IN (SELECT k FROM o WHERE u < 100);
SELECT count(*) FROM o a LEFT JOIN o b ON b.u = a.u + 1 - a.k WHERE b.u IS NULL;
SELECT count(*) FROM o a JOIN o b ON b.u = a.u AND b.at > a.at AND b.at < a.at + '15 min';
SELECT on_both_engines('SELECT count(*) FROM o a WHERE NOT EXISTS (SELECT FROM o b WHERE b.u = a.u AND b.at > a.at)');
SELECT count(*), sum(n) FROM (
    SELECT count(id) n FROM generate_series(date '2025-01-01', date '2034-12-31', '1 day') d LEFT JOIN o ON at::date = d GROUP BY d) days;
