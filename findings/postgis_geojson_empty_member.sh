#!/usr/bin/env bash
# PostGIS: ST_AsGeoJSON of a multipoint with an empty member is not JSON.
#
# Program:   PostGIS 3.3.2 on PostgreSQL 15.18, Debian 12.
# Behaviour: the geometry is valid. Nothing is written for the empty point, but the comma after it is.
# Matters:   a cast of the result to json fails. PostGIS is no oracle for this output.
# Seen:      valid: t, {"type":"MultiPoint","coordinates":[,[1,2]]}, as json: 22P02
set -euo pipefail
command -v apt-get >/dev/null || { echo "Debian 12 is needed" >&2; exit 1; }
folder=$(mktemp -d)
bin=$folder/debian/usr/lib/postgresql/15/bin
# PostgreSQL refuses to run as root.
as=()
trap '"${as[@]}" "$bin/pg_ctl" -D "$folder/data" -m immediate stop >/dev/null 2>&1 || true; rm -rf "$folder"' EXIT
if [ "$(id -u)" = 0 ]; then
  as=(setpriv --reuid=65534 --regid=65534 --clear-groups)
  chown 65534:65534 "$folder"
fi
cd "$folder"
packages=(postgresql-15=15.18-0+deb12u1 postgresql-client-15=15.18-0+deb12u1
  postgresql-15-postgis-3=3.3.2+dfsg-1+b1 postgresql-15-postgis-3-scripts=3.3.2+dfsg-1)
# The libraries that this system lacks are unpacked beside them.
mapfile -t missing < <(apt-get install -s --no-install-recommends "${packages[@]%=*}" | awk '$1 == "Inst" && $2 ~ /^lib/ { print $2 }')
apt-get download -qq "${packages[@]}" "${missing[@]}" >&2
for package in *.deb; do dpkg -x "$package" debian; done
# Debian's installer would make this link.
ln -s postgis-3.control debian/usr/share/postgresql/15/extension/postgis.control
export LD_LIBRARY_PATH=$folder/debian/usr/lib/$(uname -m)-linux-gnu
"${as[@]}" "$bin/initdb" -D data -U postgres -A trust --no-sync --locale=C >/dev/null
"${as[@]}" "$bin/pg_ctl" -D data -l log -o "-c listen_addresses='' -k $folder" -w start >/dev/null
sql() { "$bin/psql" -XqAt -v ON_ERROR_STOP=1 -h "$folder" -U postgres "$@"; }
# Prints the SQLSTATE of a statement.
state() { sql -v ON_ERROR_STOP=0 -o /dev/null -c "$1" -c '\echo :SQLSTATE' 2>/dev/null; }
sql -c "CREATE EXTENSION postgis"
g="'MULTIPOINT(EMPTY,1 2)'::geometry"
seen="valid: $(sql -F ', ' -c "SELECT ST_IsValid($g), ST_AsGeoJSON($g)"), as json: $(state "SELECT ST_AsGeoJSON($g)::json")"
echo "$seen"
[ "$seen" = 'valid: t, {"type":"MultiPoint","coordinates":[,[1,2]]}, as json: 22P02' ]
