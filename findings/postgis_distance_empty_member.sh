#!/usr/bin/env bash
# PostGIS: ST_Distance is NULL for a collection that begins with an empty member.
#
# Program:   PostGIS 3.3.2 on PostgreSQL 15.18, Debian 12.
# Behaviour: a valid collection holds an empty point and a point at distance 1 from a line. With the empty point first, the distance is NULL
#            and ST_DWithin with 2 is false. With the empty point last, both are right.
# Matters:   the order of the members changes the answer. PostGIS is no oracle for distances of such collections.
# Seen:      valid, distance, within: [empty first: t NULL f][empty last: t 1 t]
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
LD_LIBRARY_PATH=$folder/debian/usr/lib/$(uname -m)-linux-gnu
export LD_LIBRARY_PATH
"${as[@]}" "$bin/initdb" -D data -U postgres -A trust --no-sync --locale=C >/dev/null
"${as[@]}" "$bin/pg_ctl" -D data -l log -o "-c listen_addresses='' -k $folder" -w start >/dev/null
sql() { "$bin/psql" -XqAt -v ON_ERROR_STOP=1 -h "$folder" -U postgres "$@"; }
sql -c "CREATE EXTENSION postgis"
measure() {
  sql -F ' ' -P null=NULL -c "SELECT ST_IsValid(g), ST_Distance(g, line), ST_DWithin(g, line, 2)
    FROM (VALUES ('GEOMETRYCOLLECTION($1)'::geometry, 'LINESTRING(0 0,0 5)'::geometry)) v (g, line)"
}
seen="valid, distance, within: [empty first: $(measure 'POINT EMPTY,POINT(1 1)')][empty last: $(measure 'POINT(1 1),POINT EMPTY')]"
echo "$seen"
[ "$seen" = 'valid, distance, within: [empty first: t NULL f][empty last: t 1 t]' ]
