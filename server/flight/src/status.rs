//! Converts between SQL errors and gRPC statuses. Flight has no field for a SQLSTATE, so the message names it.

use std::fmt::Display;

use catalog::error::{SqlError, sql_error};
use tonic::{Code, Status};

/// The maximum number of characters of each part of a message. It travels in a header, and clients limit their size.
const PART_CHARACTERS: usize = 500;

/// Returns the status for a SQL error.
pub(super) fn of(error: SqlError) -> Status {
    let state = error.sqlstate.0;
    let code = match (state, state.get(..2).unwrap_or_default()) {
        ("42501", _) => Code::PermissionDenied,
        ("42P01" | "3D000" | "3F000" | "26000" | "58P01", _) => Code::NotFound,
        ("42P07" | "42710" | "23505", _) => Code::AlreadyExists,
        // On CANCELLED, pyarrow would raise KeyboardInterrupt (`tests/upstream/pyarrow_flight_cancelled.sh`).
        ("57014", _) => Code::DeadlineExceeded,
        ("08P01", _) | (_, "22" | "23" | "42" | "54") => Code::InvalidArgument,
        (_, "28") => Code::Unauthenticated,
        ("40001" | "40P01", _) => Code::Aborted,
        (_, "53") => Code::ResourceExhausted,
        ("57P03", _) => Code::Unavailable,
        // UNIMPLEMENTED would make a driver try another call, and UNAVAILABLE might make it repeat a write.
        (_, "0A" | "25" | "55") => Code::FailedPrecondition,
        (_, "XX") => Code::Internal,
        _ => Code::Unknown,
    };

    let shortened = |text: &str| String::from_iter(text.chars().take(PART_CHARACTERS));
    let mut message = format!("{} (SQLSTATE {state})", shortened(&error.message));
    for (label, text) in [("DETAIL", &error.detail), ("HINT", &error.hint), ("CONTEXT", &error.place)] {
        message.extend(text.as_deref().map(|text| format!("\n{label}: {}", shortened(text))));
    }
    Status::new(code, message)
}

/// Returns the error (08P01) for a message that breaks the protocol.
pub(super) fn violation(reason: impl Display) -> SqlError {
    sql_error!(PROTOCOL_VIOLATION, "invalid Flight SQL message: {reason}")
}

/// Returns the error (XX000) for a failure of the Arrow library on the server's own data.
pub(super) fn internal(error: impl Display) -> SqlError {
    SqlError::internal(error.to_string())
}

#[cfg(test)]
mod tests {
    use catalog::error::SqlState;

    use super::*;

    #[test]
    fn an_unknown_outcome_has_no_status_that_drivers_retry() {
        let status = of(SqlError::new(SqlState::TRANSACTION_RESOLUTION_UNKNOWN, "the outcome is unknown"));
        assert_eq!(status.code(), Code::Unknown);
        assert_eq!(status.message(), "the outcome is unknown (SQLSTATE 08007)");
    }
}
