//! Heartbeat: a transaction that takes long prolongs the TTL of its primary's lock. Pure logic, without I/O.

use proto::{
    Batch, Cf, Timestamp,
    wire::{HeartbeatTxnRequest, HeartbeatTxnResponse, TxnNotFound, key_error::Kind},
};

use super::outcome::key_error;
use crate::storage::mvcc::{Lock, MvccError, Reader};

/// Returns the batch that extends the primary lock's TTL. A TTL never gets shorter.
pub fn heartbeat(
    reader: &Reader<'_>,
    request: &HeartbeatTxnRequest,
) -> Result<(Batch, HeartbeatTxnResponse), MvccError> {
    let primary = &request.primary;
    let start_ts = Timestamp(request.start_ts);
    let Some(lock) = reader.lock(primary)?.filter(|lock| lock.start_ts == start_ts) else {
        let not_found = TxnNotFound { primary: primary.clone(), start_ts: start_ts.0 };
        let response = HeartbeatTxnResponse { error: Some(key_error(Kind::TxnNotFound(not_found))), ttl_ms: 0 };
        return Ok((Batch::default(), response));
    };

    let mut batch = Batch::default();
    let ttl_ms = lock.ttl_ms.max(request.ttl_ms);
    if ttl_ms > lock.ttl_ms {
        batch.put(Cf::Lock, primary.clone(), Lock { ttl_ms, ..lock }.encode());
    }
    Ok((batch, HeartbeatTxnResponse { error: None, ttl_ms }))
}
