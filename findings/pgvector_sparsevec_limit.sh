#!/usr/bin/env bash
# pgvector: the cast from an array makes a sparsevec that cannot be read back from its text.
#
# Program:   pgvector 0.8.1 on PostgreSQL 18.6, conda-forge.
# Behaviour: a sparsevec may have 16,000 elements that are not zero. Text input checks this and the cast from an array does not, so a table can
#            store 16,001.
# Matters:   a dump of such a table does not load. pgvector is no oracle for the limit of this cast.
# Seen:      [16000: stored 00000, read back 00000][16001: stored 00000, read back 54000]
set -euo pipefail
command -v micromamba >/dev/null || { echo "micromamba is needed" >&2; exit 1; }
folder=$(mktemp -d)
bin=$folder/program/bin
# PostgreSQL refuses to run as root.
as=()
trap '"${as[@]}" "$bin/pg_ctl" -D "$folder/data" -m immediate stop >/dev/null 2>&1 || true; rm -rf "$folder"' EXIT
micromamba create -y -q -p "$folder/program" --override-channels -c conda-forge postgresql=18.6 pgvector=0.8.1 >&2
if [ "$(id -u)" = 0 ]; then
  as=(setpriv --reuid=65534 --regid=65534 --clear-groups)
  chown 65534:65534 "$folder"
fi
cd "$folder"
"${as[@]}" "$bin/initdb" -D data -U postgres -A trust --no-sync --locale=C >/dev/null
"${as[@]}" "$bin/pg_ctl" -D data -l log -o "-c listen_addresses='' -k $folder" -w start >/dev/null
sql() { "$bin/psql" -XqAt -v ON_ERROR_STOP=1 -h "$folder" -U postgres "$@"; }
# Prints the SQLSTATE of a statement.
state() { sql -v ON_ERROR_STOP=0 -o /dev/null -c "$1" -c '\echo :SQLSTATE' 2>/dev/null; }
sql -c "CREATE EXTENSION vector"
seen=
for n in 16000 16001; do
  seen+="[$n: stored $(state "CREATE TABLE t$n AS SELECT array_fill(1, ARRAY[$n])::sparsevec AS v"), "
  seen+="read back $(state "SELECT v::text::sparsevec FROM t$n")]"
done
echo "$seen"
[ "$seen" = '[16000: stored 00000, read back 00000][16001: stored 00000, read back 54000]' ]
