#!/usr/bin/env bash
# PostgreSQL: a slice without NULLs is sent with the flag "has nulls" if the array that it was cut from had one.
#
# Program:   PostgreSQL 15.18, conda-forge.
# Behaviour: the second word of an array's binary form tells how the value is stored, not what it holds. Equal arrays get different bytes.
# Matters:   checksums of binary COPY and comparisons of binary results find differences between equal values.
# Seen:      true 00000001 00000000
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
flag() { echo "encode(substr(array_send($1), 5, 4), 'hex')"; }
query="SELECT concat_ws(' ', (cut = said)::text, $(flag cut), $(flag said)) AS seen FROM (VALUES ((ARRAY[1, 2, NULL])[1:2], ARRAY[1, 2])) AS v (cut, said)"
seen=$("${as[@]}" "$folder/program/bin/postgres" --single -D "$folder/data" postgres <<<"$query" 2>/dev/null | sed -n 's/.*seen = "\([^"]*\)".*/\1/p')
echo "$seen"
[ "$seen" = "true 00000001 00000000" ]
