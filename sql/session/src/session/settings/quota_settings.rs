//! The settings of shares and quotas. Pure logic, without I/O.
//!
//! Those of `gateway::resources` apply to many sessions, so it reads them from the catalog. A session only shows the
//! values that it found at login. `temp_file_limit` is the session's own, as in PostgreSQL.

use catalog::{
    configuration::tenant::{CPU_WEIGHT, MAX_DATABASE_SIZE, MEMORY_LIMIT},
    error::{SqlError, SqlResult, SqlState},
};

use super::{SettingDefinition, SettingKind, define_setting};

/// The setting that limits the size of a session's open temporary files.
pub(super) const TEMP_FILE_LIMIT_SETTING: &str = "temp_file_limit";

pub(super) const CPU_WEIGHT_DEFINITION: SettingDefinition =
    define_setting(CPU_WEIGHT, "100", SettingKind::Integer(1, 10_000), false);

/// Defines a size in kB, for which -1 means no limit.
pub(super) const fn define_size_limit(name: &'static str) -> SettingDefinition {
    define_setting(name, "-1", SettingKind::Kilobytes, false)
}

/// Fails with 55P02 for a setting of which no single session can have a value of its own.
pub(super) fn check_not_group_setting(name: &str) -> SqlResult<()> {
    if ![CPU_WEIGHT, MEMORY_LIMIT, MAX_DATABASE_SIZE].iter().any(|setting| setting.eq_ignore_ascii_case(name)) {
        return Ok(());
    }
    let message = format!("parameter \"{}\" cannot be set for one session", name.to_lowercase());
    Err(SqlError::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, message)
        .with_hint("Use ALTER DATABASE, ALTER ROLE or ALTER SYSTEM."))
}
