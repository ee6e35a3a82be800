#!/usr/bin/env bash
# PostgreSQL: ROLLBACK TO frees a row but does not wake its waiter, if the lock was taken under a savepoint that was released.
#
# Program:   PostgreSQL 15.18, conda-forge.
# Behaviour: a transaction locks a row under two savepoints, another session waits for the row, and the first rolls back to the outer
#            savepoint. The waiter goes on at once. With a RELEASE of the inner savepoint before, it waits until the transaction ends.
# Matters:   PostgreSQL is no oracle for the end of such a wait.
# Seen:      [without RELEASE: 0 waiting][with RELEASE: 1 waiting]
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
sql -c "CREATE EXTENSION dblink; CREATE TABLE t AS SELECT 1 AS id"
waiters() {
  sql <<SQL | tail -n 1
SET statement_timeout = '30s';
SELECT dblink_connect('other', 'host=$folder user=postgres');
BEGIN; SAVEPOINT a; SAVEPOINT b; SELECT FROM t FOR UPDATE; $1;
SELECT dblink_send_query('other', 'SELECT id FROM t FOR UPDATE');
DO 'BEGIN WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END';
ROLLBACK TO a;
SELECT count(*) FROM pg_locks WHERE NOT granted;
COMMIT;
SQL
}
seen="[without RELEASE: $(waiters '') waiting][with RELEASE: $(waiters 'RELEASE b') waiting]"
echo "$seen"
[ "$seen" = "[without RELEASE: 0 waiting][with RELEASE: 1 waiting]" ]
