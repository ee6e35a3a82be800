//! The bounds of an engine's runs, in memory.
//!
//! The runs are spread over layers, in each of which they do not overlap. So a key costs one search for each layer.
//! Every engine snapshot has its own copy of the index, which may name too many runs, but never too few.

use std::{ops::Bound, sync::Arc};

use bytes::Bytes;
use parking_lot::RwLock;
use proto::{Cf, KeyRange};

use super::{Run, malformed_lock_run_error, user_key};
use crate::engine::{EngineError, Snapshot, WriteOp};

/// Where a run's entries lie.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunBounds<'a> {
    /// No entry lies below this key.
    pub first: &'a Bytes,
    /// The run's key in the engine, which lies above all its entries.
    pub key: &'a Bytes,
}

/// The first keys of runs that do not overlap, by the runs' keys. Copies share their entries.
#[derive(Clone, Default)]
pub(super) struct DisjointLockRunLayer(immutable_chunkmap::map::Map<Bytes, Bytes, 32>);

impl DisjointLockRunLayer {
    fn runs_in_key_range(
        &self,
        bounds: (Bound<Bytes>, Bound<Bytes>),
    ) -> impl DoubleEndedIterator<Item = RunBounds<'_>> {
        self.0.range::<Bytes, _>(bounds).map(|(key, first)| RunBounds { first, key })
    }

    /// The runs whose keys lie above `key`, in ascending order.
    pub(super) fn runs_after_key<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = RunBounds<'a>> + use<'a> {
        self.runs_in_key_range((Bound::Excluded(Bytes::copy_from_slice(key)), Bound::Unbounded))
    }

    /// The runs that begin at or below `key`, in descending order. `None` is above all keys.
    pub(super) fn runs_descending_from_key<'a>(
        &'a self,
        key: Option<&[u8]>,
    ) -> impl Iterator<Item = RunBounds<'a>> + use<'a> {
        // Only the first run that ends above `key` may or may not begin above it.
        let end = match key.and_then(|key| Some((key, self.runs_after_key(key).next()?))) {
            Some((key, run)) if **run.first <= *key => Bound::Included(run.key.clone()),
            Some((_, run)) => Bound::Excluded(run.key.clone()),
            None => Bound::Unbounded,
        };
        self.runs_in_key_range((Bound::Unbounded, end)).rev()
    }

    fn overlapping_runs<'a>(&'a self, start: &[u8], end: &[u8]) -> impl Iterator<Item = RunBounds<'a>> {
        self.runs_after_key(start).take_while(move |run| end.is_empty() || **run.first < *end)
    }
}

/// The bounds of the runs of one engine snapshot. Cheap to clone.
#[derive(Clone, Default)]
pub struct RunIndex(Option<Arc<Vec<DisjointLockRunLayer>>>);

impl RunIndex {
    /// Returns whether there is no run.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The number of runs.
    pub fn len(&self) -> usize {
        self.layers().iter().map(|layer| layer.0.len()).sum()
    }

    pub(super) fn layers(&self) -> &[DisjointLockRunLayer] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    pub(super) fn lock_layers_overlapping<'a>(
        &'a self,
        start: &[u8],
        end: &[u8],
    ) -> impl Iterator<Item = &'a DisjointLockRunLayer> {
        self.layers().iter().filter(move |layer| layer.overlapping_runs(start, end).next().is_some())
    }

    /// The runs that may have entries in `start..end`, in no particular order. An empty `end` is above all keys.
    pub fn overlapping<'a>(&'a self, start: &[u8], end: &[u8]) -> impl Iterator<Item = RunBounds<'a>> {
        self.layers().iter().flat_map(move |layer| layer.overlapping_runs(start, end))
    }

    /// An upper bound of the number of runs that span any one key of `start..end`.
    pub fn depth(&self, start: &[u8], end: &[u8]) -> usize {
        self.lock_layers_overlapping(start, end).count()
    }

    fn first_key_of_run(&self, run_key: &Bytes) -> Option<&Bytes> {
        self.layers().iter().find_map(|layer| layer.0.get(run_key))
    }

    /// Records that the run stored under `run_key` begins at the key `first`, replacing its earlier bounds.
    fn set_run_bounds(&mut self, run_key: &Bytes, first: Bytes) {
        if self.first_key_of_run(run_key) == Some(&first) {
            return;
        }
        self.remove_run_bounds(run_key);

        // The run goes into the first layer in which it overlaps no other, or else into a new one.
        let layers = Arc::make_mut(self.0.get_or_insert_default());
        let free_layer = layers.iter().position(|layer| layer.overlapping_runs(&first, run_key).next().is_none());
        let layer_index = free_layer.unwrap_or(layers.len());
        if layer_index == layers.len() {
            layers.push(DisjointLockRunLayer::default());
        }
        // The key is copied, or it would keep its whole log entry in memory.
        layers[layer_index].0.insert_cow(Bytes::copy_from_slice(run_key), first);
    }

    fn remove_run_bounds(&mut self, run_key: &Bytes) {
        let Some(layer_index) = self.layers().iter().position(|layer| layer.0.get(run_key).is_some()) else {
            return;
        };
        let layers = Arc::make_mut(self.0.get_or_insert_default());
        layers[layer_index].0.remove_cow(run_key);

        layers.retain(|layer| layer.0.len() > 0);
        if layers.is_empty() {
            self.0 = None;
        }
    }
}

