CREATE FUNCTION st_clusterwithin(geometry[], float8) RETURNS geometry[] LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis';
CREATE FUNCTION st_clusterintersecting(geometry[]) RETURNS geometry[] LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis', 'st_clusterwithin';
CREATE AGGREGATE st_clusterintersecting(geometry) (SFUNC = array_append, STYPE = geometry[], FINALFUNC = st_clusterintersecting);
CREATE FUNCTION pgis_geometry_accum_transfn(internal, geometry, float8) RETURNS internal LANGUAGE c IMMUTABLE PARALLEL SAFE AS '$libdir/postgis';
CREATE FUNCTION pgis_geometry_clusterwithin_finalfn(internal) RETURNS geometry[] LANGUAGE c IMMUTABLE PARALLEL SAFE AS '$libdir/postgis';
CREATE AGGREGATE st_clusterwithin(geometry, float8) (SFUNC = pgis_geometry_accum_transfn, STYPE = internal, FINALFUNC = pgis_geometry_clusterwithin_finalfn);
CREATE FUNCTION st_clusterdbscan(geometry, eps float8, minpoints integer) RETURNS integer LANGUAGE c WINDOW IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis';
CREATE FUNCTION st_clusterkmeans(geom geometry, k integer) RETURNS integer LANGUAGE c WINDOW IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis';
