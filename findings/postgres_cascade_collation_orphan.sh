#!/usr/bin/env bash
# PostgreSQL: ON UPDATE CASCADE leaves an orphan if only the referenced column has a nondeterministic collation.
#
# Program:   PostgreSQL 17.10, conda-forge. Debian's 15.18 does the same.
# Behaviour: the parent's key 'a' ignores case, so the children 'a' and 'A' of a "C" column both pass the foreign key's check. When the key
#            becomes 'b', the cascade changes only the child 'a'. The child 'A' stays without a parent, and no error is raised.
# Matters:   the check and the action of a foreign key must compare by the same collation. These versions are no oracle for such a key.
# Seen:      [children: A,b][orphans: 1]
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
CREATE TABLE parent (k text COLLATE caseless PRIMARY KEY);
CREATE TABLE child (k text COLLATE "C" REFERENCES parent ON UPDATE CASCADE);
INSERT INTO parent VALUES ('a');
INSERT INTO child VALUES ('a'), ('A');
UPDATE parent SET k = 'b';
SQL
children=$(sql -c "SELECT string_agg(k, ',' ORDER BY k) FROM child")
orphans=$(sql -c "SELECT count(*) FROM child c WHERE NOT EXISTS (SELECT FROM parent p WHERE p.k = c.k COLLATE caseless)")
seen="[children: $children][orphans: $orphans]"
echo "$seen"
[ "$seen" = "[children: A,b][orphans: 1]" ]
