#!/usr/bin/env bash
# PostgreSQL: the whole row of an aliased join fails within an aggregate, if an outer join can make it NULL.
#
# Program:   PostgreSQL 18.6, conda-forge.
# Behaviour: for `t LEFT JOIN (a JOIN b USING (x)) j`, `SELECT j` works. `SELECT count(j)` gives the internal error "unsupported join alias
#            expression".
# Matters:   a differential test must not count that error against the other server.
# Seen:      j: 00000, count(j): XX000
set -euo pipefail
command -v micromamba >/dev/null || { echo "micromamba is needed" >&2; exit 1; }
folder=$(mktemp -d)
bin=$folder/program/bin
# PostgreSQL refuses to run as root.
as=()
trap '"${as[@]}" "$bin/pg_ctl" -D "$folder/data" -m immediate stop >/dev/null 2>&1 || true; rm -rf "$folder"' EXIT
micromamba create -y -q -p "$folder/program" --override-channels -c conda-forge postgresql=18.6 >&2
if [ "$(id -u)" = 0 ]; then
  as=(setpriv --reuid=65534 --regid=65534 --clear-groups)
  chown 65534:65534 "$folder"
fi
cd "$folder"
"${as[@]}" "$bin/initdb" -D data -U postgres -A trust --no-sync --locale=C >/dev/null
"${as[@]}" "$bin/pg_ctl" -D data -l log -o "-c listen_addresses='' -k $folder" -w start >/dev/null
sql() { "$bin/psql" -XqAt -v ON_ERROR_STOP=1 -h "$folder" -U postgres "$@"; }
# Prints the SQLSTATE of a select list over the join.
state() { sql -v ON_ERROR_STOP=0 -o /dev/null -c "SELECT $1 FROM t LEFT JOIN (a JOIN b USING (x)) j ON j.x = t.x" -c '\echo :SQLSTATE' 2>/dev/null; }
sql -c "CREATE TABLE t (x int); CREATE TABLE a (x int); CREATE TABLE b (x int)"
seen="j: $(state j), count(j): $(state "count(j)")"
echo "$seen"
[ "$seen" = "j: 00000, count(j): XX000" ]
