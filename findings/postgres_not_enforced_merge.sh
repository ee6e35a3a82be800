#!/usr/bin/env bash
# PostgreSQL: a CHECK that is merged with an inherited NOT ENFORCED one counts as validated, though no row was checked.
#
# Program:   PostgreSQL 18.6, conda-forge.
# Behaviour: a child holds a row that violates an inherited NOT ENFORCED check. Adding the same check to the child as ENFORCED fails under
#            a new name. Under the inherited name it succeeds and sets convalidated. A query of the parent then misses the row.
# Matters:   the answer is wrong with default settings. PostgreSQL is no oracle for this merge.
# Seen:      new name: 23514, same name: 00000, validated: t, rows: 0, without exclusion: 1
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
CREATE TABLE parent (a int, CONSTRAINT positive CHECK (a > 0) NOT ENFORCED);
CREATE TABLE child () INHERITS (parent);
INSERT INTO child VALUES (-1);
SQL
add() { state "ALTER TABLE child ADD CONSTRAINT $1 CHECK (a > 0) ENFORCED"; }
query="SELECT count(*) FROM parent WHERE a < 0"
seen="new name: $(add other), same name: $(add positive)"
seen+=", validated: $(sql -c "SELECT convalidated FROM pg_constraint WHERE conrelid = 'child'::regclass")"
seen+=", rows: $(sql -c "$query"), without exclusion: $(sql -c "SET constraint_exclusion = off" -c "$query")"
echo "$seen"
[ "$seen" = 'new name: 23514, same name: 00000, validated: t, rows: 0, without exclusion: 1' ]
