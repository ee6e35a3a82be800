#!/usr/bin/env bash
# PostgreSQL: pruning by two range columns skips the default partition although that holds a matching row.
#
# Program:   PostgreSQL 15.18, conda-forge.
# Behaviour: a table is partitioned by RANGE (a, b). One partition ends at (3, MAXVALUE), the next begins at (5, MINVALUE), and the default
#            partition holds (4, 3). `a = 4 AND b > 2` finds that row only with enable_partition_pruning = off.
# Matters:   a test of a partition pruner must take PostgreSQL's answers with pruning off.
# Seen:      [pruning on: 0][pruning off: 1]
set -euo pipefail
command -v micromamba >/dev/null || { echo "micromamba is needed" >&2; exit 1; }
folder=$(mktemp -d)
bin=$folder/program/bin
# PostgreSQL refuses to run as root.
as=()
trap '"${as[@]}" "$bin/pg_ctl" -D "$folder/data" -m immediate stop >/dev/null 2>&1 || true; rm -rf "$folder"' EXIT
micromamba create -y -q -p "$folder/program" -c conda-forge postgresql=15.18 >&2
if [ "$(id -u)" = 0 ]; then
  as=(setpriv --reuid=65534 --regid=65534 --clear-groups)
  chown 65534:65534 "$folder"
fi
cd "$folder"
"${as[@]}" "$bin/initdb" -D data -U postgres -A trust --no-sync --locale=C >/dev/null
"${as[@]}" "$bin/pg_ctl" -D data -l log -o "-c listen_addresses='' -k $folder" -w start >/dev/null
sql() { "$bin/psql" -XqAt -v ON_ERROR_STOP=1 -h "$folder" -U postgres "$@"; }
sql <<SQL
CREATE TABLE t (a int, b int) PARTITION BY RANGE (a, b);
CREATE TABLE low PARTITION OF t FOR VALUES FROM (3, 2) TO (3, MAXVALUE);
CREATE TABLE high PARTITION OF t FOR VALUES FROM (5, MINVALUE) TO (MAXVALUE, MAXVALUE);
CREATE TABLE other PARTITION OF t DEFAULT;
INSERT INTO t VALUES (4, 3);
SQL
count() { sql -c "SET enable_partition_pruning = $1" -c "SELECT count(*) FROM t WHERE a = 4 AND b > 2"; }
seen="[pruning on: $(count on)][pruning off: $(count off)]"
echo "$seen"
[ "$seen" = "[pruning on: 0][pruning off: 1]" ]
