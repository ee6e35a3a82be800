#!/usr/bin/env bash
# PostgreSQL: ORDER BY a, b leaves the rows of CUBE (a, b) unsorted when WHERE says a = b.
#
# Program:   PostgreSQL 15.18, conda-forge.
# Behaviour: rows are sorted by a alone, although a grouping set makes only one of the two columns NULL. So a NULL comes before a value.
# Matters:   PostgreSQL 15 is no oracle for the order of such rows.
# Seen:      (1,) (1,1) (2,2) (2,) (,) (,1) (,2)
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
query="SELECT ROW(a, b) AS seen FROM (VALUES (1, 1), (2, 2)) AS v (a, b) WHERE a = b GROUP BY CUBE (a, b) ORDER BY a, b"
seen=$("${as[@]}" "$folder/program/bin/postgres" --single -D "$folder/data" postgres <<<"$query" 2>/dev/null | sed -n 's/.*seen = "\([^"]*\)".*/\1/p' | paste -sd' ')
echo "$seen"
[ "$seen" = "(1,) (1,1) (2,2) (2,) (,) (,1) (,2)" ]
