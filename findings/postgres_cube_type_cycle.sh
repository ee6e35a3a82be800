#!/usr/bin/env bash
# PostgreSQL: the order of the type cube is not transitive.
#
# Program:   PostgreSQL 18.6 with its extension cube, conda-forge.
# Behaviour: among cubes of different dimensions there are three with a < b, b < c and c < a. So the result of ORDER BY depends on the order of
#            its input.
# Matters:   sorts and B-trees need a total order. PostgreSQL is no oracle for the order of cubes of mixed dimensions.
# Seen:      [a < b, b < c, c < a: t|t|t][abc sorted: abc][bca sorted: bca]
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
sql -c "CREATE EXTENSION cube"
a="'(1,5),(2,5)'::cube" b="'(1),(3)'::cube" c="'(1,4),(4,4)'::cube"
sorted() { sql -c "SELECT name FROM (VALUES $1) v (name, x) ORDER BY x" | paste -sd ''; }
seen="[a < b, b < c, c < a: $(sql -c "SELECT $a < $b, $b < $c, $c < $a")]"
seen+="[abc sorted: $(sorted "('a', $a), ('b', $b), ('c', $c)")][bca sorted: $(sorted "('b', $b), ('c', $c), ('a', $a)")]"
echo "$seen"
[ "$seen" = '[a < b, b < c, c < a: t|t|t][abc sorted: abc][bca sorted: bca]' ]
