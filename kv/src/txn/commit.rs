//! Commit: turns a transaction's locks into versions. All keys of a request, or none. Pure logic, without I/O.

use proto::{
    Batch, Timestamp,
    wire::{Aborted, CommitRequest, CommitResponse, CommitTsTooLow, TxnNotFound, key_error::Kind},
};

use crate::mvcc::{MvccError, Reader, lock::PREPARED_TTL_MS};

use super::{commit_lock, key_error, runs::end_whole_runs};

/// Returns the batch that turns the transaction's locks into versions. Keys that are already committed, by any client,
/// count as a success. The primary of a prepared transaction is never refused: it commits above the readers that have
/// pushed it, and the response has that timestamp.
pub fn commit(reader: &Reader<'_>, request: &CommitRequest) -> Result<(Batch, CommitResponse), MvccError> {
    let start_ts = Timestamp(request.start_ts);
    let commit_ts = Timestamp(request.commit_ts);
    let mut batch = Batch::default();
    let mut committed_at = commit_ts;
    let refuse = |kind| Ok((Batch::default(), CommitResponse { error: Some(key_error(kind)), commit_ts: 0 }));
    for key in end_whole_runs(reader, &mut batch, &request.keys, (start_ts, commit_ts))? {
        let Some(lock) = reader.lock(key)?.filter(|lock| lock.start_ts == start_ts) else {
            if let Some(before) = reader.commit_of(key, start_ts)? {
                committed_at = before;
                continue;
            }
            return refuse(if reader.is_rolled_back(key, start_ts)? {
                Kind::Aborted(Aborted { start_ts: start_ts.0 })
            } else {
                Kind::TxnNotFound(TxnNotFound { primary: request.primary.clone(), start_ts: start_ts.0 })
            });
        };
        if lock.ttl_ms == PREPARED_TTL_MS {
            committed_at = commit_ts.max(lock.min_commit_ts);
            commit_lock(&mut batch, key, &lock, committed_at, request.keys.len());
            continue;
        }
        if commit_ts < lock.min_commit_ts {
            let key = key.clone();
            let min_commit_ts = lock.min_commit_ts.0;
            return refuse(Kind::CommitTsTooLow(CommitTsTooLow { key, min_commit_ts }));
        }
        commit_lock(&mut batch, key, &lock, commit_ts, request.keys.len());
    }
    Ok((batch, CommitResponse { error: None, commit_ts: committed_at.0 }))
}
