CREATE TABLE globe AS SELECT id, name, geom::geography(Point) AS geom FROM shops;
CREATE TABLE mercator AS SELECT id, jsonb_build_object('score', score) AS facts, ST_Transform(geom, 3857)::geometry(Point, 3857) AS geom FROM shops;
ALTER TABLE globe ADD PRIMARY KEY (id);
ALTER TABLE mercator ADD PRIMARY KEY (id);
CREATE VIEW good_parks AS SELECT * FROM parks WHERE score > 50;
CREATE FUNCTION best_shops(least_score float8 DEFAULT 90, OUT id integer, OUT geom geometry) RETURNS SETOF record
LANGUAGE sql STABLE AS 'SELECT id, geom FROM shops WHERE score >= least_score ORDER BY id';
