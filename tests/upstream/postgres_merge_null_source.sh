#!/usr/bin/env bash
# PostgreSQL: MERGE inserts a row of NULLs from an empty source, if a target row is deleted while it waits.
#
# Behaviour: in READ COMMITTED, a NOT MATCHED BY SOURCE action waits for a target row that another transaction deletes. The manual sends a
#            deleted row on to the NOT MATCHED actions, but this row never had a source row: the INSERT runs for an invented one, all NULL. Run
#            before or after the DELETE, the same MERGE inserts nothing.
# Matters:   PostgreSQL is no oracle for this schedule (tests/schedules/merge_by_source.txt).
source "$(dirname "$0")/common.bash"
start_postgres
sql -c "CREATE EXTENSION dblink; CREATE TABLE t (id int, n int); CREATE TABLE s (id int, n int)"
merge="MERGE INTO t USING s ON t.id = s.id WHEN NOT MATCHED BY SOURCE THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.n)"
rows="SELECT coalesce(string_agg(t::text, ' '), 'no rows') FROM t"
# Prints the tag of the MERGE, which has waited for the DELETE.
after_wait() {
  sql <<SQL | tail -n 1
SET statement_timeout = '30s';
INSERT INTO t VALUES (1, 1);
SELECT dblink_connect('other', 'host=$folder user=postgres');
BEGIN; DELETE FROM t;
SELECT dblink_send_query('other', '$merge');
DO 'BEGIN WHILE dblink_is_busy(''other'') = 1 AND NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END';
COMMIT;
SELECT * FROM dblink_get_result('other') AS result (tag text);
SQL
}
before=$(sql -c "INSERT INTO t VALUES (1, 1); $merge; $rows")
after=$(sql -c "INSERT INTO t VALUES (1, 1); DELETE FROM t; $merge; $rows")
seen="[before the DELETE: $before][after it: $after][after a wait: $(after_wait), $(sql -c "$rows")]"
expect "$seen" '[before the DELETE: no rows][after it: no rows][after a wait: MERGE 1, (,)]'
