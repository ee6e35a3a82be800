//! Turns errors into the status codes of gRPC. Only UNAVAILABLE says that the same request may be sent again.

use catalog::error::{SqlError, SqlState};
use kv::PdError;
use proto::wire::{Refusal, RefusalCode};
use tonic::{Code, Status};

/// Converts a SQL error to a status that tells only whether a retry may succeed: UNAVAILABLE after lost connections,
/// conflicts and restarts, and otherwise FAILED_PRECONDITION. It is UNKNOWN, and names the SQLSTATE, if a commit may
/// have happened.
pub fn retry_status(error: SqlError) -> Status {
    let with_details =
        |summary: String| error.detail.iter().chain(&error.hint).fold(summary, |text, more| format!("{text}\n{more}"));
    if error.sqlstate == SqlState::TRANSACTION_RESOLUTION_UNKNOWN {
        return Status::unknown(with_details(format!("{} (SQLSTATE {})", error.message, error.sqlstate.0)));
    }

    let passes = ["08", "40", "57", "58"].iter().any(|class| error.sqlstate.0.starts_with(class))
        || error.sqlstate == SqlState::LOCK_NOT_AVAILABLE;
    let message = with_details(error.message.clone());
    if passes { Status::unavailable(message) } else { Status::failed_precondition(message) }
}

/// Like [`retry_status`], but also tells what is wrong.
pub(crate) fn sql_status(error: SqlError) -> Status {
    let sqlstate = error.sqlstate.0;
    let status = retry_status(error);
    let code = match (sqlstate, &sqlstate[..2]) {
        ("3D000" | "3F000" | "42P01" | "42704", _) => Code::NotFound,
        (_, "22" | "23" | "42" | "54" | "0A") => Code::InvalidArgument,
        (_, "53") => Code::ResourceExhausted,
        ("XX001", _) => Code::DataLoss,
        (_, "XX") => Code::Internal,
        _ => status.code(),
    };
    Status::new(code, status.message())
}

/// Converts an error of PD. It is UNAVAILABLE if no PD has answered.
pub fn pd_status(error: PdError) -> Status {
    match error {
        PdError::Unavailable(_) => Status::unavailable(error.to_string()),
        PdError::Refused(_) => Status::failed_precondition(error.to_string()),
    }
}

/// For the requests that PD refuses only if it lacks what they name.
pub(crate) fn pd_lookup_status(error: PdError) -> Status {
    match error {
        PdError::Refused(reason) => Status::not_found(reason),
        unavailable => pd_status(unavailable),
    }
}

pub(crate) fn refusal_status(prefix: &str, refusal: &Refusal) -> Status {
    let code = match refusal.code() {
        RefusalCode::FailedPrecondition => Code::FailedPrecondition,
        RefusalCode::InvalidArgument => Code::InvalidArgument,
        RefusalCode::NotFound => Code::NotFound,
        RefusalCode::AlreadyExists => Code::AlreadyExists,
        RefusalCode::Aborted => Code::Aborted,
        RefusalCode::Unavailable => Code::Unavailable,
        RefusalCode::ResourceExhausted => Code::ResourceExhausted,
        RefusalCode::Cancelled => Code::Cancelled,
    };
    Status::new(code, format!("{prefix}{}", refusal.reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_outcome_does_not_look_retryable() {
        let unknown = sql_status(kv::Error::CommitUnknown("no answer".to_owned()).into());
        assert_eq!(unknown.code(), Code::Unknown);
        assert!(unknown.message().contains("(SQLSTATE 08007)\nno answer"), "{unknown}");

        let unavailable = sql_status(kv::Error::Unavailable("no leader".to_owned()).into());
        assert_eq!(unavailable.code(), Code::Unavailable);
    }
}
