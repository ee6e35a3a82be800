#!/usr/bin/env bash
# PostgreSQL: DETACH PARTITION checks a foreign key that is NOT ENFORCED.
#
# Program:   PostgreSQL 18.6, conda-forge.
# Behaviour: a partition with a referenced row cannot be detached. The same row can be deleted, and then the partition can be detached.
# Matters:   the manual says that such a constraint is not checked. PostgreSQL is no oracle for DETACH under it.
# Seen:      DETACH 23503, DELETE 00000, DETACH 00000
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
CREATE TABLE parent (id int PRIMARY KEY) PARTITION BY LIST (id);
CREATE TABLE part PARTITION OF parent FOR VALUES IN (1);
CREATE TABLE child (id int REFERENCES parent NOT ENFORCED);
INSERT INTO parent VALUES (1);
INSERT INTO child VALUES (1);
SQL
detach="ALTER TABLE parent DETACH PARTITION part"
seen="DETACH $(state "$detach"), DELETE $(state 'DELETE FROM parent'), DETACH $(state "$detach")"
echo "$seen"
[ "$seen" = 'DETACH 23503, DELETE 00000, DETACH 00000' ]
