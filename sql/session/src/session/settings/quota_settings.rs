//! The settings of shares and quotas. Pure logic, without I/O.
//!
//! Those of `gateway::resources` apply to many sessions, so it reads them from the catalog. A session only shows the
//! values that it found at login. `temp_file_limit` is the session's own, as in PostgreSQL.

use catalog::{
    configuration::tenant::{CPU_WEIGHT, MAX_DATABASE_SIZE, MEMORY_LIMIT},
    error::{SqlResult, sql_error},
};

/// Fails with 55P02 for a setting of which no single session can have a value of its own.
pub(super) fn check_not_group_setting(name: &str) -> SqlResult<()> {
    if ![CPU_WEIGHT, MEMORY_LIMIT, MAX_DATABASE_SIZE].iter().any(|setting| setting.eq_ignore_ascii_case(name)) {
        return Ok(());
    }
    Err(sql_error!(CANT_CHANGE_RUNTIME_PARAM, "parameter \"{}\" cannot be set for one session", name.to_lowercase())
        .with_hint("Use ALTER DATABASE, ALTER ROLE or ALTER SYSTEM."))
}
