# shellcheck shell=bash
# Copies layers in and out with GDAL, directly and through its dumps.
set -euxo pipefail

database=PG:dbname=postgres
# A projection that the EPSG lacks, for which GDAL adds a row to spatial_ref_sys.
local_grid='+proj=tmerc +lat_0=48 +lon_0=16.3 +k=1 +x_0=5000 +y_0=0 +datum=WGS84 +units=m'

# GDAL goes on after most errors of the server, and only prints them.
gdal() {
  "$@" 2>errors
  cat errors >&2
  if grep -q ERROR errors; then return 1; fi
}
export_rows() { gdal ogr2ogr -f CSV -lco GEOMETRY=AS_WKT /vsistdout/ "$database" "$@" | sort; }

for layer in shops roads parks; do
  gdal ogr2ogr "$database" "$layer.geojson"
  gdal ogrinfo -so "$database" "$layer" | grep -E '^(Geometry|Feature Count|Extent|FID|[a-z]+: )'
  export_rows "$layer"
done

gdal ogr2ogr -append -unsetFid -where 'id < 10' -sql 'SELECT id + 1000 AS id, name FROM shops' -nln shops "$database" shops.geojson
gdal ogr2ogr -overwrite -nlt PROMOTE_TO_MULTI -dim XYZ --config PG_USE_COPY NO "$database" parks.geojson
gdal ogr2ogr -nln globe -lco GEOM_TYPE=geography -lco DESCRIPTION=Shops "$database" shops.geojson
gdal ogrinfo -q "$database" -sql 'UPDATE roads SET score = 0 WHERE id < 5'
export_rows shops -spat 16.3 48.2 16.4 48.3 -where 'score > 20'
export_rows globe -spat 16.3 48.2 16.4 48.3
export_rows parks
export_rows -sql 'SELECT id, score, ST_StartPoint(wkb_geometry) FROM roads'
gdal ogr2ogr all.gpkg "$database"
gdal ogrinfo -q all.gpkg | cut -d: -f2 | sort

gdal ogr2ogr -nln local -t_srs "$local_grid" "$database" shops.geojson
show 'SELECT id, ST_AsText(ST_Transform(wkb_geometry, 4326), 7) FROM local ORDER BY id' \
  "SELECT proj4text FROM spatial_ref_sys WHERE srid = Find_SRID('public', 'local', 'wkb_geometry')"

for copy in YES NO; do
  gdal ogr2ogr -f PGDump --config PG_USE_COPY "$copy" -nln "dumped_$copy" dump.sql roads.geojson
  psql -f dump.sql
  rm dump.sql
  show "SELECT * FROM dumped_$copy ORDER BY id"
done
