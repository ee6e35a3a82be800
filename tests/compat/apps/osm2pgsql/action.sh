# shellcheck shell=bash
# Imports a town with both outputs of osm2pgsql, and applies an update.
set -euxo pipefail

import() { osm2pgsql --database postgres --number-processes 2 --cache 50 "$@"; }

show_classic() {
  for table in point line polygon roads; do
    show "SELECT * FROM planet_osm_$table ORDER BY osm_id, way::text"
  done
}

import --hstore town.osm
show_classic
import --slim --hstore town.osm
show_classic
import --slim --hstore --append --expire-tiles 16 --expire-output expired changes.osc
show_classic
sort expired
show 'TABLE planet_osm_nodes ORDER BY id' 'TABLE planet_osm_ways ORDER BY id' 'TABLE planet_osm_rels ORDER BY id'

import --slim --output flex --style style.lua --prefix flex town.osm
import --slim --output flex --style style.lua --prefix flex --append changes.osc
show 'TABLE amenities ORDER BY node_id' 'TABLE streets ORDER BY way_id' 'TABLE areas ORDER BY area_id'

import --slim --drop --latlong --multi-geometry town.osm
show_classic
show 'TABLE geometry_columns ORDER BY 3'
