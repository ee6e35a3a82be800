CREATE TABLE @extschema@.spatial_ref_sys (
    srid integer PRIMARY KEY CHECK (srid > 0 AND srid <= 998999),
    auth_name varchar(256),
    auth_srid integer,
    srtext varchar(2048),
    proj4text varchar(2048)
);
INSERT INTO @extschema@.spatial_ref_sys
SELECT code, 'EPSG', code, @extschema@._postgis_srtext(code), @extschema@._postgis_proj4text(code)
FROM @extschema@._postgis_srids() AS codes (code);
GRANT SELECT ON @extschema@.spatial_ref_sys TO PUBLIC;

CREATE TRIGGER copy_system AFTER INSERT OR UPDATE OR DELETE ON @extschema@.spatial_ref_sys
FOR EACH ROW EXECUTE FUNCTION @extschema@._postgis_copy_system();
CREATE TRIGGER forget_systems AFTER TRUNCATE ON @extschema@.spatial_ref_sys
FOR EACH STATEMENT EXECUTE FUNCTION @extschema@._postgis_copy_system();
ALTER TABLE @extschema@.spatial_ref_sys ENABLE ALWAYS TRIGGER copy_system, ENABLE ALWAYS TRIGGER forget_systems;
