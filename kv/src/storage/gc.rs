//! Garbage collection: finds the versions and rollback records that are no longer needed. It only reads an engine
//! snapshot.
//!
//! No transaction reads or prewrites below the safe point, and no lock is left that could commit below it. So the
//! versions at or below it are final, and one version of each key is enough:
//!
//! ```text
//!   safe point 50      versions of a key, newest first          retained         deleted, in this order
//!   a                  60: put   40: put   30: delete  20: put  60, 40           30, 20
//!   b                  60: put   40: delete  30: put   20: put  60               30, 20, then 40
//!   c                  40: lock  30: put                        30               40
//! ```
//!
//! A delete marker is deleted after the versions that it hides; otherwise they would become visible in between. Later
//! writes do not change which records are garbage, so a sweep may pause and resume on a later snapshot.

use bytes::Bytes;
use proto::{Cf, Timestamp};
use raftstore::engine::Snapshot;

use super::{
    codec,
    mvcc::{
        MvccError, Version, WriteKind,
        lock::{LockCfRecord, decode, is_rollback},
    },
};

/// The limits of one step of a garbage collection sweep.
#[derive(Clone, Copy, Debug)]
pub struct PageLimit {
    /// Maximum number of records that one step of the sweep examines.
    pub records: usize,
    /// Maximum number of garbage records that one step returns. The last step of a range may exceed it by one.
    pub garbage: usize,
}

/// The records that one step of a garbage collection sweep has found, in the order in which they must be deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The engine keys to delete.
    pub garbage: Vec<(Cf, Bytes)>,
    /// The number of records that the step has examined.
    pub records: usize,
    /// The engine key to resume at, or `None` if the range is done.
    pub resume: Option<Bytes>,
}

/// A scan for garbage among the versions of a range.
#[derive(Debug)]
pub struct GcSweep {
    safe_point: Timestamp,
    /// A planted bug for tests: deletes delete markers before the versions that they hide.
    deletes_tombstones_first: bool,
    /// The current user key; empty before the first.
    current_key: Vec<u8>,
    /// Whether the sweep has passed the version of the current key that is visible at the safe point. All older
    /// versions are garbage.
    passed_visible_version: bool,
    /// The engine key of a delete marker that is garbage, but still hides older versions of the current key. It must be
    /// deleted after those versions.
    pending_tombstone: Option<Bytes>,
    /// The commit timestamp of the current key's next newer version, if that is above the safe point.
    newer_version_commit_ts: Option<Timestamp>,
    next_garbage_ts: Option<Timestamp>,
}

impl GcSweep {
    /// Creates a sweep that finds the garbage at `safe_point`.
    pub fn new(safe_point: Timestamp) -> Self {
        GcSweep {
            safe_point,
            deletes_tombstones_first: false,
            current_key: Vec::new(),
            passed_visible_version: false,
            pending_tombstone: None,
            newer_version_commit_ts: None,
            next_garbage_ts: None,
        }
    }

    /// For tests: injects a bug that removes delete markers before the older versions that they hide.
    #[must_use]
    pub fn markers_first(mut self, deletes_tombstones_first: bool) -> Self {
        self.deletes_tombstones_first = deletes_tombstones_first;
        self
    }

    /// Returns the lowest safe point at which a retained version becomes garbage, or `None` if none does without
    /// further writes. Call it after the sweep is done.
    pub fn next_garbage(&self) -> Option<Timestamp> {
        self.next_garbage_ts
    }

    /// Continues the sweep over the engine keys `from..end`. An empty `end` means unbounded.
    pub fn page(
        &mut self,
        snapshot: &dyn Snapshot,
        from: &[u8],
        end: &[u8],
        limit: PageLimit,
    ) -> Result<Page, MvccError> {
        let mut page = Page::default();
        let mut cursor = snapshot.cursor(Cf::Data, from, end);
        let mut is_valid = cursor.seek_to_first()?;
        while is_valid {
            if page.records >= limit.records || page.garbage.len() >= limit.garbage {
                page.resume = Some(Bytes::copy_from_slice(cursor.key()));
                return Ok(page);
            }
            page.records += 1;
            self.visit_version(cursor.key(), cursor.value(), &mut page.garbage)?;
            is_valid = cursor.next()?;
        }
        self.finish_current_key(&mut page.garbage);
        Ok(page)
    }

