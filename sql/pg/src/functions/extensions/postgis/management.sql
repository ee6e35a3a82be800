
CREATE FUNCTION postgis_scripts_released() RETURNS text LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis', 'postgis_lib_version';
CREATE FUNCTION postgis_liblwgeom_version() RETURNS text LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis', 'postgis_lib_version';
CREATE FUNCTION postgis_libprotobuf_version() RETURNS text LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis';
CREATE FUNCTION st_transform(geom geometry, to_proj text) RETURNS geometry LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis', 'st_transform_to_text';
CREATE FUNCTION st_transform(geom geometry, from_proj text, to_proj text) RETURNS geometry LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis', 'postgis_transform_geometry';
CREATE FUNCTION st_transform(geom geometry, from_proj text, to_srid integer) RETURNS geometry LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis', 'st_transform_from_text';
CREATE FUNCTION postgis_transform_geometry(geom geometry, text, text, integer) RETURNS geometry LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE AS '$libdir/postgis';

CREATE FUNCTION get_proj4_from_srid(integer) RETURNS text LANGUAGE sql STABLE STRICT
AS $$SELECT proj4text::text FROM @extschema@.spatial_ref_sys WHERE srid = $1$$;

CREATE FUNCTION _postgis_define_system(srid integer, epsg_code integer, proj4text text, has_srtext boolean) RETURNS void
LANGUAGE c AS '$libdir/postgis', 'postgis_define_system';

CREATE FUNCTION _postgis_copy_system() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    epsg_code integer;
BEGIN
    IF TG_OP = 'TRUNCATE' THEN
        PERFORM @extschema@._postgis_define_system(NULL::integer, NULL::integer, NULL::text, NULL::boolean);
        RETURN NULL;
    END IF;

    -- The row triggers run after the whole statement, which may have given the old SRID to another row.
    IF TG_OP <> 'INSERT' AND NOT EXISTS (SELECT FROM @extschema@.spatial_ref_sys WHERE srid = OLD.srid) THEN
        PERFORM @extschema@._postgis_define_system(OLD.srid, NULL::integer, NULL::text, NULL::boolean);
    END IF;
    IF TG_OP <> 'DELETE' THEN
        IF upper(NEW.auth_name::text) = 'EPSG' AND @extschema@._postgis_srtext(NEW.auth_srid) IS NOT NULL THEN
            epsg_code := NEW.auth_srid;
        END IF;
        PERFORM @extschema@._postgis_define_system(NEW.srid, epsg_code, coalesce(NEW.proj4text::text, ''), NEW.srtext::text <> '');
    END IF;
    RETURN NULL;
END $$;

CREATE FUNCTION _postgis_checked_value(relation oid, column_name text, pattern text) RETURNS text LANGUAGE sql STABLE STRICT AS $$
    SELECT min(substring(pg_get_constraintdef(k.oid) FROM pattern))
    FROM pg_catalog.pg_constraint k JOIN pg_catalog.pg_attribute a ON a.attrelid = k.conrelid AND a.attnum = k.conkey[1]
    WHERE k.conrelid = relation AND k.contype = 'c' AND k.conkey[2] IS NULL AND a.attname = column_name
      -- A check with a negation, or with an alternative other than NULL, does not fix the value.
      AND regexp_replace(pg_get_constraintdef(k.oid), ' OR [(][^()]* IS NULL[)]|[(][^()]* IS NULL[)] OR ', '', 'g') !~ '[(]NOT | OR '
$$;

CREATE FUNCTION _postgis_relation_oid(schema_name text, table_name text) RETURNS oid LANGUAGE sql STABLE STRICT AS $$
    SELECT c.oid FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname = schema_name::name AND c.relname = table_name::name
$$;

CREATE FUNCTION postgis_constraint_dims(geomschema text, geomtable text, geomcolumn text) RETURNS integer LANGUAGE sql STABLE STRICT AS $$
    SELECT @extschema@._postgis_checked_value(@extschema@._postgis_relation_oid($1, $2), $3, 'ndims[(].*[)] = ([2-4])')::integer
$$;

CREATE FUNCTION postgis_constraint_srid(geomschema text, geomtable text, geomcolumn text) RETURNS integer LANGUAGE sql STABLE STRICT AS $$
    SELECT @extschema@._postgis_checked_value(@extschema@._postgis_relation_oid($1, $2), $3, 'srid[(].*[)] = ([0-9]+)')::integer
