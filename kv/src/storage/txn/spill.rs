//! Spill: writes a part of a large transaction as locks, and rolls such writes back to a savepoint. If the
//! locks of a request exceed one batch, it is done in part, and its sender goes on with the rest. Pure logic, without
//! I/O.
//!
//! ```text
//!   key not locked          check for conflicts as in a prewrite, then store the write as a lock
//!   own lock from spill 3   a request of spill 3 or earlier is a duplicate or late, and is ignored
//!                           a request of spill 4 replaces the write; the old one is kept if a savepoint needs it
//!                           the lock allows KEY SHARE only as long as all its writes do
//! ```
//!
//! As in two-phase commit, the primary's commit decides the outcome. Spilled locks are then resolved like any others.

use std::{borrow::Cow, collections::BTreeSet};

use bytes::Bytes;
use proto::{
    Batch, Cf, Timestamp,
    wire::{
        Aborted, AlreadyExists, DropGenerationsRequest, Mutation, MutationKind, PrewriteRequest, PrewriteResponse,
        RowEnd, RowLocked, TooMuchKept, key_error::Kind,
    },
};

use super::{
    outcome::key_error,
    prewrite::{PrewriteConflict, RowBlocker, kind_and_value, prewrite_conflict},
    prewrite_failed,
    runs::{MAX_PACKED_LOCK_VALUE_BYTES, MAX_RUN_LOCKS_UNPACKED, RunLockBuilder},
};
use crate::storage::mvcc::{
    Lock, MvccError, Reader, WriteKind, durable_row_lock, history,
    spilled::{SpillHistory, SupersededWrite},
};

/// Maximum bytes of a batch with several locks. A small request may rewrite long locks, which keep earlier values and
/// write histories, and a proposal could not hold them all.
const MAX_BATCH_BYTES: usize = 8 << 20;
/// Maximum bytes of a lock with its earlier writes and its write history, so that it fits into a proposal.
const MAX_LOCK_RECORD_BYTES: usize = 15 << 20;

/// Returns the batch that stores some of a large transaction's uncommitted writes as locks, after checking for
/// conflicts.
pub fn spill(
    reader: &Reader<'_>,
    request: &PrewriteRequest,
    row_blocker: RowBlocker<'_>,
) -> Result<(Batch, PrewriteResponse), MvccError> {
    let start_ts = Timestamp(request.start_ts);
    let refuse = |kind| Ok((Batch::default(), prewrite_failed(key_error(kind))));

    let mut batch = Batch::default();
    let mut batch_bytes = 0;
    let mut packer = RunLockBuilder::new(request);
    let mut unwritten = 0;
    let mut dissolved_runs = BTreeSet::new();
    for (index, mutation) in request.mutations.iter().enumerate() {
        let key = &mutation.key;
        if durable_row_lock::is_lock_mutation(mutation) {
            // It needs no check for conflicts: the sender verifies afterwards that it has held the row all the time.
            let lock = Lock { value: mutation.value.clone(), ..new_spilled_lock(request, mutation) };
            batch.put(Cf::Lock, lock.lock_cf_key(key), lock.encode());
            continue;
        }

        let mut lock = match reader.lock(key)? {
            Some(own_lock) if own_lock.start_ts == start_ts => {
                match action_on_own_lock(reader, own_lock, request, mutation, row_blocker)? {
                    OwnLockAction::Keep => continue,
                    OwnLockAction::Replace(lock) => lock,
                    OwnLockAction::Refuse(kind) => return refuse(kind),
                }
            }
            other_lock => {
                match prewrite_conflict(reader, request, &first_write_of_key(mutation), other_lock, row_blocker)? {
                    None if request.allows_runs && fits_into_run_lock(mutation) => {
                        packer.push(key, mutation.into());
                        continue;
                    }
                    None => new_spilled_lock(request, mutation),
                    // The transaction has already committed this key, so the request is a delayed duplicate.
                    Some(_) if reader.commit_of(key, start_ts)?.is_some() => {
                        return refuse(Kind::Aborted(Aborted { start_ts: start_ts.0 }));
                    }
                    Some(PrewriteConflict::Error(kind)) => return refuse(kind),
                    Some(PrewriteConflict::OwnLock(_)) => {
                        return Err(MvccError::corrupt(key, "a lock that was not there is there"));
                    }
                }
            }
        };

        // Keep only the earlier writes that a savepoint can bring back, and bound the size of the lock.
        if let Some(spilled) = &mut lock.spilled {
            spilled.prune(&request.marks);
        }
        if lock.encoded_len() > MAX_LOCK_RECORD_BYTES {
            let limit = MAX_LOCK_RECORD_BYTES.saturating_sub(lock.history.len() + lock.value.len()) as u64;
            return refuse(Kind::TooMuchKept(TooMuchKept { key: key.clone(), limit }));
        }

        let record = lock.encode();
        // Changing a key of a run (one record that locks many keys) turns the whole run into single locks, so the
        // number of such runs also limits the batch.
        dissolved_runs.extend(reader.run_key_of(key)?);
        let is_full =
            add_bytes_and_check_full(&mut batch_bytes, &record) || dissolved_runs.len() > MAX_RUN_LOCKS_UNPACKED;
        if is_full && request.accepts_partial {
            unwritten = (request.mutations.len() - index) as u32;
            break;
        }
        batch.put(Cf::Lock, key.clone(), record);
    }

    packer.add_locks_to_batch(reader, &mut batch)?;
    Ok((batch, PrewriteResponse { unwritten, ..PrewriteResponse::default() }))
}

