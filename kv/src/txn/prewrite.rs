//! Prewrite: locks each key with its new value, unless another transaction has written the key since the snapshot. All
//! keys of a request succeed, or none. Pure logic, without I/O.
//!
//! A 1PC writes versions instead of locks. An async commit's locks carry a minimum commit timestamp above every read
//! that the store has served.

use bytes::Bytes;
use proto::{
    Batch, Cf, Timestamp,
    wire::{
        Aborted, AlreadyExists, CommitFenced, KeyError, Mutation, MutationKind, PrewriteRequest, PrewriteResponse,
        RowLocked, WriteConflict, key_error::Kind,
    },
};

use crate::{
    codec,
    mvcc::{Lock, MvccError, Reader, WriteKind, version::full_record},
};

use super::{key_error, runs::RunPacker};

/// The kind of records that a prewrite writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrewriteMode {
    /// Two-phase commit: write locks, which a later request commits.
    Locks,
    /// One-phase commit: write versions at this timestamp. The request has all keys of the transaction.
    OnePc(Timestamp),
    /// Async commit: write locks with this minimum commit timestamp. The transaction is committed once all its keys are
    /// locked.
    Async(Timestamp),
}

/// A lock that an earlier attempt of the same prewrite has written.
#[derive(Clone, Copy, Debug)]
pub(super) struct OwnLock {
    /// The lock's minimum commit timestamp.
    min_commit_ts: Timestamp,
    /// Whether it is an async-commit lock.
    is_async_commit: bool,
}

/// The reason why a key is not prewritten.
pub(super) enum PrewriteConflict {
    /// The transaction has already locked the key.
    OwnLock(OwnLock),
    /// The prewrite fails with this error.
    Error(Kind),
}

/// Returns the transaction whose row lock conflicts with a mutation, if any.
pub type RowBlocker<'a> = &'a dyn Fn(&Mutation) -> Option<Timestamp>;

/// Checks a prewrite for conflicts, and returns its batch and response. The response has the commit timestamp if an
/// earlier attempt, whose response was lost, has already committed the transaction.
pub fn prewrite(
    reader: &Reader<'_>,
    request: &PrewriteRequest,
    mode: PrewriteMode,
    row_blocker: RowBlocker<'_>,
) -> Result<(Batch, PrewriteResponse), MvccError> {
    let start_ts = Timestamp(request.start_ts);
    let mut own_locks = vec![None; request.mutations.len()];
    for (mutation, own_lock) in request.mutations.iter().zip(&mut own_locks) {
        match prewrite_conflict(reader, request, mutation, reader.lock(&mutation.key)?, row_blocker)? {
            None => {}
            Some(PrewriteConflict::OwnLock(lock)) => *own_lock = Some(lock),
            Some(PrewriteConflict::Error(kind)) => {
                let response = match reader.commit_of(&mutation.key, start_ts)? {
                    Some(commit_ts) => committed_response(commit_ts),
                    None => error_response(kind),
                };
                return Ok((Batch::default(), response));
            }
        }
    }
    // If an earlier attempt fell back from 1PC to locks, this one must use locks too.
    let mode = match mode {
        PrewriteMode::OnePc(_) if own_locks.iter().any(Option::is_some) => PrewriteMode::Locks,
        mode => mode,
    };
    let at_least = match mode {
        PrewriteMode::Locks => Timestamp(request.min_commit_ts).max(start_ts.next()),
        PrewriteMode::OnePc(commit_ts) | PrewriteMode::Async(commit_ts) => commit_ts,
    };
    if request.max_commit_ts != 0 && at_least.0 >= request.max_commit_ts {
        let fenced = CommitFenced { max_commit_ts: request.max_commit_ts, needed_commit_ts: at_least.0 };
        return Ok((Batch::default(), error_response(Kind::CommitFenced(fenced))));
    }
    let mut batch = Batch::default();
    let mut packer = RunPacker::new(request);
    // Locks from an earlier attempt keep their `min_commit_ts`, because other clients may already have relied on it.
    let new = OwnLock { min_commit_ts: at_least, is_async_commit: matches!(mode, PrewriteMode::Async(_)) };
    let mut min_commit_ts = Timestamp::ZERO;
    let mut decided = true;
    for (mutation, own_lock) in request.mutations.iter().zip(own_locks) {
        let effective_lock = own_lock.unwrap_or(new);
        min_commit_ts = min_commit_ts.max(effective_lock.min_commit_ts);
        decided &= effective_lock.is_async_commit;
        if own_lock.is_none() && mode == PrewriteMode::Locks && request.allows_runs {
            packer.push(&mutation.key, mutation.into());
        } else if own_lock.is_none() {
            write(&mut batch, request, mutation, mode, at_least);
        }
    }
    packer.finish(reader, &mut batch)?;
    let response = match mode {
        PrewriteMode::OnePc(commit_ts) => committed_response(commit_ts),
        PrewriteMode::Locks | PrewriteMode::Async(_) => {
            PrewriteResponse { min_commit_ts: min_commit_ts.0, undecided: !decided, ..Default::default() }
        }
    };
    Ok((batch, response))
}

/// Returns the response to a prewrite whose `start_ts` is below the GC safe point. That is the error `refused`, unless
/// an earlier attempt has already committed the transaction.
pub fn prewrite_too_old(
    reader: &Reader<'_>,
    request: &PrewriteRequest,
    refused: KeyError,
) -> Result<PrewriteResponse, MvccError> {
    for mutation in &request.mutations {
        if let Some(commit_ts) = reader.commit_of(&mutation.key, Timestamp(request.start_ts))? {
            return Ok(committed_response(commit_ts));
        }
    }
    Ok(prewrite_failed(refused))
}

