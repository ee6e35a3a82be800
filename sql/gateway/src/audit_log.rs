//! What the writers of audit lines share with the process that stores them.

use core::net::SocketAddr;
use std::cell::Cell;

/// The `tracing` target of the audit log. Its lines may contain statement texts and user data.
pub const AUDIT_LOG: &str = "audit_log";

thread_local! {
    static HAS_WRITE_FAILED: Cell<bool> = const { Cell::new(false) };
}

/// Records that the line which this thread is logging could not be stored. `tracing` itself returns no errors.
pub fn note_write_failure() {
    HAS_WRITE_FAILED.set(true);
}

/// Calls `log`, and returns whether all audit lines that it has logged were stored.
pub fn is_stored(log: impl FnOnce()) -> bool {
    HAS_WRITE_FAILED.set(false);
    log();
    !HAS_WRITE_FAILED.get()
}

/// Logs a login that the port `transport` has refused, whatever the audit settings are.
pub fn log_refused_login(transport: &str, client: SocketAddr, user: &str, database: &str, reason: &str) {
    tracing::info!(target: AUDIT_LOG, event = "refusal", user, database, %client, transport, reason);
}
