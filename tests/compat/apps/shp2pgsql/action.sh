# shellcheck shell=bash
# Loads shapefiles in each mode of shp2pgsql, and writes them back with pgsql2shp.
set -euxo pipefail

load() { shp2pgsql "$@" | psql; }

for layer in shops roads parks; do
  ogr2ogr -lco ENCODING=UTF-8 "$layer.shp" "$layer.geojson"
  load -s 4326 -I "$layer.shp" "$layer"
  show "SELECT * FROM $layer ORDER BY gid"
done

psql -c 'CREATE SCHEMA "Other"'
load -a -s 4326 shops.shp shops
load -d -D -s 4326 roads.shp roads
load -k -S -w -e -g outline parks.shp Other.Parks
load -G -I shops.shp globe
load -s 4326:3857 shops.shp mercator
load -p -t 3DM -s 4326 roads.shp measured
load -t 3DZ -s 4326 roads.shp raised
show 'SELECT count(*) FROM shops' 'SELECT * FROM roads ORDER BY gid' 'SELECT * FROM "Other"."Parks" ORDER BY gid' \
  'SELECT * FROM globe ORDER BY gid' 'SELECT ST_AsEWKT(geom, 3) FROM mercator ORDER BY gid' \
  'SELECT geom FROM raised ORDER BY gid' 'TABLE geometry_columns ORDER BY 2, 3' 'TABLE geography_columns'

pgsql2shp -f out_parks postgres parks
pgsql2shp -f out_globe -b postgres globe
pgsql2shp -f out_query postgres 'SELECT name, geom FROM roads WHERE score > 50 ORDER BY gid'
for file in out_parks out_globe out_query; do
  ogr2ogr -f CSV -lco GEOMETRY=AS_WKT /vsistdout/ "$file.shp" | sort
  gdalsrsinfo -o epsg "$file.prj"
done
