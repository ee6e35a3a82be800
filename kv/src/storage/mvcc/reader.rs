//! Point reads of a key's versions and locks, from an engine snapshot.

use std::cell::RefCell;

use bytes::Bytes;
use proto::{
    Cf, KeyRange, Timestamp,
    wire::{LockRecord, RowEnd},
};
use raftstore::engine::{
    Snapshot,
    run::{Run, RunIndex, RunLookup, lock_cursor},
};
use smallvec::SmallVec;

use super::{
    error::MvccError,
    lock::{self, Lock, LockCfRecord, WriteKind},
    spilled::OwnWrite,
    version::Version,
    version_cursor::{STEPS_BEFORE_SEEK, VersionCursor},
};
use crate::storage::codec;

/// The transactions whose locks do not block a read.
#[derive(Clone, Debug, Default)]
pub struct BypassedLocks {
    /// Set if the reading transaction has stored uncommitted writes as locks, as large transactions do. Holds its start
    /// timestamp, and the sequence number of the last write that the read may see.
    pub own: Option<(Timestamp, u64)>,
    /// The start timestamps of transactions that are known to commit only above the read's snapshot.
    pub passed: Vec<u64>,
    /// The start and commit timestamps of transactions that are known to be committed.
    pub commits: Vec<(Timestamp, Timestamp)>,
}

/// The effect of a lock on a read.
pub enum LockCheck {
    /// The lock blocks the read until it is resolved.
    Blocked(LockRecord),
    /// The read sees the write in the lock: its own, or one that is known to be committed.
    Own(OwnWrite),
    /// The lock does not affect the read.
    Nothing,
}

impl BypassedLocks {
    /// Returns the effect of the lock on `key` on a read at `ts`.
    pub fn check_lock(&self, key: &[u8], lock: &Lock, ts: Timestamp) -> LockCheck {
        if let Some((own_start_ts, generation)) = self.own
            && own_start_ts == lock.start_ts
        {
            return LockCheck::Own(lock.own(generation));
        }
        if !lock.blocks_read_at(ts) || self.passed.contains(&lock.start_ts.0) {
            return LockCheck::Nothing;
        }

        // The lock of a committed transaction is as good as its version.
        match self.commits.iter().find(|(start_ts, _)| *start_ts == lock.start_ts) {
            Some((_, commit_ts)) if *commit_ts <= ts => LockCheck::Own(lock.own(u64::MAX)),
            Some(_) => LockCheck::Nothing,
            None => LockCheck::Blocked(lock.to_wire(key)),
        }
    }
}

/// The metadata of a key's newest committed version, without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewestWrite {
    /// The timestamp at which the version was committed.
    pub commit_ts: Timestamp,
    /// The start timestamp of the writing transaction.
    pub start_ts: Timestamp,
    /// Whether the version is a put, a delete, or no change.
    pub kind: WriteKind,
}

/// The newest state of a key that has no lock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LatestState {
    /// The newest write; `None` for a key without versions.
    pub newest: Option<NewestWrite>,
    /// The current value; `None` for a key without a row.
    pub value: Option<Bytes>,
    /// A timestamp since which the key has held the same row: it was only updated, not deleted or moved. `None` if
    /// unknown. This saves searching the many versions of a hot row for a delete.
    pub same_row_since: Option<Timestamp>,
}

/// A request with at least this many keys reads them all with one cursor. For fewer keys, a cursor per key is faster,
/// because it can use the engine's Bloom filters.
const MIN_KEYS_FOR_SHARED_CURSOR: usize = if cfg!(test) { 2 } else { 16 };

/// A request with at least this many keys reads their locks with one cursor. For fewer it does not pay, because the
/// cursor steps over the tombstones of all recent locks between them.
const MIN_KEYS_FOR_LOCK_CURSOR: usize = if cfg!(test) { 3 } else { 512 };

/// Reads keys of one snapshot.
pub struct Reader<'a> {
    pub(super) snapshot: &'a dyn Snapshot,
    version_cursor: Option<RefCell<VersionCursor<'a>>>,
    single_lock_cursor: Option<RefCell<VersionCursor<'a>>>,
    run_lookup: RefCell<RunLookup<'a>>,
    /// No key of the request has a version above this timestamp, if it is known.
    commit_ts_upper_bound: Option<Timestamp>,
    cached_key_states: Vec<(Bytes, LatestState)>,
}

impl<'a> Reader<'a> {
    /// Creates a reader over an engine snapshot.
    pub fn new(snapshot: &'a dyn Snapshot) -> Self {
        Reader {
            snapshot,
            version_cursor: None,
            single_lock_cursor: None,
            run_lookup: RunLookup::new(snapshot).into(),
            commit_ts_upper_bound: None,
            cached_key_states: Vec::new(),
        }
    }