$$;

CREATE FUNCTION postgis_constraint_type(geomschema text, geomtable text, geomcolumn text) RETURNS varchar LANGUAGE sql STABLE STRICT AS $$
    SELECT @extschema@._postgis_checked_value(@extschema@._postgis_relation_oid($1, $2), $3, 'geometrytype[(].*[)] = ''([A-Z]+)')::varchar
$$;

CREATE VIEW geometry_columns AS
SELECT current_database()::varchar(256) AS f_table_catalog, n.nspname AS f_table_schema, c.relname AS f_table_name, a.attname AS f_geometry_column,
       coalesce(postgis_typmod_dims(a.atttypmod),
                CASE WHEN c.relchecks > 0 THEN postgis_constraint_dims(n.nspname::text, c.relname::text, a.attname::text) END, 2) AS coord_dimension,
       coalesce(nullif(postgis_typmod_srid(a.atttypmod), 0),
                CASE WHEN c.relchecks > 0 THEN postgis_constraint_srid(n.nspname::text, c.relname::text, a.attname::text) END, 0) AS srid,
       regexp_replace(coalesce(nullif(upper(postgis_typmod_type(a.atttypmod)), 'GEOMETRY'),
                               CASE WHEN c.relchecks > 0 THEN postgis_constraint_type(n.nspname::text, c.relname::text, a.attname::text) END, 'GEOMETRY'),
                      'ZM?$', '')::varchar(30) AS type
FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid JOIN pg_catalog.pg_class c ON c.oid = a.attrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE t.typname = 'geometry' AND NOT a.attisdropped AND c.relkind IN ('r', 'v', 'm', 'p') AND NOT pg_is_other_temp_schema(n.oid) AND has_table_privilege(c.oid, 'SELECT');

CREATE FUNCTION _postgis_ignore_change() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RETURN NULL; END$$;
CREATE TRIGGER ignore_change INSTEAD OF INSERT OR UPDATE OR DELETE ON geometry_columns FOR EACH ROW EXECUTE FUNCTION _postgis_ignore_change();

CREATE VIEW geography_columns AS
SELECT current_database() AS f_table_catalog, n.nspname AS f_table_schema, c.relname AS f_table_name, a.attname AS f_geography_column,
       postgis_typmod_dims(a.atttypmod) AS coord_dimension, postgis_typmod_srid(a.atttypmod) AS srid,
       postgis_typmod_type(a.atttypmod) AS type
FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid JOIN pg_catalog.pg_class c ON c.oid = a.attrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE t.typname = 'geography' AND NOT a.attisdropped AND c.relkind IN ('r', 'v', 'm', 'p') AND NOT pg_is_other_temp_schema(n.oid) AND has_table_privilege(c.oid, 'SELECT');

CREATE FUNCTION postgis_type_name(geomname varchar, coord_dimension integer, use_new_name boolean DEFAULT true) RETURNS varchar
LANGUAGE sql IMMUTABLE STRICT AS $$
    SELECT (CASE WHEN use_new_name THEN kind || suffix ELSE upper(kind) || old_suffix END)::varchar
    FROM unnest(ARRAY['Geometry', 'Point', 'LineString', 'Polygon', 'MultiPoint', 'MultiLineString', 'MultiPolygon',
                      'GeometryCollection', 'CircularString', 'CompoundCurve', 'CurvePolygon', 'MultiCurve', 'MultiSurface',
                      'PolyhedralSurface', 'Triangle', 'Tin']) AS kinds (kind),
         (VALUES (2, '', ''), (3, 'Z', ''), (3, 'M', 'M'), (4, 'ZM', '')) AS axes (dimensions, suffix, old_suffix)
    WHERE dimensions = coord_dimension AND upper(geomname) IN (upper(kind) || suffix, upper(kind) || old_suffix)
$$;

CREATE FUNCTION _postgis_schema_of(schema_name text, table_name text) RETURNS text LANGUAGE sql STABLE STRICT AS $$
    SELECT coalesce(nullif(schema_name, ''),
                    (SELECT n.nspname::text FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
                     WHERE c.oid = to_regclass(quote_ident(table_name))),
                    current_schema()::text)
$$;

