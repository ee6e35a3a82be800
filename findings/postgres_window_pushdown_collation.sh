#!/usr/bin/env bash
# PostgreSQL: a filter above a window function changes the window's result if the partition key has a nondeterministic collation.
#
# Program:   PostgreSQL 17.10, conda-forge. Debian's 15.18 does the same; 18.6 counts 2 both times.
# Behaviour: 'a' and 'A' are equal under the column's collation, so they form one partition of two rows. The planner moves an outer filter on
#            the partition key below the window, although that filter tells the two apart. `OFFSET 0` prevents the move, and the count is right.
# Matters:   a filter on a partition key may be pushed down only if it gives one result for all equal keys.
# Seen:      [plain: 1][with OFFSET 0: 2]
set -euo pipefail
command -v micromamba >/dev/null || { echo "micromamba is needed" >&2; exit 1; }
folder=$(mktemp -d)
bin=$folder/program/bin
# PostgreSQL refuses to run as root.
as=()
trap '"${as[@]}" "$bin/pg_ctl" -D "$folder/data" -m immediate stop >/dev/null 2>&1 || true; rm -rf "$folder"' EXIT
micromamba create -y -q -p "$folder/program" -c conda-forge postgresql=17.10 >&2
if [ "$(id -u)" = 0 ]; then
  as=(setpriv --reuid=65534 --regid=65534 --clear-groups)
  chown 65534:65534 "$folder"
fi
cd "$folder"
"${as[@]}" "$bin/initdb" -D data -U postgres -A trust --no-sync --locale=C -E UTF8 >/dev/null
"${as[@]}" "$bin/pg_ctl" -D data -l log -o "-c listen_addresses='' -k $folder" -w start >/dev/null
sql() { "$bin/psql" -XqAt -v ON_ERROR_STOP=1 -h "$folder" -U postgres "$@"; }
sql <<SQL
CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE TABLE t (s text COLLATE caseless);
INSERT INTO t VALUES ('a'), ('A');
SQL
count() { sql -c "SELECT n FROM (SELECT s, count(*) OVER (PARTITION BY s) AS n FROM t $1) counted WHERE ascii(s) = 97"; }
seen="[plain: $(count '')][with OFFSET 0: $(count 'OFFSET 0')]"
echo "$seen"
[ "$seen" = "[plain: 1][with OFFSET 0: 2]" ]
