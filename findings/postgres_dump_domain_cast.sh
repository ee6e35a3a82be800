#!/usr/bin/env bash
# PostgreSQL: pg_dump writes a domain before the implicit cast that its check needs.
#
# Program:   PostgreSQL 18.6, conda-forge.
# Behaviour: the check depends on the cast's function, not on the cast, and its text hides the cast. The dump has domains before casts, so
#            that domain is not restored. The same check on a table is.
# Matters:   a dump of a valid database does not load. tests/compat/matrix.py leaves these cells out.
# Seen:      restored: flags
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
sql <<'SQL'
CREATE FUNCTION to_flag(smallint) RETURNS boolean IMMUTABLE RETURN $1 <> 0;
CREATE CAST (smallint AS boolean) WITH FUNCTION to_flag(smallint) AS IMPLICIT;
CREATE DOMAIN flag AS smallint CHECK (VALUE::smallint IS TRUE);
CREATE TABLE flags (f smallint CHECK (f IS TRUE));
CREATE DATABASE copy;
SQL
"$bin/pg_dump" -h "$folder" -U postgres postgres | sql -v ON_ERROR_STOP=0 -o /dev/null copy
seen="restored: $(sql copy -c "SELECT string_agg(typname, ' ' ORDER BY typname) FROM pg_type WHERE typname IN ('flag', 'flags')")"
echo "$seen"
[ "$seen" = "restored: flags" ]