CREATE FUNCTION _postgis_known_srid(wanted integer) RETURNS integer LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    IF wanted < 0 THEN
        RAISE NOTICE 'SRID value % converted to the officially unknown SRID value 0', wanted;
    ELSIF wanted > 0 AND NOT EXISTS (SELECT FROM @extschema@.spatial_ref_sys WHERE srid = wanted) THEN
        RAISE 'the SRID % is not in spatial_ref_sys', wanted;
    END IF;
    RETURN greatest(wanted, 0);
END $$;

CREATE FUNCTION _postgis_geometry_column(schema_name text, table_name text, column_name text) RETURNS geometry_columns
LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    listed @extschema@.geometry_columns;
BEGIN
    SELECT * INTO listed FROM @extschema@.geometry_columns
    WHERE f_table_name = table_name::name AND f_geometry_column = column_name::name AND schema_name IN (f_table_schema, '')
    ORDER BY f_table_schema = @extschema@._postgis_schema_of(schema_name, table_name) DESC, f_table_schema;
    IF NOT FOUND THEN
        RAISE 'geometry_columns has no column "%" of a table "%"', column_name, table_name;
    END IF;
    RETURN listed;
END $$;

CREATE FUNCTION _postgis_enforce(relation text, column_name text, property text, required text) RETURNS void
LANGUAGE plpgsql STRICT AS $$
DECLARE
    reader text := CASE property WHEN 'srid' THEN 'st_srid' WHEN 'dims' THEN 'st_ndims' ELSE 'geometrytype' END;
BEGIN
    EXECUTE format('ALTER TABLE %s ADD CONSTRAINT %I CHECK (%s.%s(%I) = %s)',
                   relation, format('enforce_%s_%s', property, column_name), '@extschema@', reader, column_name, required);
END $$;

CREATE FUNCTION find_srid(varchar, varchar, varchar) RETURNS integer LANGUAGE sql STABLE STRICT
AS $$SELECT (@extschema@._postgis_geometry_column($1, $2, $3)).srid$$;

CREATE FUNCTION addgeometrycolumn(
    catalog_name varchar, schema_name varchar, table_name varchar, column_name varchar, new_srid_in integer, new_type varchar,
    new_dim integer, use_typmod boolean DEFAULT true
) RETURNS text LANGUAGE plpgsql STRICT AS $$
DECLARE
    modifier text := @extschema@.postgis_type_name(new_type, new_dim);
    srid integer := @extschema@._postgis_known_srid(new_srid_in);
    home text := @extschema@._postgis_schema_of(schema_name, table_name);
    relation text := format('%I.%I', home, table_name);
BEGIN
    IF modifier IS NULL THEN
        RAISE 'there is no geometry type % with % dimensions', new_type, new_dim;
    ELSIF @extschema@._postgis_relation_oid(home, table_name) IS NULL THEN
        RAISE 'there is no table %', relation;
    END IF;

    IF use_typmod THEN
        EXECUTE format('ALTER TABLE %s ADD COLUMN %I %s.geometry(%s, %s)', relation, column_name, '@extschema@', modifier, srid);
    ELSE
        EXECUTE format('ALTER TABLE %s ADD COLUMN %I %s.geometry', relation, column_name, '@extschema@');
        PERFORM @extschema@._postgis_enforce(relation, column_name, 'srid', srid::text);
        PERFORM @extschema@._postgis_enforce(relation, column_name, 'dims', new_dim::text);
        IF upper(new_type) <> 'GEOMETRY' THEN
            PERFORM @extschema@._postgis_enforce(relation, column_name, 'geotype',
                format('%L OR %I IS NULL', @extschema@.postgis_type_name(new_type, new_dim, false), column_name));
        END IF;
    END IF;
    RETURN format('%s.%s.%s SRID:%s TYPE:%s DIMS:%s ', home, table_name, column_name, srid, new_type, new_dim);
END $$;

CREATE FUNCTION addgeometrycolumn(
    schema_name varchar, table_name varchar, column_name varchar, new_srid integer, new_type varchar, new_dim integer,
    use_typmod boolean DEFAULT true
) RETURNS text LANGUAGE sql STRICT AS $$SELECT @extschema@.addgeometrycolumn('', $1, $2, $3, $4, $5, $6, $7)$$;

