//! Checks a transaction's status at its primary key, for a client that found one of its locks. Pure logic, without I/O.
//!
//! A large transaction that writes its locks before COMMIT may hold them for long. If a reader is blocked by one, the
//! transaction is forced to commit above the reader's snapshot, so that the reader need not wait.

use proto::{
    Batch, Cf, Timestamp,
    wire::{AsyncLock, CheckTxnRequest, CheckTxnResponse, TxnNotFound, check_txn_response::Outcome, key_error::Kind},
};

use super::outcome::{key_error, put_rollback_record};
use crate::storage::mvcc::{Lock, MvccError, Reader};

/// Determines a transaction's status from its primary key, and rolls it back if its TTL has expired at `current_ts`. An
/// expired async commit is not rolled back, because it may have succeeded: the caller must check its other keys.
///
/// A reader pushes a spilled transaction above its snapshot. If `are_writes_delayed`, any two-phase commit may be as
/// slow, and is pushed too.
pub fn check_txn(
    reader: &Reader<'_>,
    request: &CheckTxnRequest,
    are_writes_delayed: bool,
) -> Result<(Batch, CheckTxnResponse), MvccError> {
    let start_ts = Timestamp(request.start_ts);
    let now = Timestamp(request.current_ts);
    let primary = &request.primary;

    let mut batch = Batch::default();
    let mut passed = false;
    let outcome = if let Some(lock) = reader.lock(primary)?.filter(|lock| lock.start_ts == start_ts) {
        let is_expired = lock.is_expired(now);
        if is_expired && let Some(secondaries) = &lock.secondaries {
            Outcome::AsyncLock(AsyncLock { min_commit_ts: lock.min_commit_ts.0, secondaries: secondaries.clone() })
        } else if is_expired {
            // Always write a rollback record, so that a late prewrite cannot revive the transaction after this answer.
            // `roll_back_lock` would skip the record if the lock named another key as its primary.
            batch.delete(Cf::Lock, primary.clone());
            put_rollback_record(&mut batch, primary, start_ts);
            Outcome::RolledBack(true)
        } else {
            let expires_at_ms = start_ts.physical_ms().saturating_add(lock.ttl_ms);

            // The reader may pass the locks, because their transaction now has to commit above its snapshot. That never
            // holds for an async commit, whose timestamp the locks have fixed.
            let is_slow = lock.spilled.is_some() || (are_writes_delayed && lock.secondaries.is_none());
            passed = is_slow && request.pass_ts != 0;
            let min_commit_ts = Timestamp(request.pass_ts).next();
            if passed && lock.min_commit_ts < min_commit_ts {
                batch.put(Cf::Lock, primary.clone(), Lock { min_commit_ts, ..lock }.encode());
            }
            Outcome::TtlMs(expires_at_ms - now.physical_ms())
        }
    } else if let Some(commit_ts) = reader.commit_of(primary, start_ts)? {
        Outcome::CommitTs(commit_ts.0)
    } else if reader.is_rolled_back(primary, start_ts)? {
        Outcome::RolledBack(true)
    } else if request.rollback_if_absent {
        // The primary's prewrite may still arrive, and the record makes it fail.
        put_rollback_record(&mut batch, primary, start_ts);
        Outcome::RolledBack(true)
    } else {
        let not_found = TxnNotFound { primary: primary.clone(), start_ts: start_ts.0 };
        let response = CheckTxnResponse { outcome: None, passed, error: Some(key_error(Kind::TxnNotFound(not_found))) };
        return Ok((batch, response));
    };

    Ok((batch, CheckTxnResponse { outcome: Some(outcome), passed, error: None }))
}
