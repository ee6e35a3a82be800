-- The functions with which monitors list a server's files: their columns, privileges and errors.
SELECT * FROM pg_ls_tmpdir();
SELECT count(*), sum(size), max(modification) FROM pg_tablespace t, pg_ls_tmpdir(t.oid) WHERE spcname = 'pg_default';
SELECT * FROM pg_ls_tmpdir(NULL);
SELECT * FROM pg_ls_tmpdir(1);
SELECT * FROM pg_ls_replslotdir('missing');
SELECT * FROM pg_available_wal_summaries();
SELECT * FROM pg_ls_dir('pg_twophase');
SELECT name, (pg_stat_file('base/pgsql_tmp/' || name, true)).size FROM pg_ls_dir('base/pgsql_tmp', true, false) name;

CREATE ROLE regress_watcher;
SET ROLE regress_watcher;
SELECT * FROM pg_ls_tmpdir();
SELECT * FROM pg_ls_waldir();
SELECT * FROM pg_ls_logdir();
RESET ROLE;
GRANT pg_monitor TO regress_watcher;
SET ROLE regress_watcher;
SELECT count(name) >= 0 AS wal FROM pg_ls_waldir();
SELECT * FROM pg_ls_archive_statusdir();
SELECT * FROM pg_ls_summariesdir();
SELECT count(size) >= 0 AS snapshots FROM pg_ls_logicalsnapdir();
SELECT count(modification) >= 0 AS mappings FROM pg_ls_logicalmapdir();
SELECT * FROM pg_ls_dir('pg_wal');
RESET ROLE;
DROP ROLE regress_watcher;

SELECT pg_stat_file('backup_label', true) IS NULL AS label, (pg_stat_file('pg_wal/gone', true)).size;
SELECT size, isdir FROM pg_stat_file('base/pgsql_tmp/gone', true);
SELECT * FROM pg_stat_file('pg_wal/gone');
SELECT pg_stat_file('backup_label', false);
SELECT pg_relation_filepath('pg_roles') IS NULL AS view;
CREATE ROLE regress_watcher IN ROLE pg_monitor;
SET ROLE regress_watcher;
SELECT pg_stat_file('backup_label', true);
RESET ROLE;
DROP ROLE regress_watcher;
