//! Puts the chunks of long values into a transaction's buffer, and deletes them. Their row's lock protects them.
//!
//! Logical decoding reads chunks at the commit or just before it. A value that one transaction writes and frees is in
//! neither snapshot. So in a published table the delete of its chunk keeps the chunk in its write history, which
//! garbage collection removes.

use bytes::Bytes;
use catalog::error::SqlResult;
use kv::{Client, Txn};

use super::{PendingKeys, Target};
use crate::codec::toast::{Pointer, ToastWrites, ValueId};

/// Returns the serial number from which each writer of `client` counts its values, below 2^63.
///
/// It is random, because a restored table has the ids of another cluster, whose timestamps this one may issue again.
pub(super) fn first_serial(client: &Client) -> u64 {
    client.seed() >> 1
}

/// Returns an id for a long value that `txn` writes.
pub(super) fn new_value_id(txn: &Txn) -> ValueId {
    ValueId { writer_ts: txn.start_ts(), serial: first_serial(txn.client()) + txn.next_serial() }
}

/// Stores the new values of a row version, and deletes those that it does not keep.
pub(super) fn write(target: &Target, txn: &Txn, pending: &mut PendingKeys, writes: ToastWrites) -> SqlResult<()> {
    for value in writes.new_values {
        for (key, chunk) in value.into_chunks(target.table.storage_id) {
            txn.put_chunk(key, chunk)?;
        }
    }
    writes.freed_values.iter().try_for_each(|pointer| free(target, txn, pending, pointer))
}

/// Deletes the chunks of a value.
pub(super) fn free(target: &Target, txn: &Txn, pending: &mut PendingKeys, pointer: &Pointer) -> SqlResult<()> {
    let is_transient = pointer.id.writer_ts == txn.start_ts() && target.is_recorded(txn);
    for key in pointer.chunk_keys(target.table.storage_id) {
        pending.entry_count += 1;
        if !is_transient {
            txn.delete_covered(key)?;
        } else if let Some(chunk) = txn.own(&key) {
            delete_into_history(txn, key, chunk)?;
        } else {
            pending.spilled_chunk_keys.push(key);
        }
    }
    Ok(())
}

/// Completes [`free`] for the chunks that have left the buffer, and must be read from the stores.
pub(super) async fn free_spilled_chunks(txn: &Txn, keys: Vec<Bytes>) -> SqlResult<()> {
    for key in keys {
        let chunk = txn.reading_newest().get(&key).await?;
        delete_into_history(txn, key, chunk)?;
    }
    Ok(())
}

fn delete_into_history(txn: &Txn, key: Bytes, chunk: Option<Bytes>) -> SqlResult<()> {
    txn.delete_covered(key.clone())?;
    Ok(txn.record_write(key, 0, chunk)?)
}
