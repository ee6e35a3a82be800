#!/usr/bin/env bash
# PostGIS: whether a dump with a user's reference system can be restored depends on the name of the table that uses it.
#
# Program:   PostGIS 3.3.2 on PostgreSQL 15.18, Debian 12.
# Behaviour: pg_dump writes the user's rows of spatial_ref_sys among the other tables' rows, in the order of the names. The input of a
#            geography looks its SRID up. So the rows of "site" are refused at the restore, and those of "zone" are not.
# Matters:   psql goes on after the error and ends with status 0, so the table is silently empty.
# Seen:      restored rows: site 0, zone 1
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
sql <<'SQL'
INSERT INTO spatial_ref_sys (srid, proj4text) VALUES (990003, '+proj=longlat +a=3396190 +b=3376200');
CREATE TABLE site AS SELECT 'SRID=990003;POINT(1 1)'::geography AS place;
CREATE TABLE zone AS TABLE site;
CREATE DATABASE restored;
SQL
"$bin/pg_dump" -h "$folder" -U postgres postgres | "$bin/psql" -Xq -h "$folder" -U postgres restored >/dev/null
seen=$(sql restored -c "SELECT format('restored rows: site %s, zone %s', (SELECT count(*) FROM site), (SELECT count(*) FROM zone))")
echo "$seen"
[ "$seen" = 'restored rows: site 0, zone 1' ]