    /// Adds one version to `garbage` if no read at or above the safe point needs it. The versions of a key must arrive
    /// newest first.
    fn visit_version(
        &mut self,
        engine_key: &[u8],
        record: &[u8],
        garbage: &mut Vec<(Cf, Bytes)>,
    ) -> Result<(), MvccError> {
        let Some((user_key, commit_ts)) = codec::split_versioned(engine_key) else {
            return Err(MvccError::corrupt(engine_key, "too short for a versioned key"));
        };

        if self.current_key != user_key {
            self.finish_current_key(garbage);
            self.current_key.clear();
            self.current_key.extend_from_slice(user_key);
        }

        let kind = Version::decode(user_key, record)?.kind;
        let is_retained = commit_ts > self.safe_point || (kind == WriteKind::Put && !self.passed_visible_version);
        // A kept version becomes garbage once the safe point reaches the key's next newer version. Record that time.
        if let Some(newer_version_commit_ts) = self.newer_version_commit_ts.take_if(|_| is_retained) {
            self.note_future_garbage(newer_version_commit_ts);
        }

        if commit_ts > self.safe_point {
            self.newer_version_commit_ts = Some(commit_ts);
            // A version without a value is itself garbage once the safe point reaches it.
            if kind != WriteKind::Put {
                self.note_future_garbage(commit_ts);
            }
            return Ok(());
        }

        // At or below the safe point, only the newest value stays. A delete marker waits for the versions that it
        // hides.
        let key = Bytes::copy_from_slice(engine_key);
        match kind {
            WriteKind::Put if !self.passed_visible_version => self.passed_visible_version = true,
            WriteKind::Delete if !self.passed_visible_version && !self.deletes_tombstones_first => {
                self.passed_visible_version = true;
                debug_assert!(
                    self.pending_tombstone.is_none(),
                    "the previous key's delete marker is already in the garbage"
                );
                self.pending_tombstone = Some(key);
            }
            WriteKind::Delete => {
                self.passed_visible_version = true;
                garbage.push((Cf::Data, key));
            }
            WriteKind::Put | WriteKind::Lock => garbage.push((Cf::Data, key)),
        }
        Ok(())
    }

    /// Finishes the current key. Its delete marker can go now, after the versions that it hides.
    fn finish_current_key(&mut self, garbage: &mut Vec<(Cf, Bytes)>) {
        if let Some(tombstone) = self.pending_tombstone.take() {
            garbage.push((Cf::Data, tombstone));
        }
        self.passed_visible_version = false;
        self.newer_version_commit_ts = None;
    }

    fn note_future_garbage(&mut self, ts: Timestamp) {
        self.next_garbage_ts = Some(self.next_garbage_ts.map_or(ts, |earliest| earliest.min(ts)));
    }
}

