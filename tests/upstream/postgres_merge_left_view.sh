#!/usr/bin/env bash
# PostgreSQL: MERGE into a view deletes a row that has left the view while MERGE waited for it.
#
# Behaviour: in READ COMMITTED, another transaction changes a row so that it fails the view's WHERE. A waiting DELETE on the view skips the row,
#            and so does a MERGE with actions for MATCHED and NOT MATCHED BY SOURCE. With an INSERT action added, the same MERGE runs its BY
#            SOURCE action on the row and deletes it.
# Matters:   PostgreSQL is no oracle for this schedule (tests/schedules/merge_by_source.txt).
source "$(dirname "$0")/common.bash"
start_postgres
sql -c "CREATE EXTENSION dblink; CREATE TABLE t (id int, done bool); CREATE VIEW pending AS SELECT * FROM t WHERE NOT done"
sql -c "CREATE TABLE s (id int); INSERT INTO s VALUES (1)"
# Prints the tag of the statement $1, which has waited for the UPDATE.
after_wait() {
  sql <<SQL | tail -n 1
SET statement_timeout = '30s';
DELETE FROM t; INSERT INTO t VALUES (1, false);
SELECT dblink_connect('other', 'host=$folder user=postgres');
BEGIN; UPDATE t SET done = true;
SELECT dblink_send_query('other', '$1');
DO 'BEGIN WHILE dblink_is_busy(''other'') = 1 AND NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END';
COMMIT;
SELECT * FROM dblink_get_result('other') AS result (tag text);
SQL
}
outcome() { echo "[$(after_wait "$1"), ids: $(sql -c 'SELECT id FROM t ORDER BY id' | paste -sd' ')]"; }
seen=$(outcome "DELETE FROM pending")
merge="MERGE INTO pending p USING s ON p.id = s.id WHEN MATCHED THEN UPDATE SET id = s.id WHEN NOT MATCHED BY SOURCE THEN DELETE"
seen+=$(outcome "$merge")
seen+=$(outcome "$merge WHEN NOT MATCHED THEN INSERT VALUES (9, false)")
expect "$seen" '[DELETE 0, ids: 1][MERGE 0, ids: 1][MERGE 2, ids: 9]'
