CREATE FUNCTION st_curvetoline(geom geometry, tol float8 DEFAULT 32, toltype integer DEFAULT 0, flags integer DEFAULT 0) RETURNS geometry LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis', 'postgis_noop';
CREATE FUNCTION st_hasarc(geometry) RETURNS boolean LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis';
CREATE FUNCTION st_removerepeatedpoints(geom geometry, tolerance float8 DEFAULT 0) RETURNS geometry LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis';
