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

use super::{outcome::key_error, runs::RunLockBuilder};
use crate::storage::{
    codec,
    mvcc::{Lock, MvccError, Reader, WriteKind, version::full_record},
};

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
pub(super) struct EarlierAttemptLock {
    /// The lock's minimum commit timestamp.
    min_commit_ts: Timestamp,
    /// Whether it is an async-commit lock.
    is_async_commit: bool,
}

/// The reason why a key is not prewritten.
pub(super) enum PrewriteConflict {
    /// The transaction has already locked the key.
    OwnLock(EarlierAttemptLock),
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

    // Check every key before writing any, so that all succeed or none.
    let mut own_locks = vec![None; request.mutations.len()];
    for (mutation, own_lock) in request.mutations.iter().zip(&mut own_locks) {
        match prewrite_conflict(reader, request, mutation, reader.lock(&mutation.key)?, row_blocker)? {
            None => {}
            Some(PrewriteConflict::OwnLock(lock)) => *own_lock = Some(lock),
            Some(PrewriteConflict::Error(kind)) => {
                // The conflict may be with this transaction's own commit, by an attempt whose response was lost.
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
    let lowest_commit_ts = match mode {
        PrewriteMode::Locks => Timestamp(request.min_commit_ts).max(start_ts.next()),
        PrewriteMode::OnePc(commit_ts) | PrewriteMode::Async(commit_ts) => commit_ts,
    };
    // The client may have set a bound (0 for none) below which the transaction has to commit.
    if request.max_commit_ts != 0 && lowest_commit_ts.0 >= request.max_commit_ts {
        let fenced = CommitFenced { max_commit_ts: request.max_commit_ts, needed_commit_ts: lowest_commit_ts.0 };
        return Ok((Batch::default(), error_response(Kind::CommitFenced(fenced))));
    }

    let mut batch = Batch::default();
    let mut packer = RunLockBuilder::new(request);
    // Locks from an earlier attempt keep their `min_commit_ts`, because other clients may already have relied on it.
    let new_lock =
        EarlierAttemptLock { min_commit_ts: lowest_commit_ts, is_async_commit: matches!(mode, PrewriteMode::Async(_)) };
    let mut min_commit_ts = Timestamp::ZERO;
    let mut all_locks_are_async = true;
    for (mutation, own_lock) in request.mutations.iter().zip(own_locks) {
        let effective_lock = own_lock.unwrap_or(new_lock);
        min_commit_ts = min_commit_ts.max(effective_lock.min_commit_ts);
        all_locks_are_async &= effective_lock.is_async_commit;
        if own_lock.is_some() {
            continue;
        }

        // Two-phase locks may be packed into runs: records that lock many keys at once.
        if mode == PrewriteMode::Locks && request.allows_runs {
            packer.push(&mutation.key, mutation.into());
        } else {
            put_lock_or_version(&mut batch, request, mutation, mode, lowest_commit_ts);
        }
    }
    packer.add_locks_to_batch(reader, &mut batch)?;

    let response = match mode {
        PrewriteMode::OnePc(commit_ts) => committed_response(commit_ts),
        PrewriteMode::Locks | PrewriteMode::Async(_) => {
            PrewriteResponse { min_commit_ts: min_commit_ts.0, undecided: !all_locks_are_async, ..Default::default() }
        }
    };
    Ok((batch, response))
}

/// Returns the response to a prewrite whose `start_ts` is below the GC safe point. That is the error `refusal`, unless
/// an earlier attempt has already committed the transaction.
pub fn prewrite_too_old(
    reader: &Reader<'_>,
    request: &PrewriteRequest,
    refusal: KeyError,
) -> Result<PrewriteResponse, MvccError> {
    for mutation in &request.mutations {
        if let Some(commit_ts) = reader.commit_of(&mutation.key, Timestamp(request.start_ts))? {
            return Ok(committed_response(commit_ts));
        }
    }
    Ok(prewrite_failed(refusal))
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
        if lock.start_ts != start_ts {
            return Ok(Some(PrewriteConflict::Error(Kind::Locked(lock.to_wire(key)))));
        }
        return Ok(Some(PrewriteConflict::OwnLock(check_own_lock(key, &lock, request)?)));
    }

    // Two-phase commit checks for a rollback record only on the primary, which decides the outcome of all other locks.
    // In an async commit every lock helps to decide the outcome, so every key is checked.
    let decides_outcome = *key == request.primary || request.async_commit;
    if decides_outcome && reader.is_rolled_back(key, start_ts)? {
        return Ok(Some(PrewriteConflict::Error(Kind::Aborted(Aborted { start_ts: start_ts.0 }))));
    }

    if let Some(owner) = row_blocker(mutation) {
        return Ok(Some(PrewriteConflict::Error(Kind::RowLocked(RowLocked { key: key.clone(), owner: owner.0 }))));
    }

    // An insert and a speculative write need the key's newest version even if nothing was committed since.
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
            // A version that only records a lock says nothing about the value, so look at the older ones.
            WriteKind::Lock => reader.exists(key)?,
        };
        // Report a duplicate even if the row appeared after the snapshot: a retry would fail the same way.
        if exists {
            return Ok(Some(PrewriteConflict::Error(Kind::AlreadyExists(AlreadyExists { key: key.clone() }))));
        }
    }

    if newest.commit_ts > seen_ts { conflict((newest.start_ts, newest.commit_ts)) } else { Ok(None) }
}

/// Checks the lock that an earlier attempt of `request` has left on `key`. It must be of the kind that the request asks
/// for, async or two-phase, unless the leader may have fallen back from 1PC or async commit to two-phase.
fn check_own_lock(key: &[u8], lock: &Lock, request: &PrewriteRequest) -> Result<EarlierAttemptLock, MvccError> {
    let is_async_commit = lock.secondaries.is_some();
    let may_have_fallen_back =
        request.try_one_pc || (!is_async_commit && (request.validated_ts != 0 || request.needs_lock_lease));
    if is_async_commit != request.async_commit && !may_have_fallen_back {
        return Err(MvccError::corrupt(key, "one transaction has locks of two kinds"));
    }
    Ok(EarlierAttemptLock { min_commit_ts: lock.min_commit_ts, is_async_commit })
}

/// Adds the record of one mutation to `batch`: a version for a 1PC, and otherwise a lock.
fn put_lock_or_version(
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
            // A list marks the lock of an async commit. Only the primary's list names the other keys.
            let secondaries = match mode {
                PrewriteMode::Async(_) if mutation.key == request.primary => Some(request.secondaries.clone()),
                PrewriteMode::Async(_) => Some(Vec::new()),
                PrewriteMode::Locks | PrewriteMode::OnePc(_) => None,
            };
            let lock = Lock {
                kind,
                start_ts,
                ttl_ms: request.ttl_ms,
                min_commit_ts,
                primary: request.primary.clone(),
                value,
                secondaries,
                is_run_entry: false,
                spilled: None,
                row_end: mutation.row_end.clone(),
                history: mutation.history.clone(),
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
