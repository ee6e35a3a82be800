#!/usr/bin/env bash
# PostgreSQL: XMLSERIALIZE with INDENT escapes non-ASCII characters for CONTENT, but not for DOCUMENT.
#
# Program:   PostgreSQL 18.6 with libxml2 2.15.4, conda-forge.
# Behaviour: database and client use UTF-8. Only CONTENT together with INDENT turns a letter into a character reference.
# Matters:   the results mean the same as XML but differ as text, so an option for layout changes what LIKE or a comparison finds.
# Seen:      CONTENT: <a>é</a>, CONTENT INDENT: <a>&#xE9;</a>, DOCUMENT INDENT: <a>é</a>
set -euo pipefail
command -v micromamba >/dev/null || { echo "micromamba is needed" >&2; exit 1; }
folder=$(mktemp -d)
bin=$folder/program/bin
# PostgreSQL refuses to run as root.
as=()
trap '"${as[@]}" "$bin/pg_ctl" -D "$folder/data" -m immediate stop >/dev/null 2>&1 || true; rm -rf "$folder"' EXIT
micromamba create -y -q -p "$folder/program" --override-channels -c conda-forge postgresql=18.6 libxml2=2.15.4 >&2
if [ "$(id -u)" = 0 ]; then
  as=(setpriv --reuid=65534 --regid=65534 --clear-groups)
  chown 65534:65534 "$folder"
fi
cd "$folder"
"${as[@]}" "$bin/initdb" -D data -U postgres -A trust --no-sync --locale=C -E UTF8 >/dev/null
"${as[@]}" "$bin/pg_ctl" -D data -l log -o "-c listen_addresses='' -k $folder" -w start >/dev/null
sql() { "$bin/psql" -XqAt -v ON_ERROR_STOP=1 -h "$folder" -U postgres "$@"; }
export PGCLIENTENCODING=UTF8
serialize() { sql -c "SELECT XMLSERIALIZE($1 '<a>é</a>' AS text $2)"; }
seen="CONTENT: $(serialize CONTENT 'NO INDENT'), CONTENT INDENT: $(serialize CONTENT INDENT), DOCUMENT INDENT: $(serialize DOCUMENT INDENT)"
echo "$seen"
[ "$seen" = 'CONTENT: <a>é</a>, CONTENT INDENT: <a>&#xE9;</a>, DOCUMENT INDENT: <a>é</a>' ]