/// Keeps an engine's [`RunIndex`] up to date: a run enters before it becomes visible, and leaves afterwards.
#[derive(Default)]
pub struct RunTracker(RwLock<RunIndex>);

impl RunTracker {
    /// Calls `take` with the index. It holds for any engine snapshot that is taken during the call.
    pub(crate) fn with_lock_run_index<T>(&self, take: impl FnOnce(RunIndex) -> T) -> T {
        let index = self.0.read();
        take(index.clone())
    }

    /// Returns whether one of `ops` writes a run, or overwrites or deletes the key of one.
    pub(crate) fn is_changed_by(&self, ops: &[WriteOp]) -> bool {
        let index = self.0.read();
        ops.iter().any(|op| match op {
            WriteOp::Put(Cf::Lock, key, _) | WriteOp::Delete(Cf::Lock, key) => {
                index.first_key_of_run(key).is_some() || Run::written_by(op).is_some()
            }
            _ => false,
        })
    }

    pub(crate) fn index_runs_before_write(&self, ops: &[WriteOp]) {
        for run in ops.iter().filter_map(Run::written_by) {
            let mut index = self.0.write();
            let first = run.first_key();
            // Until the write is done, an older run under this key is still visible, so the bounds may only widen.
            if index.first_key_of_run(&run.key).is_none_or(|old_first| first < *old_first) {
                index.set_run_bounds(&run.key, first);
            }
        }
    }

    /// Updates the index after `ops` were written: deleted runs leave it, and written ones get their exact bounds.
    pub(crate) fn update_index_after_write(&self, ops: &[WriteOp]) {
        if self.0.read().is_empty() {
            return;
        }

        // One guard spans all changes, because a batch may delete a run and then write another under the same key.
        let mut guard = None;
        for op in ops {
            match op {
                WriteOp::Delete(Cf::Lock, key) => guard.get_or_insert_with(|| self.0.write()).remove_run_bounds(key),
                WriteOp::DeleteRange(Cf::Lock, start, end) => {
                    let index = guard.get_or_insert_with(|| self.0.write());
                    let before = index.clone();
                    for run in before.overlapping(start, end).filter(|run| end.is_empty() || run.key < end) {
                        index.remove_run_bounds(run.key);
                    }
                }
                _ if let Some(run) = Run::written_by(op) => {
                    guard.get_or_insert_with(|| self.0.write()).set_run_bounds(&run.key, run.first_key());
                }
                _ => {}
            }
        }
    }

    /// Adds the runs of `range`, which have reached the engine without a write: before a start, or in ingested files.
    pub(crate) fn index_lock_runs_in_range(
        &self,
        snapshot: &dyn Snapshot,
        range: &KeyRange,
    ) -> Result<(), EngineError> {
        let is_forward = true;
        self.scan_lock_runs_into_index(snapshot, range, is_forward, &mut Vec::new())
    }

    /// Adds all runs that can be read. If a block is damaged, returns the keys that unknown runs may span.
    pub(crate) fn index_undamaged_lock_runs(&self, snapshot: &dyn Snapshot) -> Result<Option<KeyRange>, EngineError> {
        // Scan from both ends up to the damage. A scan that reaches the other end has found none.
        let mut below = Vec::new();
        let mut above = Vec::new();
        for (is_forward, last_key) in [(true, &mut below), (false, &mut above)] {
            match self.scan_lock_runs_into_index(snapshot, &KeyRange::default(), is_forward, last_key) {
                Err(EngineError::Corrupt(_)) => {}
                result => return result.map(|()| None),
            }
        }

        // A run begins below its record, but within the same index.
        below.truncate(proto::keyspace::PREFIX_LEN);
        Ok(Some(KeyRange::new(below, above)))
    }

    /// Adds the runs stored in `range` to the index. `last_key` gets the last key that was read, even after an error.
    fn scan_lock_runs_into_index(
        &self,
        snapshot: &dyn Snapshot,
        range: &KeyRange,
        is_forward: bool,
        last_key: &mut Vec<u8>,
    ) -> Result<(), EngineError> {
        let mut cursor = snapshot.cursor(Cf::Lock, &range.start, &range.end);
        let mut is_valid = if is_forward { cursor.seek_to_first()? } else { cursor.seek_to_last()? };
        while is_valid {
            // `user_key` is `None` for a record that is a single lock rather than a run.
            if user_key(cursor.key(), cursor.value()).is_some() {
                let key = Bytes::copy_from_slice(cursor.key());
                let record = Bytes::copy_from_slice(cursor.value());
                let run = Run::parse(&key, &record).ok_or_else(malformed_lock_run_error)?;
                self.0.write().set_run_bounds(&key, run.first_key());
            }
            cursor.key().clone_into(last_key);
            is_valid = if is_forward { cursor.next()? } else { cursor.prev()? };
        }
        Ok(())
    }
}
