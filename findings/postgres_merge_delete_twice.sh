#!/usr/bin/env bash
# PostgreSQL: MERGE … DELETE accepts two source rows for one target row, if it has waited for an update of that row.
#
# Program:   PostgreSQL 15.18, conda-forge.
# Behaviour: two source rows match one target row. Alone, MERGE fails with 21000, whether its action updates or deletes. After a wait for
#            another transaction's UPDATE of the target row, the UPDATE action still fails, but the DELETE action succeeds.
# Matters:   PostgreSQL is no oracle for the cardinality check of MERGE under concurrency.
# Seen:      [alone: UPDATE 21000, DELETE 21000][after a wait: UPDATE 21000, DELETE 00000]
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
sql -c "CREATE EXTENSION dblink; CREATE TABLE t (id int, n int)"
# $1: what another transaction has done and not committed; $2: the action. Prints the SQLSTATE of the MERGE.
merge() {
  sql <<SQL | tail -n 1
SET statement_timeout = '30s';
DELETE FROM t; INSERT INTO t VALUES (1, 0);
SELECT dblink_connect('other', 'host=$folder user=postgres');
CREATE OR REPLACE FUNCTION outcome() RETURNS text LANGUAGE plpgsql AS 'BEGIN
  MERGE INTO t USING (VALUES (1), (1)) s (id) ON t.id = s.id WHEN MATCHED THEN $2; RETURN ''00000'';
  EXCEPTION WHEN cardinality_violation THEN RETURN SQLSTATE; END';
BEGIN; $1;
SELECT dblink_send_query('other', 'SELECT outcome()');
DO 'BEGIN WHILE dblink_is_busy(''other'') = 1 AND NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END';
COMMIT;
SELECT * FROM dblink_get_result('other') AS result (sqlstate text);
SQL
}
both() { echo "UPDATE $(merge "$1" 'UPDATE SET n = 2'), DELETE $(merge "$1" DELETE)"; }
seen="[alone: $(both '')][after a wait: $(both 'UPDATE t SET n = 1')]"
echo "$seen"
[ "$seen" = "[alone: UPDATE 21000, DELETE 21000][after a wait: UPDATE 21000, DELETE 00000]" ]