/// Returns whether a key's first lock can be an entry of a run, which is short and has no earlier writes.
fn fits_into_run_lock(mutation: &Mutation) -> bool {
    mutation.earlier.is_empty() && mutation.history.len() + mutation.value.len() <= MAX_PACKED_LOCK_VALUE_BYTES
}

/// Returns the batch that rolls a large transaction's stored writes of `keys` back to a savepoint. It undoes the writes
/// whose generation (sequence number) is above `request.keep`. If the batch is full, also returns the key to resume at.
pub fn drop_generations(
    reader: &Reader<'_>,
    request: &DropGenerationsRequest,
    keys: &[Bytes],
) -> Result<(Batch, Option<Bytes>), MvccError> {
    let mut batch = Batch::default();
    let mut batch_bytes = 0;
    for key in keys {
        let Some(lock) = reader.lock(key)?.filter(|lock| lock.start_ts.0 == request.start_ts) else { continue };
        // `None` means that the lock has no write to undo, or has already seen this request.
        let Some(mut restored_lock) = lock.back_to(request.keep, request.spill) else { continue };

        // Also drop the undone writes from the history, which logical replication reads.
        let mut entries = lock.history_entries(key)?;
        entries.retain(|entry| entry.generation <= request.keep);
        restored_lock.history = history::encode(entries, restored_lock.put_value());

        let record = restored_lock.encode();
        if add_bytes_and_check_full(&mut batch_bytes, &record) {
            return Ok((batch, Some(key.clone())));
        }
        batch.put(Cf::Lock, key.clone(), record);
    }
    Ok((batch, None))
}

/// Adds `record` to `batch_bytes`, and returns whether it must be left to another batch.
fn add_bytes_and_check_full(batch_bytes: &mut usize, record: &Bytes) -> bool {
    let is_first = *batch_bytes == 0;
    *batch_bytes += record.len();
    !is_first && *batch_bytes > MAX_BATCH_BYTES
}

/// What a newly spilled write does to the lock that its transaction already has on the key: keep it, replace it, or
/// fail.
enum OwnLockAction {
    Keep,
    Replace(Lock),
    Refuse(Kind),
}

fn new_spilled_lock(request: &PrewriteRequest, mutation: &Mutation) -> Lock {
    let (kind, value) = kind_and_value(mutation);
    let start_ts = Timestamp(request.start_ts);
    let earlier = mutation.earlier.iter().map(superseded_write_from_wire).collect();
    Lock {
        kind,
        start_ts,
        ttl_ms: request.ttl_ms,
        min_commit_ts: Timestamp(request.min_commit_ts).max(start_ts.next()),
        primary: request.primary.clone(),
        value,
        secondaries: None,
        is_run_entry: false,
        row_end: mutation.row_end.clone(),
        history: mutation.history.clone(),
        spilled: Some(SpillHistory {
            spill: request.spill,
            generation: mutation.generation,
            allows_key_share: mutation.allows_key_share,
            earlier,
        }),
    }
}

