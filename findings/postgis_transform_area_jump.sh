#!/usr/bin/env bash
# PostGIS: ST_Transform to the British National Grid drops the datum shift at a line in the sea, without a warning.
#
# Program:   PostGIS 3.3.2 with PROJ 9.1.1 on PostgreSQL 15.18, Debian 12. The OSTN15 grid is not installed.
# Behaviour: PROJ chooses an operation for each point. The shift between WGS 84 and OSGB36 ends at 1.92 E, although the area of EPSG:27700
#            reaches 2.01 E. Two points 1 m apart on either side land far apart. The eastern one lands where no shift would put it.
# Matters:   a shape across that line is distorted. One formula for each SRID cannot match PostGIS on both sides.
# Seen:      metres apart: 1, on the grid: 138, from the unshifted place: west 139, east 0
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
  postgresql-15-postgis-3=3.3.2+dfsg-1+b1 postgresql-15-postgis-3-scripts=3.3.2+dfsg-1 libproj25=9.1.1-1+b1 proj-data=9.1.1-1)
# The libraries that this system lacks are unpacked beside them.
mapfile -t missing < <(apt-get install -s --no-install-recommends "${packages[@]%=*}" | awk '$1 == "Inst" && $2 ~ /^lib/ && $2 != "libproj25" { print $2 }')
apt-get download -qq "${packages[@]}" "${missing[@]}" >&2
for package in *.deb; do dpkg -x "$package" debian; done
# Debian's installer would make this link.
ln -s postgis-3.control debian/usr/share/postgresql/15/extension/postgis.control
LD_LIBRARY_PATH=$folder/debian/usr/lib/$(uname -m)-linux-gnu
# PROJ must see only the pinned database and grids.
export LD_LIBRARY_PATH PROJ_DATA=$folder/debian/usr/share/proj XDG_DATA_HOME=$folder PROJ_NETWORK=OFF
"${as[@]}" "$bin/initdb" -D data -U postgres -A trust --no-sync --locale=C >/dev/null
"${as[@]}" "$bin/pg_ctl" -D data -l log -o "-c listen_addresses='' -k $folder" -w start >/dev/null
sql() { "$bin/psql" -XqAt -v ON_ERROR_STOP=1 -h "$folder" -U postgres "$@"; }
sql -c "CREATE EXTENSION postgis"
seen=$(
  sql 2>&1 <<'SQL'
SELECT format('metres apart: %s, on the grid: %s, from the unshifted place: west %s, east %s',
  round(ST_Distance(west::geography, east::geography)),
  round(ST_Distance(ST_Transform(west, 27700), ST_Transform(east, 27700))),
  round(ST_Distance(ST_Transform(west, 27700), ST_Transform(ST_SetSRID(west, 4277), 27700))),
  round(ST_Distance(ST_Transform(east, 27700), ST_Transform(ST_SetSRID(east, 4277), 27700))))
FROM ST_Point(1.919993, 52, 4326) west, ST_Point(1.920007, 52, 4326) east;
SQL
)
echo "$seen"
[ "$seen" = 'metres apart: 1, on the grid: 138, from the unshifted place: west 139, east 0' ]
