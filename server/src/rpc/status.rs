//! How a failed call is reported to its caller.

use node::CallError;
use platform::channels::{is_connection_refused, reason, was_never_sent};
use proto::wire::{KvResponse, RegionError};
use tonic::Status;

/// Converts the status of a failed call: to `Unreachable` if the request was certainly never sent, otherwise to `Lost`.
pub(super) fn call_error(address: &str, status: &Status) -> CallError {
    let reason = format!("{address}: {}", reason(status));
    if was_never_sent(status) { CallError::Unreachable(reason) } else { CallError::Lost(reason) }
}

/// Like [`call_error`], but tells a closed port from a host that cannot be reached.
pub(super) fn probe_error(address: &str, status: &Status) -> CallError {
    match call_error(address, status) {
        CallError::Unreachable(reason) if is_connection_refused(status) => CallError::ConnectionRefused(reason),
        error => error,
    }
}

/// Returns the error that replaces a response of `length` bytes. Sending the response would break a shared connection,
/// and so fail other sessions' calls.
pub(super) fn too_long_response(length: usize) -> KvResponse {
    let error = RegionError { kind: None, message: format!("an answer of {length} bytes is too long") };
    KvResponse { region_error: Some(error), ..KvResponse::default() }
}
