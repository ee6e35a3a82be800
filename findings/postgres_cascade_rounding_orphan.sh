#!/usr/bin/env bash
# PostgreSQL: ON UPDATE CASCADE leaves an orphan if the cast to the child's type rounds the new key back to the old one.
#
# Program:   PostgreSQL 18.6, conda-forge.
# Behaviour: an int column references the numeric key 1. Changing the key to 2.2 is refused, because the child would become 2. Changing it to
#            1.2 succeeds: the child stays 1, and a row whose key stays is not checked. It is checked if the same transaction inserted it.
# Matters:   a validated foreign key is broken without an error. A cascade that casts must check afterwards that no row has the old key.
# Seen:      [to 2.2: 23503][to 1.2 with a new child: 23503, with an old child: 00000][parent: 1.2, child: 1]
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
CREATE TABLE parent (k numeric PRIMARY KEY);
CREATE TABLE child (k int REFERENCES parent ON UPDATE CASCADE);
INSERT INTO parent VALUES (1);
INSERT INTO child VALUES (1);
SQL
other_integer=$(state "UPDATE parent SET k = 2.2")
# Both statements are one transaction, so the error also undoes the INSERT.
new_child=$(state "INSERT INTO child VALUES (1); UPDATE parent SET k = 1.2")
old_child=$(state "UPDATE parent SET k = 1.2")
rows="parent: $(sql -c "TABLE parent"), child: $(sql -c "TABLE child")"
seen="[to 2.2: $other_integer][to 1.2 with a new child: $new_child, with an old child: $old_child][$rows]"
echo "$seen"
[ "$seen" = '[to 2.2: 23503][to 1.2 with a new child: 23503, with an old child: 00000][parent: 1.2, child: 1]' ]
