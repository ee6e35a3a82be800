-- The data of statistics objects: the planner's estimates from it, and the system tables that show it.
\set VERBOSITY terse
\pset format unaligned
CREATE FUNCTION estimate(query text) RETURNS int LANGUAGE plpgsql AS $$
DECLARE plan json;
BEGIN
    EXECUTE 'EXPLAIN (FORMAT JSON) ' || query INTO plan;
    RETURN plan -> 0 -> 'Plan' ->> 'Plan Rows';
END $$;
CREATE TYPE size AS ENUM ('small', 'large');
CREATE FUNCTION tens(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN n / 10; END';
CREATE TABLE address (gone int, zip int, city varchar(9), size size, floor int);
ALTER TABLE address DROP gone;
INSERT INTO address SELECT n % 20, 'c' || n % 10, CASE n % 2 WHEN 0 THEN 'small'::size END, n % 7 FROM generate_series(1, 420) n;
CREATE STATISTICS by_zip (ndistinct, dependencies) ON zip, city, floor FROM address;
CREATE STATISTICS by_size (mcv) ON size, tens(zip) FROM address;
CREATE STATISTICS by_name ON upper(city) FROM address;
SELECT count(*) FROM pg_stats_ext;
ANALYZE address;
SELECT statistics_name, attnames, exprs, kinds, inherited, n_distinct, dependencies FROM pg_stats_ext ORDER BY 1;
SELECT most_common_vals, most_common_val_nulls, most_common_freqs, most_common_base_freqs FROM pg_stats_ext WHERE statistics_name = 'by_size';
SELECT item.* FROM pg_statistic_ext_data, pg_mcv_list_items(stxdmcv) item ORDER BY index;
SELECT statistics_name, expr, null_frac, avg_width, n_distinct, most_common_vals, to_json(most_common_vals) FROM pg_stats_ext_exprs ORDER BY 1;
SELECT (unnest(stxdexpr)).stadistinct, (unnest(stxdexpr)).stavalues1 FROM pg_statistic_ext_data ORDER BY 1;
SELECT to_json(d) -> 'stxdinherit', (SELECT row_to_json(pg_am.*) -> 'amname' FROM pg_am WHERE oid = 403) FROM pg_statistic_ext_data d;
SELECT to_json(s) -> 'n_distinct', n_distinct::text FROM pg_stats_ext s WHERE statistics_name = 'by_zip';
SELECT condition, estimate('SELECT * FROM address WHERE ' || condition) FROM unnest(ARRAY[
    'zip = 1 AND city = ''c1''', 'zip IN (1, 2) AND city IN (''c1'', ''c2'') AND floor = 3', 'zip BETWEEN 3 AND 7',
    'size = ''small'' AND tens(zip) = 1', 'size IS NULL OR tens(zip) < 1', 'upper(city) <> ''C1''', 'zip = 99'
]) condition;
SELECT keys, estimate('SELECT FROM address GROUP BY ' || keys) FROM unnest(ARRAY['zip, city', 'city, floor', 'tens(zip)', 'zip, zip + 1']) keys;
SELECT estimate('SELECT DISTINCT zip, city FROM address');

-- The statistics of columns and of an index's expressions.
CREATE INDEX address_half ON address ((floor / 2), zip);
ALTER INDEX address_half ALTER 1 SET STATISTICS 50;
SELECT attnum, attstattarget FROM pg_attribute WHERE attrelid = 'address_half'::regclass ORDER BY 1;
ALTER TABLE address ALTER city SET STATISTICS 0;
CREATE TEMP TABLE notes AS SELECT n, 'note ' || n AS note, date '2024-01-01' + n AS day FROM generate_series(1, 3) n;
ANALYZE notes, address;
SELECT attname, null_frac, n_distinct, most_common_vals FROM pg_stats WHERE tablename = 'address_half';
SELECT attname, pg_typeof(histogram_bounds), histogram_bounds, to_jsonb(histogram_bounds), correlation FROM pg_stats
WHERE schemaname = pg_my_temp_schema()::regnamespace::text ORDER BY 1;
SELECT array_length(histogram_bounds, 1), array_to_string(s.histogram_bounds, '/'), histogram_bounds::text::int[], row_to_json(s) -> 'histogram_bounds'
FROM pg_stats s WHERE tablename = 'notes' AND attname = 'n';
SELECT staattnum, stakind1, staop1::regoperator, stavalues1, stakind2, stanumbers2 FROM pg_statistic WHERE starelid = 'notes'::regclass ORDER BY 1;
BEGIN;
DECLARE bounds SCROLL CURSOR FOR SELECT DISTINCT attname, histogram_bounds::text, histogram_bounds IS NULL FROM pg_stats WHERE tablename = 'notes' ORDER BY 1;
FETCH LAST FROM bounds;
DECLARE lists SCROLL CURSOR FOR SELECT histogram_bounds FROM pg_stats WHERE tablename = 'notes' ORDER BY attname;
FETCH LAST FROM lists;
DECLARE counts SCROLL CURSOR WITH HOLD FOR SELECT n_distinct, dependencies FROM pg_stats_ext WHERE statistics_name = 'by_zip';
COMMIT;
FETCH LAST FROM counts;
COPY (SELECT histogram_bounds FROM pg_stats WHERE tablename = 'notes' ORDER BY attname) TO STDOUT;
DO $$ DECLARE found record; BEGIN FOR found IN SELECT * FROM pg_stats WHERE tablename = 'notes' AND attname = 'n' LOOP RAISE NOTICE '%', found.histogram_bounds; END LOOP; END $$;
ALTER TABLE address ALTER city SET STATISTICS -1;
ANALYZE address (zip, size);

-- Only the table's owner sees the data, and not under row security.
CREATE ROLE surveyor;
GRANT SELECT ON address TO surveyor;
SET ROLE surveyor;
SELECT (SELECT count(*) FROM pg_stats_ext), (SELECT count(*) FROM pg_stats_ext_exprs);
SELECT FROM pg_statistic_ext_data;
SELECT FROM pg_statistic;
RESET ROLE;
ALTER TABLE address OWNER TO surveyor;
SET ROLE surveyor;
SELECT count(*) FROM pg_stats_ext;
ALTER TABLE address ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
SELECT count(*) FROM pg_stats_ext;
RESET ROLE;

-- A new name keeps the data. A new type discards it, with the target.
ALTER STATISTICS by_zip SET STATISTICS 500;
ALTER STATISTICS by_name SET STATISTICS 500;
ALTER TABLE address RENAME zip TO code;
SELECT estimate('SELECT * FROM address WHERE code = 1 AND city = ''c1''');
ALTER TABLE address ALTER floor TYPE bigint;
SELECT stxname, stxstattarget, stxoid IS NOT NULL FROM pg_statistic_ext LEFT JOIN pg_statistic_ext_data ON stxoid = oid ORDER BY 1;
CREATE STATISTICS failing ON (1 / floor) FROM address;
ANALYZE address;

-- A partitioned table has statistics about the rows of all its partitions.
CREATE TABLE visit (day int, week int) PARTITION BY RANGE (day);
CREATE TABLE visit_early PARTITION OF visit FOR VALUES FROM (0) TO (14);
CREATE TABLE visit_late (week int, day int);
ALTER TABLE visit ATTACH PARTITION visit_late DEFAULT;
INSERT INTO visit SELECT n % 28, n % 28 / 7 FROM generate_series(1, 560) n;
CREATE STATISTICS by_day (ndistinct) ON day, week FROM visit;
ANALYZE visit;
SELECT inherited, n_distinct, estimate('SELECT FROM visit GROUP BY day, week') FROM pg_stats_ext WHERE tablename = 'visit';
SELECT inherited, n_distinct, most_common_vals, (SELECT reltuples FROM pg_class WHERE relname = 'visit') FROM pg_stats WHERE tablename = 'visit' AND attname = 'week';
DROP TABLE address, visit;
SELECT count(*) FROM pg_statistic_ext_data;
DROP ROLE surveyor;
DROP FUNCTION estimate, tens;
DROP TYPE size;
