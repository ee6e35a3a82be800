#!/usr/bin/env bash
# PostgreSQL: in the total row of ROLLUP (a = 5), the key is NULL and yet its negation is true or false.
#
# Program:   PostgreSQL 15.18, conda-forge.
# Behaviour: the planner makes `NOT a = 5` into `a <> 5`, which no longer matches the key. The value then comes from an input row.
# Matters:   PostgreSQL 15 is no oracle for such statements. FlareDB answers NULL.
# Seen:      key NULL, negation true
set -euo pipefail
command -v micromamba >/dev/null || { echo "micromamba is needed" >&2; exit 1; }
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
micromamba create -y -q -p "$folder/program" -c conda-forge postgresql=15.18 >&2
# PostgreSQL refuses to run as root.
as=()
if [ "$(id -u)" = 0 ]; then
  as=(setpriv --reuid=65534 --regid=65534 --clear-groups)
  chown 65534:65534 "$folder"
fi
"${as[@]}" "$folder/program/bin/initdb" -D "$folder/data" -U postgres --locale=C --encoding=UTF8 >/dev/null
query="SELECT 'key ' || coalesce((a = 5)::text, 'NULL') || ', negation ' || coalesce((NOT a = 5)::text, 'NULL') AS seen"
query+=" FROM generate_series(1, 3) AS a GROUP BY ROLLUP (a = 5) HAVING grouping(a = 5) = 1"
seen=$("${as[@]}" "$folder/program/bin/postgres" --single -D "$folder/data" postgres <<<"$query" 2>/dev/null | sed -n 's/.*seen = "\([^"]*\)".*/\1/p')
echo "$seen"
[ "$seen" = "key NULL, negation true" ]
