#!/usr/bin/env bash
# PostgreSQL: an index accepts JSON_VALUE(… RETURNING timestamptz), although its value depends on TimeZone.
#
# Program:   PostgreSQL 18.6, conda-forge.
# Behaviour: with a cast to timestamptz, the index is refused as not immutable. With RETURNING it is built, and holds the instants of the
#            writer's time zone. In another zone, a scan finds a row that the index misses.
# Matters:   the plan decides the answer. PostgreSQL is no oracle for which SQL/JSON expressions are immutable.
# Seen:      [index with a cast: 42P17, with RETURNING: 00000][rows by scan: 1, by index: 0]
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
CREATE TABLE t (j jsonb);
INSERT INTO t VALUES ('"2020-01-01 12:00"');
SQL
value="JSON_VALUE(j, '\$' RETURNING timestamptz)"
cast=$(state "CREATE INDEX ON t ((JSON_VALUE(j, '\$')::timestamptz))")
returning=$(PGTZ=UTC state "CREATE INDEX ON t (($value))")
count() { PGTZ=Asia/Tokyo sql -c "SET enable_bitmapscan = off; SET $1 = off; SELECT count(*) FROM t WHERE $value = '2020-01-01 12:00+09'"; }
seen="[index with a cast: $cast, with RETURNING: $returning][rows by scan: $(count enable_indexscan), by index: $(count enable_seqscan)]"
echo "$seen"
[ "$seen" = '[index with a cast: 42P17, with RETURNING: 00000][rows by scan: 1, by index: 0]' ]
