//! What the gRPC status of a failed call means to its caller.

use node::CallError;
use platform::channels::{reason, was_never_sent};
use tonic::Status;

/// Converts the status of a failed call: to `Unreachable` if the request was certainly never sent, otherwise to `Lost`.
pub(super) fn call_error(address: &str, status: &Status) -> CallError {
    let reason = format!("{address}: {}", reason(status));
    if was_never_sent(status) { CallError::Unreachable(reason) } else { CallError::Lost(reason) }
}
