#!/usr/bin/env bash
# PostGIS: ST_Transform shifts datums for which spatial_ref_sys states a shift of zero.
#
# Program:   PostGIS 3.3.2 with PROJ 9.1.1 on PostgreSQL 15.18, Debian 12.
# Behaviour: the rows of NAD83(CSRS) (4617), POSGAR 2007 (5340) and CR05 (5365) say +towgs84=0,0,0,0,0,0,0. By that text a point stays in
#            place on its way to WGS 84. By SRID it moves: PROJ's own database has a second, more accurate operation for each of them.
# Matters:   spatial_ref_sys does not tell what PostGIS computes. A program that follows proj4text gives other coordinates.
# Seen:      metres by SRID / by text: [4617: 1.01 / 0.00][5340: 0.65 / 0.00][5365: 0.07 / 0.00]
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
  sql <<'SQL'
SELECT 'metres by SRID / by text: ' || string_agg(format('[%s: %s / %s]', srid,
  round(ST_Distance(ST_Transform(ST_SetSRID(p, srid), 4326)::geography, p::geography)::numeric, 2),
  round(ST_Distance(ST_Transform(p, proj4text, 4326)::geography, p::geography)::numeric, 2)), '' ORDER BY srid)
FROM (VALUES (4617, ST_Point(-75, 45)), (5340, ST_Point(-60, -35)), (5365, ST_Point(-84, 10))) v (srid, p)
JOIN spatial_ref_sys USING (srid)
WHERE proj4text LIKE '%+towgs84=0,0,0,0,0,0,0 %';
SQL
)
echo "$seen"
[ "$seen" = 'metres by SRID / by text: [4617: 1.01 / 0.00][5340: 0.65 / 0.00][5365: 0.07 / 0.00]' ]
