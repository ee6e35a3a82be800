#!/usr/bin/env bash
# PostGIS: ST_MinimumBoundingCircle returns a polygon whose ring is not closed.
#
# Program:   PostGIS 3.3.2 on PostgreSQL 15.18, Debian 12.
# Behaviour: the ring's last point differs from its first by a rounding error. The polygon is invalid, and PostGIS refuses to read its WKB.
# Matters:   PostGIS is no oracle for the last point of this ring, or for functions of the polygon.
# Seen:      closed: f, valid: f, read back: XX000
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
sql -c "CREATE EXTENSION postgis; CREATE TABLE t AS SELECT ST_MinimumBoundingCircle('LINESTRING(0 0,2 0)'::geometry) AS g"
facts=$(sql -F ', valid: ' -c "SELECT ST_IsClosed(ST_ExteriorRing(g)), ST_IsValid(g, 0) FROM t")
seen="closed: $facts, read back: $(state 'SELECT ST_GeomFromWKB(ST_AsBinary(g)) FROM t')"
echo "$seen"
[ "$seen" = 'closed: f, valid: f, read back: XX000' ]