/// Finds the rollback records in `from..end` of transactions that began below `safe_point`. They are obsolete, because
/// stores refuse the prewrites of such transactions anyway. Also returns the lowest `start_ts` among the rollback
/// records that are kept.
pub fn rollbacks(
    snapshot: &dyn Snapshot,
    from: &[u8],
    end: &[u8],
    safe_point: Timestamp,
    limit: PageLimit,
) -> Result<(Page, Option<Timestamp>), MvccError> {
    let mut page = Page::default();
    let mut oldest_retained_ts = None::<Timestamp>;
    let mut cursor = snapshot.cursor(Cf::Lock, from, end);
    let mut is_valid = cursor.seek_to_first()?;
    while is_valid {
        if page.records >= limit.records || page.garbage.len() >= limit.garbage {
            page.resume = Some(Bytes::copy_from_slice(cursor.key()));
            break;
        }
        page.records += 1;

        if is_rollback(cursor.value()) {
            let Some((_, start_ts)) = codec::split_versioned(cursor.key()) else {
                return Err(MvccError::corrupt(cursor.key(), "too short for a rollback record"));
            };
            if start_ts < safe_point {
                page.garbage.push((Cf::Lock, Bytes::copy_from_slice(cursor.key())))
            } else {
                oldest_retained_ts = Some(oldest_retained_ts.map_or(start_ts, |earliest| earliest.min(start_ts)))
            }
        } else if raftstore::engine::run::user_key(cursor.key(), cursor.value()).is_none()
            // Any other record but a run (packed locks) is decoded, only to detect damage.
            && let LockCfRecord::Rollback = decode(cursor.key(), cursor.value())?
        {
            return Err(MvccError::corrupt(cursor.key(), "a rollback record of two forms"));
        }

        is_valid = cursor.next()?;
    }
    Ok((page, oldest_retained_ts))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::KeyRange;
    use raftstore::engine::{Engine, WriteBatch, WriteOp, memory::MemoryEngine};

    use crate::storage::mvcc::{
        BypassedLocks, Reader, lock,
        scan::{PageEnd, ScanSpec, scan_page},
        version::record,
    };

    use super::*;

    const KEYS: [&[u8]; 3] = [b"a", b"b", b"c"];
    const HORIZON: u64 = 12;

    fn kind(byte: u8) -> WriteKind {
        [WriteKind::Put, WriteKind::Delete, WriteKind::Lock][usize::from(byte)]
    }

    fn filled(writes: &[(usize, u64, u8)]) -> MemoryEngine {
        let engine = MemoryEngine::new();
        for &(key, ts, byte) in writes {
            let value = format!("{key}@{ts}");
            let value = if kind(byte) == WriteKind::Put { value.as_bytes() } else { b"" };
            let stored = record(kind(byte), Timestamp(ts).prev(), value);
            let op = WriteOp::Put(Cf::Data, codec::versioned(KEYS[key], Timestamp(ts)), stored);
            engine.write(WriteBatch { ops: vec![op] }).unwrap();
        }
        engine
    }

    /// Returns the rows visible at each timestamp from `from` on, and checks that gets and scans in both directions
    /// agree.
    fn seen(engine: &MemoryEngine, from: u64) -> Vec<Vec<(Bytes, Bytes)>> {
        let snapshot = engine.snapshot();
        let at = |ts: u64| {
            let read_ts = Timestamp(ts);
            let scanned = |reverse| {
                let spec = ScanSpec { read_ts, limit: u64::MAX, max_bytes: u64::MAX, reverse, changed_after: None };
                let mut rows = Vec::new();
                let row = |key: &[u8], value: &[u8]| {
                    rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                    Ok(())
                };
                let (end, _) =
                    scan_page(&*snapshot, &KeyRange::default(), spec, &BypassedLocks::default(), row).unwrap();
                assert_eq!(end, PageEnd::Done);
                rows.sort();
                rows
            };
            let reader = Reader::new(&*snapshot);
            let got = |key: &&'static [u8]| Some((Bytes::from_static(key), reader.get(key, read_ts).unwrap()?));
            let rows: Vec<_> = KEYS.iter().filter_map(got).collect();
            assert!(rows == scanned(false) && rows == scanned(true));
            rows
        };
        (from..=HORIZON).map(at).collect()
    }

    fn remove(engine: &MemoryEngine, garbage: &[(Cf, Bytes)]) {
        let ops = garbage.iter().map(|(cf, key)| WriteOp::Delete(*cf, key.clone())).collect();
        engine.write(WriteBatch { ops }).unwrap();
    }

    fn count(engine: &MemoryEngine) -> usize {
        let snapshot = engine.snapshot();
        let mut cursor = snapshot.cursor(Cf::Data, b"", b"");
        let mut is_valid = cursor.seek_to_first().unwrap();
        let mut count = 0;
        while is_valid {
            count += 1;
            is_valid = cursor.next().unwrap();
        }
        count
    }

    /// Collects garbage in steps of `size` records, and calls `check` after each deleted record.
    fn collect(engine: &MemoryEngine, mut sweep: GcSweep, size: usize, check: impl Fn()) -> Option<Timestamp> {
        let mut from = Bytes::new();
        loop {
            let limit = PageLimit { records: size, garbage: size };
            let page = sweep.page(&*engine.snapshot(), &from, b"", limit).unwrap();
            for one in &page.garbage {
                remove(engine, std::slice::from_ref(one));
                check();
            }
            match page.resume {
                Some(key) => from = key,
                None => return sweep.next_garbage(),
            }
        }
    }

    fn writes() -> impl Strategy<Value = Vec<(usize, u64, u8)>> {
        proptest::collection::vec((0..KEYS.len(), 1..HORIZON, 0u8..3), 0..20)
    }

    proptest! {
        #[test]
        fn nobody_at_or_above_the_safe_point_sees_a_difference(writes in writes(), safe_point in 1..HORIZON, size in 1usize..5) {
            let engine = filled(&writes);
            let before = seen(&engine, safe_point);
            let sweep = GcSweep::new(Timestamp(safe_point));
            let next = collect(&engine, sweep, size, || assert_eq!(before, seen(&engine, safe_point)));
            // No garbage is left at this safe point, and new garbage appears exactly at `next_garbage`.
            let left = count(&engine);
            collect(&engine, GcSweep::new(Timestamp(safe_point)), size, || panic!("something was left"));
            let until = next.map_or(HORIZON, |ts| ts.0 - 1).max(safe_point);
            collect(&engine, GcSweep::new(Timestamp(until)), size, || panic!("something goes before it was promised"));
            if let Some(ts) = next {
                collect(&engine, GcSweep::new(ts), size, || ());
                prop_assert!(count(&engine) < left);
            }
        }

        #[test]
        fn in_the_end_the_values_are_left(writes in writes(), size in 1usize..5) {
            let engine = filled(&writes);
            let values = seen(&engine, HORIZON)[0].len();
            collect(&engine, GcSweep::new(Timestamp(HORIZON)), size, || ());
            prop_assert_eq!(count(&engine), values);
        }
    }

    #[test]
    fn a_marker_that_goes_first_is_noticed() {
        let engine = filled(&[(0, 3, 0), (0, 5, 1)]);
        let before = seen(&engine, 5);
        let differs = std::cell::Cell::new(false);
        let sweep = GcSweep::new(Timestamp(5)).markers_first(true);
        collect(&engine, sweep, 9, || differs.set(differs.get() || before != seen(&engine, 5)));
        assert!(differs.get());
    }

    #[test]
    fn rollbacks_below_go_and_locks_stay() {
        let engine = MemoryEngine::new();
        let lock = lock::Lock {
            kind: WriteKind::Put,
            start_ts: Timestamp(3),
            ttl_ms: 1,
            min_commit_ts: Timestamp(4),
            primary: Bytes::from_static(b"a"),
            value: Bytes::new(),
            secondaries: None,
            is_run_entry: false,
            row_end: None,
            history: Bytes::new(),
            spilled: None,
        };

        let rollback = |ts| WriteOp::Put(Cf::Lock, codec::versioned(b"a", Timestamp(ts)), lock::rollback_record());
        let ops = vec![
            WriteOp::Put(Cf::Lock, Bytes::from_static(b"a"), lock.encode()),
            rollback(4),
            rollback(5),
            rollback(7),
        ];
        engine.write(WriteBatch { ops }).unwrap();

        let limit = PageLimit { records: 9, garbage: 9 };
        let (page, oldest_retained_ts) = rollbacks(&*engine.snapshot(), b"", b"", Timestamp(5), limit).unwrap();
        assert_eq!(page.garbage, [(Cf::Lock, codec::versioned(b"a", Timestamp(4)))]);
        assert_eq!(oldest_retained_ts, Some(Timestamp(5)));
    }
}
