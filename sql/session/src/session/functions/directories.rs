//! The functions that list the directories of a PostgreSQL server, such as `pg_ls_waldir` and `pg_ls_tmpdir`.
//!
//! A node has none of those files: no WAL segments, no log directory, and its temporary files have no names. Monitors
//! add their sizes up, and stop at an error. So each of PostgreSQL's directories is empty. No call reads the disk.

use catalog::{
    error::{SqlError, SqlResult, SqlState},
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

fn check_path(path: &str) -> SqlResult<()> {
    let parts = Vec::from_iter(path.trim_start_matches("./").split('/'));
    if DIRECTORIES.contains(&parts[0]) && !parts.contains(&"..") {
        return Ok(());
    }
    Err(SqlError::unsupported(format!("pg_ls_dir of \"{path}\"")))
}

fn check_tablespace(oid: u32) -> SqlResult<()> {
    if [TABLESPACE, GLOBAL_TABLESPACE].contains(&oid) {
        return Ok(());
    }
    Err(SqlError::new(SqlState::UNDEFINED_OBJECT, format!("tablespace with OID {oid} does not exist")))
}
