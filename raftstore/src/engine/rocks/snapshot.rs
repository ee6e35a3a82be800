//! Snapshots of the database, and their cursors.

use std::sync::Arc;

use bytes::Bytes;
use proto::KeyRange;
use rocksdb::{DB, DBRawIterator, ReadOptions, SnapshotWithThreadMode};

use super::{RocksEngine, cf_handle, errors::read_error};
use crate::{
    damage::DamageSlot,
    engine::{Cf, Cursor, EngineError, Snapshot, run::RunIndex},
};

/// A snapshot that keeps its database open.
pub(super) struct RocksSnapshot {
    // This field must be declared before `db`, so that the snapshot is dropped before the database that it borrows.
    snapshot: SnapshotWithThreadMode<'static, DB>,
    lock_run_index: RunIndex,
    corrupt_lock_range: Option<Arc<KeyRange>>,
    db: Arc<DB>,
    detected_corruption: Arc<DamageSlot>,
}

impl RocksSnapshot {
    #[allow(unsafe_code)]
    pub(super) fn new(engine: &RocksEngine, runs: RunIndex) -> Self {
        let db = engine.db.clone();
        let damage = engine.detected_corruption.clone();
        let unreadable_lock_range = engine.unreadable_lock_range.clone();
        let snapshot = db.snapshot();
        // SAFETY: the snapshot borrows the DB behind the Arc, which does not move and which `self.db` keeps alive
        // longer than `self.snapshot` (fields drop in order). The 'static never leaves this struct.
        let snapshot = unsafe {
            std::mem::transmute::<SnapshotWithThreadMode<'_, DB>, SnapshotWithThreadMode<'static, DB>>(snapshot)
        };
        RocksSnapshot {
            snapshot,
            lock_run_index: runs,
            corrupt_lock_range: unreadable_lock_range,
            db,
            detected_corruption: damage,
        }
    }

    /// Fails if a read of `cf` `touches` keys whose runs are unknown.
    fn check_lock_runs_readable(&self, cf: Cf, touches: impl FnOnce(&KeyRange) -> bool) -> Result<(), EngineError> {
        if cf == Cf::Lock && self.corrupt_lock_range.as_deref().is_some_and(touches) {
            return Err(EngineError::Corrupt("a block of locks is damaged".into()));
        }
        Ok(())
    }

    fn cursor_with_options<'a>(&'a self, mut options: ReadOptions, cf: Cf, upper: &[u8]) -> Box<dyn Cursor + 'a> {
        if !upper.is_empty() {
            options.set_iterate_upper_bound(upper);
        }
        let iterator = cf_handle(&self.db, cf).map(|family| self.snapshot.raw_iterator_cf_opt(family, options));
        Box::new(RocksCursor { iterator, detected_corruption: &self.detected_corruption })
    }
}

impl Snapshot for RocksSnapshot {
    fn runs(&self) -> &RunIndex {
        &self.lock_run_index
    }

    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.check_lock_runs_readable(cf, |range| range.contains(key))?;
        let value = self
            .snapshot
            .get_pinned_cf(cf_handle(&self.db, cf)?, key)
            .map_err(|error| read_error(&self.detected_corruption, error))?;
        Ok(value.map(|v| Bytes::copy_from_slice(&v)))
    }

    fn cursor<'a>(&'a self, cf: Cf, lower: &[u8], upper: &[u8]) -> Box<dyn Cursor + 'a> {
        // Locks in a range with damaged run locks are unknown. The cursor then fails when it is moved.
        let overlaps = |range: &KeyRange| range.intersect(&KeyRange::new(lower.to_vec(), upper.to_vec())).is_some();
        if let Err(error) = self.check_lock_runs_readable(cf, overlaps) {
            return Box::new(RocksCursor { iterator: Err(error), detected_corruption: &self.detected_corruption });
        }

        let mut options = ReadOptions::default();
        // The scan may cross key prefixes, so it must not use the prefix Bloom filters.
        options.set_total_order_seek(true);
        options.set_iterate_lower_bound(lower);
        self.cursor_with_options(options, cf, upper)
    }

    fn group_cursor<'a>(&'a self, _lower: &[u8], upper: &[u8]) -> Box<dyn Cursor + 'a> {
        let mut options = ReadOptions::default();
        options.set_prefix_same_as_start(true);
        self.cursor_with_options(options, Cf::Data, upper)
    }
}

struct RocksCursor<'a> {
    /// The iterator, or the error from creating it, which the first seek returns.
    iterator: Result<DBRawIterator<'a>, EngineError>,
    detected_corruption: &'a DamageSlot,
}

impl<'a> RocksCursor<'a> {
    fn move_cursor(&mut self, step: impl FnOnce(&mut DBRawIterator<'a>)) -> Result<bool, EngineError> {
        let iterator = self.iterator.as_mut().map_err(|e| e.clone())?;
        step(iterator);
        if iterator.valid() {
            return Ok(true);
        }
        iterator.status().map_err(|error| read_error(self.detected_corruption, error))?;
        Ok(false)
    }

    fn positioned_iterator(&self) -> &DBRawIterator<'a> {
        self.iterator.as_ref().expect("the cursor stands on a record")
    }
}

impl Cursor for RocksCursor<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        self.move_cursor(|iterator| iterator.seek(key))
    }
    fn seek_for_prev(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        self.move_cursor(|iterator| iterator.seek_for_prev(key))
    }
    fn seek_to_first(&mut self) -> Result<bool, EngineError> {
        self.move_cursor(|iterator| iterator.seek_to_first())
    }
    fn seek_to_last(&mut self) -> Result<bool, EngineError> {
        self.move_cursor(|iterator| iterator.seek_to_last())
    }
    fn next(&mut self) -> Result<bool, EngineError> {
        self.move_cursor(|iterator| {
            if iterator.valid() {
                iterator.next()
            }
        })
    }
    fn prev(&mut self) -> Result<bool, EngineError> {
        self.move_cursor(|iterator| {
            if iterator.valid() {
                iterator.prev()
            }
        })
    }
    fn key(&self) -> &[u8] {
        self.positioned_iterator().key().expect("the cursor stands on a record")
    }
    fn value(&self) -> &[u8] {
        self.positioned_iterator().value().expect("the cursor stands on a record")
    }
}