CREATE FUNCTION addgeometrycolumn(
    table_name varchar, column_name varchar, new_srid integer, new_type varchar, new_dim integer, use_typmod boolean DEFAULT true
) RETURNS text LANGUAGE sql STRICT AS $$SELECT @extschema@.addgeometrycolumn('', '', $1, $2, $3, $4, $5, $6)$$;

CREATE FUNCTION dropgeometrycolumn(catalog_name varchar, schema_name varchar, table_name varchar, column_name varchar) RETURNS text
LANGUAGE plpgsql STRICT AS $$
DECLARE
    home text := @extschema@._postgis_schema_of(schema_name, table_name);
BEGIN
    PERFORM @extschema@._postgis_geometry_column(home, table_name, column_name);
    EXECUTE format('ALTER TABLE %I.%I DROP COLUMN %I', home, table_name, column_name);
    RETURN format('%s.%s.%s effectively removed.', home, table_name, column_name);
END $$;

CREATE FUNCTION dropgeometrycolumn(schema_name varchar, table_name varchar, column_name varchar) RETURNS text
LANGUAGE sql STRICT AS $$SELECT @extschema@.dropgeometrycolumn('', $1, $2, $3)$$;

CREATE FUNCTION dropgeometrycolumn(table_name varchar, column_name varchar) RETURNS text
LANGUAGE sql STRICT AS $$SELECT @extschema@.dropgeometrycolumn('', '', $1, $2)$$;

CREATE FUNCTION dropgeometrytable(catalog_name varchar, schema_name varchar, table_name varchar) RETURNS text
LANGUAGE plpgsql STRICT AS $$
DECLARE
    home text := coalesce(nullif(schema_name, ''), current_schema());
BEGIN
    EXECUTE format('DROP TABLE IF EXISTS %I.%I', home, table_name);
    RETURN format('%s.%s dropped.', home, table_name);
END $$;

CREATE FUNCTION dropgeometrytable(schema_name varchar, table_name varchar) RETURNS text
LANGUAGE sql STRICT AS $$SELECT @extschema@.dropgeometrytable('', $1, $2)$$;

CREATE FUNCTION dropgeometrytable(table_name varchar) RETURNS text
LANGUAGE sql STRICT AS $$SELECT @extschema@.dropgeometrytable('', '', $1)$$;

CREATE FUNCTION updategeometrysrid(catalogn_name varchar, schema_name varchar, table_name varchar, column_name varchar, new_srid_in integer)
RETURNS text LANGUAGE plpgsql STRICT AS $$
DECLARE
    home text := @extschema@._postgis_schema_of(schema_name, table_name);
    relation text := format('%I.%I', home, table_name);
    listed @extschema@.geometry_columns := @extschema@._postgis_geometry_column(home, table_name, column_name);
    srid integer := @extschema@._postgis_known_srid(new_srid_in);
    new_value text := format('%s.st_setsrid(%I, %s)', '@extschema@', column_name, srid);
BEGIN
    IF @extschema@.postgis_constraint_srid(home, table_name, column_name) IS NULL THEN
        EXECUTE format('ALTER TABLE %s ALTER COLUMN %I TYPE %s.geometry(%s, %s) USING %s', relation, column_name, '@extschema@',
                       @extschema@.postgis_type_name(listed.type, listed.coord_dimension), srid, new_value);
    ELSE
        EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I', relation, 'enforce_srid_' || column_name);
        EXECUTE format('UPDATE %s SET %I = %s', relation, column_name, new_value);
        PERFORM @extschema@._postgis_enforce(relation, column_name, 'srid', srid::text);
    END IF;
    RETURN format('%s.%s.%s SRID changed to %s', home, table_name, column_name, srid);
END $$;

CREATE FUNCTION updategeometrysrid(varchar, varchar, varchar, integer) RETURNS text
LANGUAGE sql STRICT AS $$SELECT @extschema@.updategeometrysrid('', $1, $2, $3, $4)$$;

CREATE FUNCTION updategeometrysrid(varchar, varchar, integer) RETURNS text
LANGUAGE sql STRICT AS $$SELECT @extschema@.updategeometrysrid('', '', $1, $2, $3)$$;

CREATE FUNCTION _postgis_restrict_column(relation text, column_name text, use_typmod boolean) RETURNS void
LANGUAGE plpgsql STRICT AS $$
DECLARE
    sample @extschema@.geometry;
    property text;
    required text;
