#!/usr/bin/env bash
# PostgreSQL: a column for which nobody has set an option has one, and the newest pg_dump writes it into the dump.
#
# Program:   PostgreSQL 15.20 with its pg_dump, Debian 12 (15.20-0+deb12u1); pg_dump 18.6, conda-forge.
# Behaviour: CREATE TABLE puts pg_attver=NUMBER into pg_attribute.attoptions. pg_dump 15.20 leaves it out. pg_dump 18.6 writes an ALTER TABLE for it.
# Matters:   the number differs between equal tables, so their dumps differ. A server that restores such a dump must take the option.
# Seen:      options: {pg_attver=N} {pg_attver=N}, equal: f, lines in the dump of 15.20: 0, of 18.6: 2
set -euo pipefail
command -v micromamba >/dev/null || { echo "micromamba is needed" >&2; exit 1; }
folder=$(mktemp -d)
bin=$folder/debian/usr/lib/postgresql/15/bin
# PostgreSQL refuses to run as root.
as=()
if [ "$(id -u)" = 0 ]; then
  as=(setpriv --reuid=65534 --regid=65534 --clear-groups)
  chown 65534:65534 "$folder"
fi
trap '"${as[@]}" "$bin/pg_ctl" -D "$folder/data" -m immediate stop >/dev/null 2>&1 || true; rm -rf "$folder"' EXIT
cd "$folder"
apt-get download -qq postgresql-15=15.20-0+deb12u1 postgresql-client-15=15.20-0+deb12u1 >&2
for package in *.deb; do dpkg -x "$package" debian; done
micromamba create -y -q -p "$folder/newest" --override-channels -c conda-forge postgresql=18.6 >&2
"${as[@]}" "$bin/initdb" -D data -U postgres --locale=C --auth=trust >/dev/null
"${as[@]}" "$bin/pg_ctl" -D data -w -l data/log -o "-c listen_addresses= -k $folder" start >/dev/null
export PGHOST=$folder PGUSER=postgres
"$bin/psql" -Xq -c "CREATE TABLE one (a int)" -c "CREATE TABLE two (a int)"
options=$("$bin/psql" -XAt -F ', equal: ' -c "SELECT string_agg(attoptions::text, ' '), count(DISTINCT attoptions) = 1
  FROM pg_attribute WHERE attrelid IN ('one'::regclass, 'two'::regclass) AND attnum = 1" | sed -E 's/=[0-9]+/=N/g')
lines() { "$1/pg_dump" | grep -c pg_attver || true; }
seen="options: $options, lines in the dump of 15.20: $(lines "$bin"), of 18.6: $(lines newest/bin)"
echo "$seen"
[ "$seen" = "options: {pg_attver=N} {pg_attver=N}, equal: f, lines in the dump of 15.20: 0, of 18.6: 2" ]
