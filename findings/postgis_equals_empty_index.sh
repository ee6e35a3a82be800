#!/usr/bin/env bash
# PostGIS: with a GiST index, ST_Equals misses an empty geometry that a scan finds.
#
# Program:   PostGIS 3.3.2 on PostgreSQL 15.18, Debian 12.
# Behaviour: ST_Equals is true for two empty points. The planner adds the index condition ~= to it, and the index returns no row for that.
# Matters:   an index changes the answer. Only PostGIS without an index is an oracle for such a query.
# Seen:      rows by scan: 1, by index: 0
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
sql -c "CREATE EXTENSION postgis; CREATE TABLE t (g geometry); INSERT INTO t VALUES ('POINT EMPTY'), ('POINT(1 2)')"
query="SELECT count(*) FROM t WHERE ST_Equals(g, 'POINT EMPTY')"
scan=$(sql -c "$query")
sql -c "CREATE INDEX ON t USING gist (g)"
seen="rows by scan: $scan, by index: $(sql -c "SET enable_seqscan = off; $query")"
echo "$seen"
[ "$seen" = 'rows by scan: 1, by index: 0' ]
