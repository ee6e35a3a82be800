//! Rollback: removes a transaction's locks, and writes rollback records that reject its late prewrites. Pure logic,
//! without I/O.

use proto::{
    Batch, Timestamp,
    wire::{RollbackRequest, RollbackResponse},
};

use super::outcome::{put_rollback_record, roll_back_lock};
use crate::storage::mvcc::{MvccError, Reader};

/// Returns the batch that rolls back the keys. If one of them is committed, changes nothing and returns the commit
/// timestamp.
pub fn rollback(reader: &Reader<'_>, request: &RollbackRequest) -> Result<(Batch, RollbackResponse), MvccError> {
    let start_ts = Timestamp(request.start_ts);
    let mut batch = Batch::default();
    for key in &request.keys {
        if let Some(lock) = reader.lock(key)?.filter(|lock| lock.start_ts == start_ts) {
            roll_back_lock(&mut batch, key, &lock);
        } else if let Some(commit_ts) = reader.commit_of(key, start_ts)? {
            return Ok((Batch::default(), RollbackResponse { error: None, committed_ts: commit_ts.0 }));
        } else if !reader.is_rolled_back(key, start_ts)? {
            // The prewrite may still arrive, so write a rollback record.
            put_rollback_record(&mut batch, key, start_ts);
        }
    }
    Ok((batch, RollbackResponse::default()))
}
