//! The notices and errors that many statements share.

use catalog::error::{Severity, SqlError, SqlResult, SqlState};

pub(crate) fn notice(message: impl Into<String>) -> SqlError {
    SqlError::notice(Severity::Notice, SqlState::SUCCESS, message)
}

pub(crate) fn warning(message: impl Into<String>) -> SqlError {
    SqlError::notice(Severity::Warning, SqlState::WARNING, message)
}

/// Returns the notice by which IF EXISTS skips a statement that would fail with `error`.
pub(crate) fn skipped(error: &SqlError) -> SqlError {
    notice(format!("{}, skipping", error.message))
}

/// Fails with `error`, which says that an object exists. With IF NOT EXISTS, returns a notice with its code instead.
pub(crate) fn duplicate(error: SqlError, if_not_exists: bool) -> SqlResult<SqlError> {
    if !if_not_exists {
        return Err(error);
    }
    Ok(SqlError::notice(Severity::Notice, error.sqlstate, format!("{}, skipping", error.message)))
}

/// Returns error 55000.
pub(crate) fn wrong_state_error(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
