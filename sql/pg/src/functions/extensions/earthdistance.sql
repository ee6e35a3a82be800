CREATE FUNCTION earth() RETURNS double precision LANGUAGE c IMMUTABLE PARALLEL SAFE AS '$libdir/earthdistance', 'earth_radius';
CREATE DOMAIN earth AS cube
    CONSTRAINT not_point CHECK (cube_is_point(VALUE))
    CONSTRAINT not_3d CHECK (cube_dim(VALUE) <= 3)
    CONSTRAINT on_surface CHECK (abs(cube_distance(VALUE, '(0)'::cube) / earth() - 1::double precision) < 1e-6::double precision);
CREATE FUNCTION sec_to_gc(double precision) RETURNS double precision LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/earthdistance';
CREATE FUNCTION gc_to_sec(double precision) RETURNS double precision LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/earthdistance';
CREATE FUNCTION ll_to_earth(double precision, double precision) RETURNS earth LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/earthdistance';
CREATE FUNCTION latitude(earth) RETURNS double precision LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/earthdistance', 'earth_latitude';
CREATE FUNCTION longitude(earth) RETURNS double precision LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/earthdistance', 'earth_longitude';
CREATE FUNCTION earth_distance(earth, earth) RETURNS double precision LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/earthdistance';
CREATE FUNCTION earth_box(earth, double precision) RETURNS cube LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/earthdistance';
CREATE FUNCTION geo_distance(point, point) RETURNS double precision LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/earthdistance';
CREATE OPERATOR <@> (FUNCTION = geo_distance, LEFTARG = point, RIGHTARG = point);