/// Decides what `mutation` does to `own_lock`, which an earlier spill of its transaction has written.
fn action_on_own_lock(
    reader: &Reader<'_>,
    own_lock: Lock,
    request: &PrewriteRequest,
    mutation: &Mutation,
    row_blocker: RowBlocker<'_>,
) -> Result<OwnLockAction, MvccError> {
    let key = &mutation.key;
    let Some(mut spilled) = own_lock.spilled.clone() else {
        return Err(MvccError::corrupt(key, "one transaction has locks of two kinds"));
    };

    // Ignore duplicate and late requests, and lock-only mutations that add nothing to the existing lock.
    let is_lock_only = mutation.kind() == MutationKind::Lock;
    let is_upgrade = spilled.allows_key_share && !mutation.allows_key_share;
    if spilled.spill >= request.spill || (is_lock_only && mutation.history.is_empty() && !is_upgrade) {
        return Ok(OwnLockAction::Keep);
    }

    if is_upgrade {
        if let Some(owner) = row_blocker(mutation) {
            return Ok(OwnLockAction::Refuse(Kind::RowLocked(RowLocked { key: key.clone(), owner: owner.0 })));
        }
        spilled.allows_key_share = false;
    }

    // The write history is kept relative to the lock's value, so it is decoded and encoded anew.
    let (kind, value) = kind_and_value(mutation);
    let new_value = (kind == WriteKind::Put).then_some(&value);
    let mut entries = own_lock.history_entries(key)?;
    entries.extend(history::decode(key, &mutation.history, new_value)?);
    if is_lock_only {
        let history = history::encode(entries, own_lock.put_value());
        let spilled = SpillHistory { spill: request.spill, ..spilled };
        return Ok(OwnLockAction::Replace(Lock { history, spilled: Some(spilled), ..own_lock }));
    }
    let history = history::encode(entries, new_value);

    // An insert needs a key without a value, as the transaction itself sees it.
    if first_write_of_key(mutation).kind() == MutationKind::Insert {
        let exists = match own_lock.kind {
            WriteKind::Put => true,
            WriteKind::Delete => false,
            WriteKind::Lock => reader.exists(key)?,
        };
        if exists {
            return Ok(OwnLockAction::Refuse(Kind::AlreadyExists(AlreadyExists { key: key.clone() })));
        }
    }

    // If the key was deleted or moved more than once, keep the first record. Only that one concerns the committed row,
    // which other transactions may be waiting for.
    let own_deletion = (own_lock.kind == WriteKind::Delete)
        .then(|| Box::new(RowEnd { generation: spilled.generation, ..RowEnd::default() }));
    let row_end = own_lock.row_end.clone().or(own_deletion).or_else(|| mutation.row_end.clone());

    // A rollback to a savepoint may bring the replaced write back.
    spilled.earlier.push(SupersededWrite {
        generation: spilled.generation,
        kind: own_lock.kind,
        value: own_lock.value.clone(),
    });
    spilled.earlier.extend(mutation.earlier.iter().map(superseded_write_from_wire));

    let spilled = SpillHistory { spill: request.spill, generation: mutation.generation, ..spilled };
    Ok(OwnLockAction::Replace(Lock { kind, value, spilled: Some(spilled), row_end, history, ..own_lock }))
}

/// Returns the transaction's oldest write of the key: the first of `mutation.earlier`, or else `mutation` itself. Only
/// that write is checked against the key's previous state.
fn first_write_of_key(mutation: &Mutation) -> Cow<'_, Mutation> {
    let Some(first) = mutation.earlier.first() else { return Cow::Borrowed(mutation) };
    Cow::Owned(Mutation {
        kind: first.kind,
        key: mutation.key.clone(),
        seen_ts: mutation.seen_ts,
        ..Mutation::default()
    })
}

fn superseded_write_from_wire(earlier: &proto::wire::EarlierWrite) -> SupersededWrite {
    let kind = earlier.kind().into();
    SupersededWrite { generation: earlier.generation, kind, value: earlier.value.clone() }
}
