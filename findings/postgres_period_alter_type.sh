#!/usr/bin/env bash
# PostgreSQL: changing varchar to text in a PERIOD foreign key raises an internal error.
#
# Program:   PostgreSQL 18.6, conda-forge.
# Behaviour: ALTER COLUMN TYPE on the scalar column of the key fails on either table, with "could not find cast from 3904 to 3831" (int4range to
#            anyrange). It works when the foreign key is dropped first, and the key can then be added again.
# Matters:   PostgreSQL is no oracle for this change of type.
# Seen:      [child XX000, parent XX000][drop, change and add: 00000]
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
key="CONSTRAINT fk FOREIGN KEY (id, PERIOD valid) REFERENCES parent"
sql <<SQL
CREATE EXTENSION btree_gist;
CREATE TABLE parent (id varchar, valid int4range, PRIMARY KEY (id, valid WITHOUT OVERLAPS));
CREATE TABLE child (id varchar, valid int4range, $key);
SQL
change="ALTER id TYPE text"
seen="[child $(state "ALTER TABLE child $change"), parent $(state "ALTER TABLE parent $change")]"
seen+="[drop, change and add: $(state "ALTER TABLE child DROP CONSTRAINT fk; ALTER TABLE child $change; ALTER TABLE child ADD $key")]"
echo "$seen"
[ "$seen" = '[child XX000, parent XX000][drop, change and add: 00000]' ]
