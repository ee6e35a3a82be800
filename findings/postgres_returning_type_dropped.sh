#!/usr/bin/env bash
# PostgreSQL: a type that a CHECK names only after RETURNING can be dropped, and the table then takes no rows.
#
# Program:   PostgreSQL 18.6, conda-forge.
# Behaviour: DROP TYPE is refused if a CHECK casts to the type. If the CHECK has JSON_VALUE(… RETURNING type), it succeeds without CASCADE. The
#            constraint stays, and an INSERT that passed before raises an internal error.
# Matters:   PostgreSQL is no oracle for the dependencies of SQL/JSON expressions (tests/slt/sql_json_faults.slt).
# Seen:      [cast: DROP 2BP01][RETURNING: INSERT 00000, DROP 00000, INSERT XX000]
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
# Prints the SQLSTATE of a statement.
state() { sql -v ON_ERROR_STOP=0 -o /dev/null -c "$1" -c '\echo :SQLSTATE' 2>/dev/null; }
sql <<'SQL'
CREATE TYPE cast_to AS ENUM ('calm');
CREATE TYPE returned AS ENUM ('calm');
CREATE TABLE one (j jsonb CHECK (JSON_VALUE(j, '$')::cast_to IS NOT NULL));
CREATE TABLE two (j jsonb CHECK (JSON_VALUE(j, '$' RETURNING returned) IS NOT NULL));
SQL
insert="INSERT INTO two VALUES ('\"calm\"')"
seen="[cast: DROP $(state 'DROP TYPE cast_to')]"
seen+="[RETURNING: INSERT $(state "$insert"), DROP $(state 'DROP TYPE returned'), INSERT $(state "$insert")]"
echo "$seen"
[ "$seen" = '[cast: DROP 2BP01][RETURNING: INSERT 00000, DROP 00000, INSERT XX000]' ]
