//! Resolve: commits or rolls back the locks of a transaction whose outcome is known from its primary. Pure logic,
//! without I/O.

use proto::{
    Batch, Timestamp,
    wire::{ResolveRequest, ResolveResponse},
};

use super::{
    outcome::{commit_lock, roll_back_lock},
    runs::resolve_whole_run_locks,
};
use crate::storage::mvcc::{MvccError, Reader};

/// Returns the batch that commits or rolls back a finished transaction's locks. Keys without such a lock are skipped:
/// another client has already resolved them.
pub fn resolve(reader: &Reader<'_>, request: &ResolveRequest) -> Result<(Batch, ResolveResponse), MvccError> {
    let start_ts = Timestamp(request.start_ts);
    let commit_ts = Timestamp(request.commit_ts);

    let mut batch = Batch::default();
    // Runs (records that lock many keys) are ended whole where possible. The loop gets the remaining keys. A commit
    // timestamp of zero means a rollback.
    for key in resolve_whole_run_locks(reader, &mut batch, &request.keys, (start_ts, commit_ts))? {
        let Some(lock) = reader.lock(key)?.filter(|lock| lock.start_ts == start_ts) else { continue };
        if commit_ts == Timestamp::ZERO {
            roll_back_lock(&mut batch, key, &lock);
        } else {
            commit_lock(&mut batch, key, &lock, commit_ts, request.keys.len());
        }
    }
    Ok((batch, ResolveResponse::default()))
}
