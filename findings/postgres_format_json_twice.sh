#!/usr/bin/env bash
# PostgreSQL: JSON_ARRAY evaluates an argument with FORMAT JSON twice.
#
# Program:   PostgreSQL 18.6, conda-forge.
# Behaviour: over three rows, nextval() in such an argument gives 2, 4 and 6. With a cast to json instead of FORMAT JSON it gives 1, 2 and 3.
# Matters:   side effects happen twice. PostgreSQL is no oracle for volatile arguments (tests/slt/sql_json_faults.slt).
# Seen:      cast: [1] [2] [3], FORMAT JSON: [2] [4] [6]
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
draw() { sql -c "CREATE TEMP SEQUENCE numbers" -c "SELECT JSON_ARRAY(nextval('numbers')::text $1) FROM generate_series(1, 3)" | paste -sd' '; }
seen="cast: $(draw ::json), FORMAT JSON: $(draw 'FORMAT JSON')"
echo "$seen"
[ "$seen" = 'cast: [1] [2] [3], FORMAT JSON: [2] [4] [6]' ]
