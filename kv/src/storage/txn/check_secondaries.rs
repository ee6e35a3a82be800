//! Checks the secondary keys of an async commit, for a client that found one of its locks expired. Pure logic, without
//! I/O.

use proto::{
    Batch, Timestamp,
    wire::{CheckSecondariesRequest, CheckSecondariesResponse, check_secondaries_response::Outcome},
};

use super::outcome::put_rollback_record;
use crate::storage::mvcc::{MvccError, Reader};

/// Checks whether an async commit has locked all of the given keys. Writes a rollback record on each key that is
/// neither locked nor committed, so that the transaction can never commit.
///
/// A plain two-phase lock means that the transaction has fallen back to two-phase commit, and is also reported as
/// `RolledBack`. The caller then tries to roll back the primary, which decides the outcome.
pub fn check_secondaries(
    reader: &Reader<'_>,
    request: &CheckSecondariesRequest,
) -> Result<(Batch, CheckSecondariesResponse), MvccError> {
    let start_ts = Timestamp(request.start_ts);
    let answer = |outcome| CheckSecondariesResponse { outcome: Some(outcome), error: None };

    let mut batch = Batch::default();
    let mut min_commit_ts = 0;
    let mut rolled_back = false;
    for key in &request.keys {
        if let Some(lock) = reader.lock(key)?.filter(|lock| lock.start_ts == start_ts) {
            min_commit_ts = min_commit_ts.max(lock.min_commit_ts.0);
            rolled_back |= lock.secondaries.is_none();
        } else if let Some(commit_ts) = reader.commit_of(key, start_ts)? {
            // One committed key proves that the whole transaction has committed.
            return Ok((Batch::default(), answer(Outcome::CommitTs(commit_ts.0))));
        } else {
            rolled_back = true;
            if !reader.is_rolled_back(key, start_ts)? {
                put_rollback_record(&mut batch, key, start_ts);
            }
        }
    }

    let outcome = if rolled_back { Outcome::RolledBack(true) } else { Outcome::MinCommitTs(min_commit_ts) };
    Ok((batch, answer(outcome)))
}