/// Returns the response to a refused prewrite.
pub fn prewrite_failed(error: KeyError) -> PrewriteResponse {
    PrewriteResponse { errors: vec![error], ..Default::default() }
}

/// Returns the reason why a mutation cannot be prewritten, if there is one. `lock` is the existing lock on its key.
pub(super) fn prewrite_conflict(
    reader: &Reader<'_>,
    request: &PrewriteRequest,
    mutation: &Mutation,
    lock: Option<Lock>,
    row_blocker: RowBlocker<'_>,
) -> Result<Option<PrewriteConflict>, MvccError> {
    let key = &mutation.key;
    let start_ts = Timestamp(request.start_ts);
    if let Some(lock) = lock {
        return Ok(Some(match lock.start_ts == start_ts {
            // A retried prewrite that finds its own lock expects the kind that it asks for, async or two-phase. A
            // mismatch is corruption, unless the leader may have fallen back from 1PC or async commit to two-phase.
            true if lock.secondaries.is_some() != request.async_commit
                && !request.try_one_pc
                && (lock.secondaries.is_some() || (request.validated_ts == 0 && !request.needs_lock_lease)) =>
            {
                return Err(MvccError::corrupt(key, "one transaction has locks of two kinds"));
            }
            true => {
                let min_commit_ts = lock.min_commit_ts;
                let decides = lock.secondaries.is_some();
                PrewriteConflict::OwnLock(OwnLock { min_commit_ts, is_async_commit: decides })
            }
            false => PrewriteConflict::Error(Kind::Locked(lock.to_wire(key))),
        }));
    }
    // Two-phase commit checks for a rollback record only on the primary, which decides the outcome of all other locks.
    // In an async commit every lock helps to decide the outcome, so every key is checked.
    let decides = *key == request.primary || request.async_commit;
    if decides && reader.is_rolled_back(key, start_ts)? {
        return Ok(Some(PrewriteConflict::Error(Kind::Aborted(Aborted { start_ts: start_ts.0 }))));
    }
    if let Some(owner) = row_blocker(mutation) {
        return Ok(Some(PrewriteConflict::Error(Kind::RowLocked(RowLocked { key: key.clone(), owner: owner.0 }))));
    }
    let seen_ts = if mutation.seen_ts == 0 { start_ts } else { Timestamp(mutation.seen_ts) };
    if reader.has_no_commit_after(seen_ts) && mutation.kind() != MutationKind::Insert && !mutation.is_speculative {
        return Ok(None);
    }
    let newest = reader.newest(key)?;
    let conflict = |(other_start_ts, commit_ts): (Timestamp, Timestamp)| {
        let conflict_start_ts = other_start_ts.0;
        let conflict_commit_ts = commit_ts.0;
        let conflict = WriteConflict { key: key.clone(), start_ts: start_ts.0, conflict_start_ts, conflict_commit_ts };
        Ok(Some(PrewriteConflict::Error(Kind::Conflict(conflict))))
    };
    // A speculative write is based on a version that was read from a follower. If the leader's newest version is older
    // or missing, the row was deleted and garbage-collected since. That is a conflict.
    if mutation.is_speculative && newest.is_none_or(|newest| newest.commit_ts.0 < mutation.seen_ts) {
        return conflict((Timestamp::ZERO, Timestamp::ZERO));
    }
    let Some(newest) = newest else { return Ok(None) };
    if mutation.kind() == MutationKind::Insert {
        let exists = match newest.kind {
            WriteKind::Put => true,
            WriteKind::Delete => false,
            WriteKind::Lock => reader.exists(key)?,
        };
        // Report a duplicate even if the row appeared after the snapshot: a retry would fail the same way.
        if exists {
            return Ok(Some(PrewriteConflict::Error(Kind::AlreadyExists(AlreadyExists { key: key.clone() }))));
        }
    }

    if newest.commit_ts > seen_ts { conflict((newest.start_ts, newest.commit_ts)) } else { Ok(None) }
}

fn write(
    batch: &mut Batch,
    request: &PrewriteRequest,
    mutation: &Mutation,
    mode: PrewriteMode,
    min_commit_ts: Timestamp,
) {
    let (kind, value) = kind_and_value(mutation);
    let start_ts = Timestamp(request.start_ts);
    match mode {
        PrewriteMode::OnePc(commit_ts) => {
            let record = full_record(kind, start_ts, mutation.row_end.as_deref(), &mutation.history, &value);
            batch.put(Cf::Data, codec::versioned(&mutation.key, commit_ts), record);
        }
        PrewriteMode::Locks | PrewriteMode::Async(_) => {
            let ttl_ms = request.ttl_ms;
            let primary = request.primary.clone();
            let secondaries = matches!(mode, PrewriteMode::Async(_))
                .then(|| if mutation.key == primary { request.secondaries.clone() } else { Vec::new() });
            let spilled = None;
            let row_end = mutation.row_end.clone();
            let history = mutation.history.clone();
            let lock = Lock {
                kind,
                start_ts,
                ttl_ms,
                min_commit_ts,
                primary,
                value,
                secondaries,
                is_run_entry: false,
                spilled,
                row_end,
                history,
            };
            batch.put(Cf::Lock, mutation.key.clone(), lock.encode());
        }
    }
}

pub(super) fn kind_and_value(mutation: &Mutation) -> (WriteKind, Bytes) {
    let kind = mutation.kind().into();
    (kind, if kind == WriteKind::Put { mutation.value.clone() } else { Bytes::new() })
}

fn committed_response(commit_ts: Timestamp) -> PrewriteResponse {
    PrewriteResponse { one_pc_commit_ts: commit_ts.0, ..Default::default() }
}

fn error_response(kind: Kind) -> PrewriteResponse {
    prewrite_failed(key_error(kind))
}