    /// Creates a reader that is optimized for `keys`. Any key can be read, but many keys are read fastest in ascending
    /// order.
    pub fn for_keys(snapshot: &'a dyn Snapshot, keys: &[Bytes]) -> Self {
        let shared_cursor = |cf, min_keys| match keys {
            [first, .., last] if keys.len() >= min_keys && first < last => {
                Some(RefCell::new(VersionCursor::new(snapshot, cf, first, last)))
            }
            _ => None,
        };
        Reader {
            version_cursor: shared_cursor(Cf::Data, MIN_KEYS_FOR_SHARED_CURSOR),
            single_lock_cursor: shared_cursor(Cf::Lock, MIN_KEYS_FOR_LOCK_CURSOR),
            ..Reader::new(snapshot)
        }
    }

    /// Tells the reader that no key of the request has a version above `max_commit_ts`.
    pub fn with_max_commit_ts(self, max_commit_ts: Option<Timestamp>) -> Self {
        Reader { commit_ts_upper_bound: max_commit_ts, ..self }
    }

    /// Returns whether it is known, without a look-up, that no key of the request has a version above `ts`.
    pub fn has_no_commit_after(&self, ts: Timestamp) -> bool {
        self.commit_ts_upper_bound.is_some_and(|max_commit_ts| max_commit_ts <= ts)
    }

