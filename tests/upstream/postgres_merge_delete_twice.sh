#!/usr/bin/env bash
# PostgreSQL: MERGE … DELETE accepts two source rows for one target row, if it has waited for an update of that row.
#
# Behaviour: two source rows match one target row. Alone, MERGE fails with 21000, whether its action updates or deletes. After a wait for
#            another transaction's UPDATE of the target row, the UPDATE action still fails, but the DELETE action succeeds.
# Matters:   PostgreSQL is no oracle for the cardinality check of MERGE under concurrency.
source "$(dirname "$0")/common.bash"
start_postgres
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
expect "$seen" "[alone: UPDATE 21000, DELETE 21000][after a wait: UPDATE 21000, DELETE 00000]"
