-- The extension earthdistance, as applications use it.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION earthdistance;
CREATE EXTENSION earthdistance CASCADE;
SELECT earth(), ll_to_earth(48.2, 16.4), latitude(ll_to_earth(48.2, 16.4)), longitude(ll_to_earth(-33.9, -70.7)), pg_typeof(ll_to_earth(0, 0));
SELECT d, sec_to_gc(d), gc_to_sec(d) FROM unnest('{-1,0,1000,1.2e7,1.3e7,3e7,NaN,Infinity}'::float8[]) d;
SELECT earth_distance(ll_to_earth(48.2, 16.4), ll_to_earth(51.5, -0.1)), earth_box(ll_to_earth(90, 0), 1000);
SELECT point(16.4, 48.2) <@> point(-0.1, 51.5), point(179, 0) <@> point(-179, 0), geo_distance('(0,90)', '(0,-90)');
SELECT ll_to_earth('NaN', 0);
SELECT ll_to_earth('Infinity', 0);
SELECT '(1,2,3)'::earth;
SELECT '(6378168),(6378169)'::earth;
SELECT '(6378168)'::earth, latitude('(0,0,6378168.5)');
CREATE TABLE homes (place earth);
INSERT INTO homes VALUES (ll_to_earth(1, 2));
INSERT INTO homes VALUES (cube(1));
COPY homes FROM STDIN;
(1)
\.
SELECT place, place = ll_to_earth(1, 2) FROM homes;
ALTER FUNCTION ll_to_earth SET search_path = public;
ALTER FUNCTION earth_box(earth, float8) SET search_path = public;
CREATE FUNCTION place_of(latitude float8, longitude float8) RETURNS public.earth LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE AS $$
    SELECT public.cube(public.cube(public.cube(public.earth() * cos(radians(latitude)) * cos(radians(longitude))),
        public.earth() * cos(radians(latitude)) * sin(radians(longitude))), public.earth() * sin(radians(latitude)))::public.earth $$;
CREATE TABLE positions (k int PRIMARY KEY, lat numeric(8, 6), lon numeric(9, 6));
CREATE INDEX ON positions USING gist (ll_to_earth(lat, lon));
INSERT INTO positions SELECT n, n % 181 - 90, n * 7 % 361 - 180 FROM generate_series(1, 1000) n;
CREATE INDEX ON positions USING gist (place_of(lat, lon)) WITH (fillfactor = 100);
UPDATE positions SET lat = 0, lon = 180 WHERE k = 1;
ANALYZE positions;
SELECT array_agg(k ORDER BY k) FROM positions WHERE earth_box(ll_to_earth(0, -179.9), 900000) @> ll_to_earth(lat, lon);
SELECT array_agg(k ORDER BY k) FROM positions WHERE earth_box(place_of(90, 0), 100000) @> place_of(lat, lon);
SELECT k FROM positions WHERE earth_box(ll_to_earth(51.5, 0), 2000000) @> ll_to_earth(lat, lon)
    ORDER BY earth_distance(ll_to_earth(51.5, 0), ll_to_earth(lat, lon)) LIMIT 3;
SELECT indexdef FROM pg_indexes WHERE tablename = 'positions' ORDER BY 1;
DROP EXTENSION cube;
DROP EXTENSION cube CASCADE;
SELECT extname FROM pg_extension;
CREATE SCHEMA first;
CREATE SCHEMA second;
CREATE EXTENSION cube SCHEMA first;
CREATE EXTENSION earthdistance SCHEMA second;
SELECT second.latitude(second.ll_to_earth(30, 0)::first.cube::second.earth);