    /// Returns the bounds of the snapshot's run locks.
    pub fn runs(&self) -> &'a RunIndex {
        self.snapshot.runs()
    }

    /// Returns the run that is stored under `run_key`.
    pub fn run(&self, run_key: &Bytes) -> Result<Option<Run>, MvccError> {
        Ok(Run::read(self.snapshot, run_key)?)
    }

    /// Returns the key of the run that locks `key`, if any.
    pub fn run_key_of(&self, key: &[u8]) -> Result<Option<Bytes>, MvccError> {
        Ok(self.run_lookup.borrow_mut().find(key)?.map(|(run, _)| run.key.clone()))
    }

    /// Gives the reader the newest state of some keys, for example from the row cache, so that it need not look them
    /// up. `latest_states` must be sorted, and agree with the snapshot.
    pub fn knowing(self, latest_states: Vec<(Bytes, LatestState)>) -> Self {
        debug_assert!(latest_states.is_sorted_by(|(a, _), (b, _)| a <= b), "the states are searched by key");
        Reader { cached_key_states: latest_states, ..self }
    }

    fn cached_key_state(&self, key: &[u8]) -> Option<&LatestState> {
        let position = self.cached_key_states.binary_search_by(|(candidate, _)| candidate[..].cmp(key)).ok()?;
        Some(&self.cached_key_states[position].1)
    }

    /// Returns the lock on `key`, if there is one.
    pub fn lock(&self, key: &[u8]) -> Result<Option<Lock>, MvccError> {
        // Only keys without a lock have a cached state.
        if self.cached_key_state(key).is_some() {
            return Ok(None);
        }

        // The key's lock is either an entry of a run (one record that locks many keys), or a record of its own.
        if let Some((run, entry)) = self.run_lookup.borrow_mut().find(key)? {
            let mut record = Vec::new();
            run.value_into(entry, &mut record);
            return lock::expect_lock(key, &record).map(Some);
        }

        let lock =
            match self.single_lock_cursor.as_ref().map(RefCell::borrow_mut).filter(|cursor| cursor.range_contains(key))
            {
                Some(mut cursor) => cursor
                    .seek(key)?
                    .filter(|(lock_key, _)| *lock_key == key)
                    .map(|(_, record)| lock::expect_lock(key, record)),
                None => self.snapshot.get(Cf::Lock, key)?.map(|record| lock::expect_lock(key, &record)),
            };
        lock.transpose()
    }

    /// Returns whether the key has a rollback record of transaction `start_ts`.
    pub fn is_rolled_back(&self, key: &[u8], start_ts: Timestamp) -> Result<bool, MvccError> {
        Ok(self.snapshot.get(Cf::Lock, &codec::versioned(key, start_ts))?.is_some())
    }

    /// Returns the value visible at `ts`, ignoring locks.
    pub fn get(&self, key: &[u8], ts: Timestamp) -> Result<Option<Bytes>, MvccError> {
        let mut value = None;
        self.visit_versions(key, ts, Timestamp::ZERO, |_, version| {
            if version.kind == WriteKind::Put {
                value = Some(Bytes::copy_from_slice(version.value));
            }
            // A version that only records a lock has no value, so the search goes on.
            version.kind == WriteKind::Lock
        })?;
        Ok(value)
    }

    /// Returns the value that a read at `ts` sees, or the lock that blocks it.
    pub fn read(
        &self,
        key: &[u8],
        ts: Timestamp,
        bypass: &BypassedLocks,
    ) -> Result<Result<Option<Bytes>, LockRecord>, MvccError> {
        let check = self.lock(key)?.map_or(LockCheck::Nothing, |lock| bypass.check_lock(key, &lock, ts));
        Ok(match check {
            LockCheck::Blocked(lock) => Err(lock),
            LockCheck::Own(OwnWrite::Value(value)) => Ok(Some(value)),
            LockCheck::Own(OwnWrite::Gone) => Ok(None),
            LockCheck::Own(OwnWrite::Unchanged) | LockCheck::Nothing => Ok(self.get(key, ts)?),
        })
    }

    /// The newest write of a key, of any kind.
    pub fn newest(&self, key: &[u8]) -> Result<Option<NewestWrite>, MvccError> {
        if let Some(latest) = self.cached_key_state(key) {
            return Ok(latest.newest);
        }

        let mut newest = None;
        self.visit_versions(key, Timestamp::MAX, Timestamp::ZERO, |commit_ts, version| {
            newest = Some(NewestWrite { commit_ts, start_ts: version.start_ts, kind: version.kind });
            false
        })?;
        Ok(newest)
    }

    /// Returns the key's last commit timestamp (zero if none) and its current value.
    pub fn newest_value(&self, key: &[u8]) -> Result<(Timestamp, Option<Bytes>), MvccError> {
        if let Some(LatestState { newest, value, .. }) = self.cached_key_state(key) {
            return Ok((newest.map_or(Timestamp::ZERO, |newest| newest.commit_ts), value.clone()));
        }

        let mut newest_ts = Timestamp::ZERO;
        let mut value = None;
        // Versions come newest first. The search passes those that only record a lock, because they have no value.
        self.visit_versions(key, Timestamp::MAX, Timestamp::ZERO, |commit_ts, version| {
            newest_ts = newest_ts.max(commit_ts);
            if version.kind == WriteKind::Put {
                value = Some(Bytes::copy_from_slice(version.value));
            }
            version.kind == WriteKind::Lock
        })?;
        Ok((newest_ts, value))
    }

    /// Finds the first commit after `ts` that deleted the key's row or moved it to another key. Returns that commit's
    /// timestamp and what it did, or `None` if the row is still there.
    pub fn row_end(&self, key: &[u8], ts: Timestamp) -> Result<Option<(Timestamp, Box<RowEnd>)>, MvccError> {
        if self.cached_key_state(key).and_then(|latest| latest.same_row_since).is_some_and(|since| since <= ts) {
            return Ok(None);
        }

        // Versions come newest first, so the last row end that is visited is the first in time.
        let mut oldest = None;
        self.visit_versions(key, Timestamp::MAX, ts.next(), |commit_ts, version| {
            if let Some(end) = version.row_end() {
                oldest = Some((commit_ts, end));
            }
            true
        })?;
        Ok(oldest)
    }

    /// Whether the key has a value now.
    pub fn exists(&self, key: &[u8]) -> Result<bool, MvccError> {
        let mut exists = false;
        self.visit_versions(key, Timestamp::MAX, Timestamp::ZERO, |_, version| {
            exists = version.kind == WriteKind::Put;
            version.kind == WriteKind::Lock
        })?;
        Ok(exists)
    }

    /// Returns the first of the sorted `keys` that already has a value, ignoring values written by the transaction
    /// `own_start_ts`. All keys must be in `range`.
    pub fn first_taken<'k>(
        &self,
        range: &KeyRange,
        keys: impl Iterator<Item = &'k [u8]>,
        own_start_ts: Timestamp,
    ) -> Result<Option<Bytes>, MvccError> {
        let mut cursor = self.snapshot.cursor(Cf::Data, &range.start, &range.end);
        let mut is_valid = cursor.seek_to_first()?;
        for key in keys {
            // Move the cursor to the key's newest version: by a few cheap steps, and then by a seek.
            let mut steps = 0;
            while is_valid && cursor.key() < key {
                steps += 1;
                is_valid = if steps > STEPS_BEFORE_SEEK { cursor.seek(key)? } else { cursor.next()? };
            }
            if !is_valid {
                break;
            }

            let has_version = codec::split_versioned(cursor.key()).is_some_and(|(user_key, _)| user_key == key);
            if has_version && Version::decode(key, cursor.value())?.start_ts != own_start_ts && self.exists(key)? {
                return Ok(Some(Bytes::copy_from_slice(key)));
            }
        }
        Ok(None)
    }

    /// Returns the timestamp at which transaction `start_ts` committed a write of `key`, or `None` if it has not.
    pub fn commit_of(&self, key: &[u8], start_ts: Timestamp) -> Result<Option<Timestamp>, MvccError> {
        let mut own_commit_ts = None;
        self.visit_versions(key, Timestamp::MAX, start_ts.next(), |commit_ts, version| {
            if version.start_ts == start_ts {
                own_commit_ts = Some(commit_ts);
            }
            own_commit_ts.is_none()
        })?;
        Ok(own_commit_ts)
    }

    /// Returns up to `limit` keys of `range` that transaction `start_ts` has locked. Stops once their locks have 4 MiB,
    /// or after `max_visits` lock records. Also returns the key to resume at, if it stopped early.
    pub fn own_locks(
        &self,
        start_ts: Timestamp,
        range: &KeyRange,
        limit: usize,
        max_visits: usize,
    ) -> Result<(Vec<Bytes>, Option<Bytes>), MvccError> {
        /// A commit copies the values of these locks in one batch of the engine, on every replica.
        const MAX_LOCK_BYTES: usize = 4 << 20;

        let mut keys = Vec::new();
        let mut lock_bytes = 0;
        let mut cursor = lock_cursor(self.snapshot, &range.start, &range.end);
        let mut is_valid = cursor.seek_to_first()?;
        let mut visits = 0;
        while is_valid && visits < max_visits && keys.len() < limit && lock_bytes < MAX_LOCK_BYTES {
            if lock::start_ts_of(cursor.value()) == Some(start_ts) {
                lock_bytes += cursor.value().len();
                keys.push(Bytes::copy_from_slice(cursor.key()));
            }
            visits += 1;
            is_valid = cursor.next()?;
        }
        Ok((keys, is_valid.then(|| Bytes::copy_from_slice(cursor.key()))))
    }

    /// Returns the locks in `range` for which `is_wanted` is true. Examines at most `max_visits` lock records. Also
    /// returns the key to resume at, if it stopped early.
    pub fn locks_where(
        &self,
        range: &KeyRange,
        max_visits: usize,
        is_wanted: impl Fn(&Lock) -> bool,
    ) -> Result<(Vec<LockRecord>, Option<Bytes>), MvccError> {
        let mut locks = Vec::new();
        let mut cursor = lock_cursor(self.snapshot, &range.start, &range.end);
        let mut is_valid = cursor.seek_to_first()?;
        for _ in 0..max_visits {
            if !is_valid {
                return Ok((locks, None));
            }
            if let LockCfRecord::Lock(lock) = lock::decode(cursor.key(), cursor.value())?
                && is_wanted(&lock)
            {
                locks.push(lock.to_wire(cursor.key()));
            }
            is_valid = cursor.next()?;
        }
        Ok((locks, is_valid.then(|| Bytes::copy_from_slice(cursor.key()))))
    }

    /// Visits the versions of a key, from the newest at or below `from` down to `to`, while `visit` returns true.
    fn visit_versions(
        &self,
        key: &[u8],
        from: Timestamp,
        to: Timestamp,
        mut visit: impl FnMut(Timestamp, Version<'_>) -> bool,
    ) -> Result<(), MvccError> {
        // An engine key ends with the inverted timestamp, so that newer versions sort first.
        let engine_key = |ts: Timestamp| {
            let mut engine_key = SmallVec::<u8, 128>::from(key);
            engine_key.extend(&(!ts.0).to_be_bytes());
            engine_key
        };

        let lower = engine_key(from);
        // The exclusive upper bound: the engine key right after the version at `to`.
        let mut upper = engine_key(to);
        upper.push(0);

        // Visits one record, and returns whether to continue.
        let mut visit_record = |engine_key: &[u8], value: &[u8]| {
            let (_, commit_ts) = codec::split_versioned(engine_key)
                .filter(|(user_key, _)| *user_key == key)
                .ok_or_else(|| MvccError::corrupt(engine_key, "not a versioned key"))?;
            Ok::<_, MvccError>(visit(commit_ts, Version::decode(key, value)?))
        };

        // A key outside the shared cursor's range gets a cursor of its own.
        let shared_cursor = self.version_cursor.as_ref().map(RefCell::borrow_mut);
        let Some(mut shared_cursor) = shared_cursor.filter(|cursor| cursor.range_contains(key)) else {
            let mut cursor = self.snapshot.group_cursor(&lower, &upper);
            let mut is_valid = cursor.seek(&lower)?;
            while is_valid && visit_record(cursor.key(), cursor.value())? {
                is_valid = cursor.next()?;
            }
            return Ok(());
        };

        let mut target = lower;
        while let Some((engine_key, value)) =
            shared_cursor.seek(&target)?.filter(|(engine_key, _)| **engine_key < *upper)
            && visit_record(engine_key, value)?
        {
            target = SmallVec::from(engine_key);
            target.push(0);
        }
        Ok(())
    }
}
