#!/usr/bin/env bash
# PostgreSQL: JSON_SERIALIZE in the WHEN of a simple CASE matches any text.
#
# Program:   PostgreSQL 18.6, conda-forge.
# Behaviour: `CASE s WHEN json_serialize(j)` takes that branch although `s = json_serialize(j)` is false.
# Matters:   a wrong value without an error. PostgreSQL is no oracle for this combination.
# Seen:      equal: false, CASE: match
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
seen=$(sql -f - <<'SQL'
SELECT format('equal: %s, CASE: %s', ('a' = json_serialize('1'))::text, CASE 'a' WHEN json_serialize('1') THEN 'match' ELSE 'no match' END);
SQL
)
echo "$seen"
[ "$seen" = "equal: false, CASE: match" ]
