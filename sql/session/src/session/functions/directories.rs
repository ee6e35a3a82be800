//! The functions that list the directories of a PostgreSQL server, such as `pg_ls_waldir` and `pg_ls_tmpdir`.
//!
//! A node has none of those files: no WAL segments, no log directory, and its temporary files have no names. Monitors
//! add their sizes up, and stop at an error. So each of PostgreSQL's directories is empty, and `pg_stat_file` finds
//! none of its files. No call reads the disk.

use catalog::{
    error::{SqlError, SqlResult, SqlState, sql_error},
    oids::{GLOBAL_TABLESPACE, TABLESPACE},
};
use pg::Value;

/// The directories within PostgreSQL's data directory (manual, 66.1) that `pg_ls_dir` lists, with all below them.
const DIRECTORIES: [&str; 18] = [
    "base",
    "global",
    "log",
    "pg_commit_ts",
    "pg_dynshmem",
    "pg_logical",
    "pg_multixact",
    "pg_notify",
    "pg_replslot",
    "pg_serial",
    "pg_snapshots",
    "pg_stat",
    "pg_stat_tmp",
    "pg_subtrans",
    "pg_tblspc",
    "pg_twophase",
    "pg_wal",
    "pg_xact",
];

/// The files at the top of PostgreSQL's data directory that monitors ask for.
const FILES: [&str; 4] = ["backup_label", "current_logfiles", "postmaster.pid", "tablespace_map"];

/// Checks the arguments of `pg_stat_file`, and succeeds if its result is NULL. Fails with 58P01 for a file of
/// PostgreSQL's unless `missing_ok` is set, and with 0A000 for any other path.
pub(super) fn check_missing_file(arguments: &[Value]) -> SqlResult<()> {
    let Some(path) = arguments.first().and_then(Value::as_str) else { return Ok(()) };
    let relative = path.trim_start_matches("./").trim_end_matches('/');
    let is_known = FILES.contains(&relative) || (relative.contains('/') && is_in_known_directory(relative));
    if !is_known {
        return Err(SqlError::unsupported(format!("pg_stat_file of \"{path}\"")));
    }

    if arguments.get(1) == Some(&Value::Bool(true)) {
        return Ok(());
    }
    Err(SqlError::new(SqlState("58P01"), format!("could not stat file \"{path}\": No such file or directory")))
}

/// Checks the arguments of the function `name`, which lists an empty directory. Fails with 42704 for an unknown
/// tablespace, and with 0A000 for a path that is not PostgreSQL's.
pub(super) fn check_listing(name: &str, arguments: &[Value]) -> SqlResult<()> {
    let argument = arguments.first();
    match name {
        "pg_ls_dir" => argument.and_then(Value::as_str).map_or(Ok(()), check_path),
        "pg_ls_tmpdir" => argument.and_then(Value::as_oid).map_or(Ok(()), check_tablespace),
        _ => Ok(()),
    }
}

fn is_in_known_directory(path: &str) -> bool {
    let parts = Vec::from_iter(path.trim_start_matches("./").split('/'));
    DIRECTORIES.contains(&parts[0]) && !parts.contains(&"..")
}

fn check_path(path: &str) -> SqlResult<()> {
    if is_in_known_directory(path) {
        return Ok(());
    }
    Err(SqlError::unsupported(format!("pg_ls_dir of \"{path}\"")))
}

fn check_tablespace(oid: u32) -> SqlResult<()> {
    if [TABLESPACE, GLOBAL_TABLESPACE].contains(&oid) {
        return Ok(());
    }
    Err(sql_error!(UNDEFINED_OBJECT, "tablespace with OID {oid} does not exist"))
}
