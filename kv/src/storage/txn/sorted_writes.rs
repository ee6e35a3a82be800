//! Sorted writes: a part of a large transaction that takes no row locks, because its run locks serve as such. Pure
//! logic, without I/O.
//!
//! The writes travel as a [`SortedRun`] whose values are `kind u8 ‖ tag varint ‖ value`. The leader locks only keys that
//! are free and unchanged. It names the others, which the client then locks, checks and writes in the ordinary way.

use proto::{
    Batch, Timestamp,
    wire::{MutationKind, PrewriteRequest, PrewriteResponse, SortedWrites, key_error::Kind},
};

use super::{
    outcome::key_error,
    prewrite_failed,
    runs::{PerKeyLockFields, RunLockBuilder},
};
use crate::{
    SortedRun,
    storage::mvcc::{MvccError, Reader, WriteKind},
};

/// One write of [`crate::Txn::send_sorted`], without its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortedWrite<'a> {
    /// `Insert` requires that the key has no value. A `Put` must change no key of its row: it allows KEY SHARE locks.
    pub kind: MutationKind,
    /// A number for the caller's own use, such as the row's position in its input.
    pub tag: u64,
    /// The new value; empty for a delete.
    pub value: &'a [u8],
}

impl<'a> SortedWrite<'a> {
    /// Overwrites `out` with the write's form in a [`SortedRun`], and returns it.
    #[inline]
    pub fn encode(self, out: &mut Vec<u8>) -> &[u8] {
        out.clear();
        out.push(self.kind as u8);
        prost::encoding::encode_varint(self.tag, out);
        out.extend_from_slice(self.value);
        out
    }

    /// Returns `None` for bytes that [`SortedWrite::encode`] has not written.
    #[inline]
    pub fn decode(mut bytes: &'a [u8]) -> Option<Self> {
        let kind = MutationKind::try_from(i32::from(*bytes.split_off_first()?)).ok()?;
        Some(SortedWrite { kind, tag: prost::encoding::decode_varint(&mut bytes).ok()?, value: bytes })
    }
}

/// Returns the batch that locks the free and unchanged keys of `rows`, and a response that names the others.
/// `is_row_locked` tells whether another transaction's row lock forbids a write.
///
/// The request is refused at a spilled lock whose transaction the client has not yet found running. Such a lock is
/// mostly committed, and has many neighbours.
pub fn write_sorted(
    reader: &Reader<'_>,
    request: &PrewriteRequest,
    (writes, rows): (&SortedWrites, &SortedRun),
    is_row_locked: &dyn Fn(&[u8], MutationKind) -> bool,
) -> Result<(Batch, PrewriteResponse), MvccError> {
    let mut packer = RunLockBuilder::new(request);
    let mut skipped = Vec::new();
    let mut unwritten = 0;
    for (index, (key, write)) in (0..).zip(rows.rows()) {
        let SortedWrite { kind, value, .. } =
            SortedWrite::decode(write).ok_or_else(|| MvccError::corrupt(key, "a sorted write does not decode"))?;

        let lock = reader.lock(key)?;
        let is_locked_by_other = match &lock {
            None => is_row_locked(key, kind),
            Some(lock) if lock.start_ts.0 == request.start_ts => {
                // An earlier attempt of this request has written the lock.
                if lock.spilled.as_ref().is_some_and(|spilled| spilled.spill == request.spill) {
                    continue;
                }
                false
            }
            Some(lock) if lock.spilled.is_some() && !writes.running_txns.contains(&lock.start_ts.0) => {
                return Ok((Batch::default(), prewrite_failed(key_error(Kind::Locked(lock.to_wire(key))))));
            }
            Some(_) => true,
        };
        if is_locked_by_other && writes.stops_at_lock {
            unwritten = rows.rows().count() as u32 - index;
            break;
        }

        let is_free = lock.is_none()
            && !is_locked_by_other
            && has_no_write_conflict(reader, key, kind, Timestamp(writes.seen_ts))?;
        // Only a late request finds the primary free, and must not lock it again.
        if is_free && key != request.primary {
            let new_lock = PerKeyLockFields {
                kind: kind.into(),
                generation: writes.generation,
                allows_key_share: kind == MutationKind::Put,
                row_end: None,
                encoded_write_history: &[],
                value,
            };
            packer.push(key, new_lock);
        } else {
            skipped.push(index);
        }
    }

    let mut batch = Batch::default();
    packer.add_locks_to_batch(reader, &mut batch)?;
    Ok((batch, PrewriteResponse { skipped, unwritten, ..PrewriteResponse::default() }))
}

/// Returns whether `key` has no version above `seen_ts`, and for an insert no value.
fn has_no_write_conflict(
    reader: &Reader<'_>,
    key: &[u8],
    kind: MutationKind,
    seen_ts: Timestamp,
) -> Result<bool, MvccError> {
    let is_insert = kind == MutationKind::Insert;
    if !is_insert && reader.has_no_commit_after(seen_ts) {
        return Ok(true);
    }

    let Some(newest) = reader.newest(key)? else { return Ok(true) };
    if newest.commit_ts > seen_ts {
        return Ok(false);
    }
    Ok(!is_insert || newest.kind == WriteKind::Delete || !reader.exists(key)?)
}