BEGIN
    EXECUTE format('SELECT %I FROM %s WHERE %1$I IS NOT NULL LIMIT 1', column_name, relation) INTO sample;
    IF sample IS NULL THEN
        RAISE WARNING 'the column "%" of % has no value that tells its type', column_name, relation;
    ELSIF use_typmod THEN
        BEGIN
            EXECUTE format('ALTER TABLE %s ALTER COLUMN %I TYPE %s.geometry(%s, %s)', relation, column_name, '@extschema@',
                           @extschema@.postgis_type_name(@extschema@.geometrytype(sample), @extschema@.st_ndims(sample)),
                           @extschema@.st_srid(sample));
        EXCEPTION WHEN invalid_parameter_value OR feature_not_supported THEN
            RAISE WARNING 'the column "%" of % keeps its type: %', column_name, relation, SQLERRM;
        END;
    ELSE
        FOR property, required IN VALUES ('srid', nullif(@extschema@.st_srid(sample), 0)::text),
            ('dims', @extschema@.st_ndims(sample)::text), ('geotype', quote_literal(@extschema@.geometrytype(sample)))
        LOOP
            BEGIN
                PERFORM @extschema@._postgis_enforce(relation, column_name, property, required);
            EXCEPTION WHEN check_violation THEN
                RAISE WARNING 'the values in the column "%" of % differ in their %', column_name, relation, property;
            WHEN duplicate_object THEN
                NULL;
            END;
        END LOOP;
    END IF;
END $$;

CREATE FUNCTION populate_geometry_columns(tbl_oid oid, use_typmod boolean DEFAULT true) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
    unrestricted text[] := ARRAY(
        SELECT f_geometry_column::text FROM @extschema@.geometry_columns, pg_catalog.pg_class c, pg_catalog.pg_namespace n
        WHERE c.oid = tbl_oid AND c.relkind IN ('r', 'p') AND n.oid = c.relnamespace
          AND (f_table_schema, f_table_name) = (n.nspname, c.relname) AND type = 'GEOMETRY' AND srid = 0);
    column_name text;
BEGIN
    FOREACH column_name IN ARRAY unrestricted LOOP
        PERFORM @extschema@._postgis_restrict_column(tbl_oid::regclass::text, column_name, use_typmod);
    END LOOP;
    -- The result counts rows that were added to geometry_columns. A view gets none.
    RETURN 0;
END $$;

CREATE FUNCTION populate_geometry_columns(use_typmod boolean DEFAULT true) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    relations oid[] := ARRAY(
        SELECT DISTINCT @extschema@._postgis_relation_oid(f_table_schema::text, f_table_name::text)
        FROM @extschema@.geometry_columns);
    relation oid;
BEGIN
    FOREACH relation IN ARRAY relations LOOP
        PERFORM @extschema@.populate_geometry_columns(relation, use_typmod);
    END LOOP;
    RETURN format('probed:%s inserted:0', cardinality(relations));
END $$;

CREATE FUNCTION _postgis_extent(relation text, column_name text) RETURNS box2d LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    extent @extschema@.box2d;
BEGIN
    EXECUTE format('SELECT %s.st_extent(%I::%1$s.geometry) FROM %3$s', '@extschema@', column_name, relation) INTO extent;
    RETURN extent;
END $$;

CREATE FUNCTION st_findextent(text, text, text) RETURNS box2d LANGUAGE sql STABLE STRICT
AS $$SELECT @extschema@._postgis_extent(format('%I.%I', $1, $2), $3)$$;

CREATE FUNCTION st_findextent(text, text) RETURNS box2d LANGUAGE sql STABLE STRICT
AS $$SELECT @extschema@._postgis_extent(quote_ident($1), $2)$$;

CREATE FUNCTION st_estimatedextent(text, text, text, boolean) RETURNS box2d LANGUAGE sql STABLE STRICT
AS $$SELECT @extschema@._postgis_extent(format('%s %I.%I', CASE WHEN $4 THEN 'ONLY' END, $1, $2), $3)$$;

CREATE FUNCTION st_estimatedextent(text, text, text) RETURNS box2d LANGUAGE sql STABLE STRICT
AS $$SELECT @extschema@.st_findextent($1, $2, $3)$$;

CREATE FUNCTION st_estimatedextent(text, text) RETURNS box2d LANGUAGE sql STABLE STRICT
AS $$SELECT @extschema@.st_findextent($1, $2)$$;
