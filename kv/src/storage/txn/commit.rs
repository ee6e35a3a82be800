//! Commit: turns a transaction's locks into versions. All keys of a request, or none. Pure logic, without I/O.

use proto::{
    Batch, Timestamp,
    wire::{Aborted, CommitRequest, CommitResponse, CommitTsTooLow, TxnNotFound, key_error::Kind},
};

use super::{
    outcome::{commit_lock, key_error},
    runs::resolve_whole_run_locks,
};
use crate::storage::mvcc::{MvccError, Reader, lock::PREPARED_TTL_MS};

/// Returns the batch that turns the transaction's locks into versions. Keys that are already committed, by any client,
/// count as a success. The primary of a prepared transaction is never refused: it commits above the readers that have
/// pushed it, and the response has that timestamp.
pub fn commit(reader: &Reader<'_>, request: &CommitRequest) -> Result<(Batch, CommitResponse), MvccError> {
    let start_ts = Timestamp(request.start_ts);
    let commit_ts = Timestamp(request.commit_ts);
    let refuse = |kind| Ok((Batch::default(), CommitResponse { error: Some(key_error(kind)), commit_ts: 0 }));

    let mut batch = Batch::default();
    let mut final_commit_ts = commit_ts;
    // Runs (records that lock many keys) are committed whole where possible. The loop gets the remaining keys.
    for key in resolve_whole_run_locks(reader, &mut batch, &request.keys, (start_ts, commit_ts))? {
        let Some(lock) = reader.lock(key)?.filter(|lock| lock.start_ts == start_ts) else {
            // Without its lock, the key is committed already or can no longer be.
            if let Some(earlier_commit_ts) = reader.commit_of(key, start_ts)? {
                final_commit_ts = earlier_commit_ts;
                continue;
            }
            if reader.is_rolled_back(key, start_ts)? {
                return refuse(Kind::Aborted(Aborted { start_ts: start_ts.0 }));
            }
            return refuse(Kind::TxnNotFound(TxnNotFound { primary: request.primary.clone(), start_ts: start_ts.0 }));
        };

        // This TTL marks the primary of a prepared transaction, whose commit must not fail.
        if lock.ttl_ms == PREPARED_TTL_MS {
            final_commit_ts = commit_ts.max(lock.min_commit_ts);
            commit_lock(&mut batch, key, &lock, final_commit_ts, request.keys.len());
            continue;
        }

        // Readers below `min_commit_ts` may have ignored the lock, so the write must not appear in their snapshots.
        if commit_ts < lock.min_commit_ts {
            let too_low = CommitTsTooLow { key: key.clone(), min_commit_ts: lock.min_commit_ts.0 };
            return refuse(Kind::CommitTsTooLow(too_low));
        }
        commit_lock(&mut batch, key, &lock, commit_ts, request.keys.len());
    }

    Ok((batch, CommitResponse { error: None, commit_ts: final_commit_ts.0 }))
}
