//! Reads the entries of runs as if they were single records of the `lock` column family.

use proto::Cf;

use super::{Run, RunBounds, index::DisjointLockRunLayer, user_key};
use crate::engine::{Cursor, EngineError, Snapshot};

/// Finds keys in the runs of a snapshot. It keeps the last run of each layer, so ascending keys are cheap.
pub struct RunLookup<'a> {
    snapshot: &'a dyn Snapshot,
    lookup_position_by_layer: Vec<LockLayerLookupPosition<'a>>,
    last_lookup_key: Vec<u8>,
}

/// Where the last key lies in a layer.
#[derive(Default)]
struct LockLayerLookupPosition<'a> {
    /// The layer has no entry from the last key up to this one.
    no_entries_until_key: Vec<u8>,
    /// The first run whose key lies above the last key, if it is known.
    next_lock_run_bounds: Option<RunBounds<'a>>,
    cached_lock_run: Option<Run>,
}

impl<'a> RunLookup<'a> {
    /// Allocates nothing if the snapshot has no runs.
    pub fn new(snapshot: &'a dyn Snapshot) -> Self {
        RunLookup {
            snapshot,
            last_lookup_key: Vec::new(),
            lookup_position_by_layer: snapshot
                .runs()
                .layers()
                .iter()
                .map(|_| LockLayerLookupPosition::default())
                .collect(),
        }
    }

    /// Returns the run that has an entry for `key`, and the entry's position.
    pub fn find(&mut self, key: &[u8]) -> Result<Option<(&Run, usize)>, EngineError> {
        if self.lookup_position_by_layer.is_empty() {
            return Ok(None);
        }

        // The positions hold only for ascending keys.
        if *key < *self.last_lookup_key {
            for position in &mut self.lookup_position_by_layer {
                position.no_entries_until_key.clear();
                position.next_lock_run_bounds = None;
            }
        }
        key.clone_into(&mut self.last_lookup_key);

        // A layer is a set of runs that do not overlap, so at most one run of each layer can hold the key.
        for (
            layer_index,
            LockLayerLookupPosition {
                no_entries_until_key: gap_end,
                next_lock_run_bounds: bounds,
                cached_lock_run: run,
            },
        ) in self.lookup_position_by_layer.iter_mut().enumerate()
        {
            if *key < **gap_end {
                continue;
            }
            if bounds.is_none_or(|run| **run.key <= *key) {
                *bounds = self.snapshot.runs().layers()[layer_index].runs_after_key(key).next();
            }

            // Unless the layer has the key, note where its next entry may be, so that keys before that skip the layer.
            match *bounds {
                None => *gap_end = vec![u8::MAX],
                Some(bounds) if *key < **bounds.first => bounds.first[..].clone_into(gap_end),
                Some(bounds) => {
                    match read_lock_run_cached(self.snapshot, bounds, run)?.map(|run| (run, run.search(key))) {
                        Some((run, Ok(entry))) => return Ok(Some((run, entry))),
                        Some((run, Err(entry))) if entry < run.entry_count() => run.key_into(entry, gap_end),
                        _ => bounds.key[..].clone_into(gap_end),
                    }
                }
            }
        }
        Ok(None)
    }
}

/// Returns the run at `bounds`, and reads it from the snapshot only if `cache` holds another one.
fn read_lock_run_cached<'r>(
    snapshot: &dyn Snapshot,
    bounds: RunBounds<'_>,
    cache: &'r mut Option<Run>,
) -> Result<Option<&'r Run>, EngineError> {
    if cache.as_ref().is_none_or(|run| run.key != bounds.key) {
        *cache = Run::read(snapshot, bounds.key)?;
    }
    Ok(cache.as_ref())
}

/// Like [`Snapshot::cursor`] for the `lock` column family, but with the entries of runs in place of the runs.
pub fn lock_cursor<'a>(snapshot: &'a dyn Snapshot, lower: &[u8], upper: &[u8]) -> Box<dyn Cursor + 'a> {
    let records = snapshot.cursor(Cf::Lock, lower, upper);
    if snapshot.runs().is_empty() {
        return records;
    }

    // Each layer, a set of runs that do not overlap, gets its own cursor. They are merged with the single records.
    let layer_cursor = |layer| LockLayerCursor {
        snapshot,
        disjoint_runs: layer,
        current_lock_run: None,
        entry_index_in_run: None,
        current_key: Vec::new(),
    };
    Box::new(LockMergingCursor {
        unpacked_locks_cursor: records,
        is_unpacked_locks_cursor_valid: false,
        layer_cursors: snapshot.runs().lock_layers_overlapping(lower, upper).map(layer_cursor).collect(),
        lower_bound: lower.to_vec(),
        upper_bound: (!upper.is_empty()).then(|| upper.to_vec()),
        is_forward: true,
        current_source: None,
        current_value: Vec::new(),
    })
}

/// A cursor over the entries of one layer.
struct LockLayerCursor<'a> {
    snapshot: &'a dyn Snapshot,
    disjoint_runs: &'a DisjointLockRunLayer,
    current_lock_run: Option<Run>,
    /// The position of the current entry in `current_lock_run`; `None` at the end.
    entry_index_in_run: Option<usize>,
    current_key: Vec<u8>,
}

impl LockLayerCursor<'_> {
    /// Moves to the first of `runs` in which `choose` finds an entry.
    fn seek_first_entry_in_runs<'r>(
        &mut self,
        runs: impl Iterator<Item = RunBounds<'r>>,
        choose: impl Fn(&Run) -> Option<usize>,
    ) -> Result<(), EngineError> {
        self.entry_index_in_run = None;
        for bounds in runs {
            if let Some(run) = read_lock_run_cached(self.snapshot, bounds, &mut self.current_lock_run)?
                && let Some(entry) = choose(run).filter(|entry| *entry < run.entry_count())
            {
                self.entry_index_in_run = Some(entry);
                run.key_into(entry, &mut self.current_key);
                break;
            }
        }
        Ok(())
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.seek_first_entry_in_runs(self.disjoint_runs.runs_after_key(key), |run| {
            Some(run.search(key).unwrap_or_else(|position| position))
        })
    }

    /// Moves to the last entry below `key`. `None` is above all keys.
    fn seek_before(&mut self, key: Option<&[u8]>) -> Result<(), EngineError> {
        let end = |run: &Run| key.map_or(run.entry_count(), |key| run.search(key).unwrap_or_else(|position| position));
        self.seek_first_entry_in_runs(self.disjoint_runs.runs_descending_from_key(key), |run| end(run).checked_sub(1))
    }

    /// Moves to the next or previous entry, which may lie in the neighbouring run.
    fn step(&mut self, is_forward: bool) -> Result<(), EngineError> {
        let (Some(run), Some(entry)) = (&self.current_lock_run, self.entry_index_in_run) else { return Ok(()) };
        let next = if is_forward { entry.checked_add(1) } else { entry.checked_sub(1) };
        match next.filter(|next| *next < run.entry_count()) {
            Some(next) => {
                self.entry_index_in_run = Some(next);
                run.key_into(next, &mut self.current_key);
            }
            None if is_forward => self.seek(&successor_key(&self.current_key))?,
            None => self.seek_before(Some(&self.current_key.clone()))?,
        }
        Ok(())
    }
}

fn successor_key(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// Where the current record of a [`LockMergingCursor`] comes from.
#[derive(Clone, Copy)]
enum CurrentRecordSource {
    Records,
    Layer(usize),
}

/// Merges the single records with the layers. No key is in two of them.
struct LockMergingCursor<'a> {
    unpacked_locks_cursor: Box<dyn Cursor + 'a>,
    is_unpacked_locks_cursor_valid: bool,
    layer_cursors: Vec<LockLayerCursor<'a>>,
    lower_bound: Vec<u8>,
    upper_bound: Option<Vec<u8>>,
    is_forward: bool,
    current_source: Option<CurrentRecordSource>,
    current_value: Vec<u8>,
}

impl LockMergingCursor<'_> {
    /// Chooses the source with the nearest key. `unpacked_locks_cursor` passes a run only then, so that it reads no
    /// distant runs.
    fn select_next_key_source(&mut self) -> Result<bool, EngineError> {
        loop {
            self.current_source = self.source_with_next_key();

            match self.current_source {
                // A run's own record is skipped, because a layer shows its entries.
                Some(CurrentRecordSource::Records)
                    if user_key(self.unpacked_locks_cursor.key(), self.unpacked_locks_cursor.value()).is_some() =>
                {
                    self.advance_current_source()?
                }
                Some(CurrentRecordSource::Layer(layer_index))
                    if let LockLayerCursor { current_lock_run: Some(run), entry_index_in_run: Some(entry), .. } =
                        &self.layer_cursors[layer_index] =>
                {
                    run.value_into(*entry, &mut self.current_value);
                    return Ok(true);
                }
                source => return Ok(source.is_some()),
            }
        }
    }

    /// Returns the source whose current key comes first in the cursor's direction.
    fn source_with_next_key(&self) -> Option<CurrentRecordSource> {
        let is_inside =
            |key: &Vec<u8>| *key >= self.lower_bound && self.upper_bound.as_ref().is_none_or(|upper| key < upper);
        let layers = self
            .layer_cursors
            .iter()
            .enumerate()
            .filter(|(_, layer)| layer.entry_index_in_run.is_some() && is_inside(&layer.current_key));
        let record = self
            .is_unpacked_locks_cursor_valid
            .then(|| (CurrentRecordSource::Records, self.unpacked_locks_cursor.key()));
        let heads = layers
            .map(|(layer_index, layer)| (CurrentRecordSource::Layer(layer_index), &layer.current_key[..]))
            .chain(record);
        heads.reduce(|a, b| if (a.1 < b.1) == self.is_forward { a } else { b }).map(|(source, _)| source)
    }

    fn advance_current_source(&mut self) -> Result<(), EngineError> {
        match self.current_source {
            Some(CurrentRecordSource::Layer(layer_index)) => self.layer_cursors[layer_index].step(self.is_forward)?,
            Some(CurrentRecordSource::Records) if self.is_forward => {
                self.is_unpacked_locks_cursor_valid = self.unpacked_locks_cursor.next()?
            }
            Some(CurrentRecordSource::Records) => {
                self.is_unpacked_locks_cursor_valid = self.unpacked_locks_cursor.prev()?
            }
            None => {}
        }
        Ok(())
    }

    /// Moves to the next or previous record. Returns whether there is one.
    fn step(&mut self, is_forward: bool) -> Result<bool, EngineError> {
        // To turn around, all sources must first move to the other side of the current key.
        if self.current_source.is_some() && self.is_forward != is_forward {
            let key = self.key().to_vec();
            if is_forward {
                self.seek(&key)?;
            } else {
                self.seek_for_prev(&key)?;
            }
        }
        self.advance_current_source()?;
        self.select_next_key_source()
    }

    fn seek_layers_before(&mut self, key: Option<&[u8]>) -> Result<bool, EngineError> {
        let end = key.into_iter().chain(self.upper_bound.as_deref()).min();
        for layer in &mut self.layer_cursors {
            layer.seek_before(end)?;
        }
        self.is_forward = false;
        self.select_next_key_source()
    }
}

impl Cursor for LockMergingCursor<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        let key = key.max(&self.lower_bound);
        self.is_unpacked_locks_cursor_valid = self.unpacked_locks_cursor.seek(key)?;
        self.is_forward = true;
        for layer in &mut self.layer_cursors {
            layer.seek(key)?;
        }
        self.select_next_key_source()
    }

    fn seek_for_prev(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        self.is_unpacked_locks_cursor_valid = self.unpacked_locks_cursor.seek_for_prev(key)?;
        self.seek_layers_before(Some(&successor_key(key)))
    }

    fn seek_to_first(&mut self) -> Result<bool, EngineError> {
        self.seek(&[])
    }

    fn seek_to_last(&mut self) -> Result<bool, EngineError> {
        self.is_unpacked_locks_cursor_valid = self.unpacked_locks_cursor.seek_to_last()?;
        self.seek_layers_before(None)
    }

    fn next(&mut self) -> Result<bool, EngineError> {
        let is_forward = true;
        self.step(is_forward)
    }

    fn prev(&mut self) -> Result<bool, EngineError> {
        let is_forward = false;
        self.step(is_forward)
    }

    fn key(&self) -> &[u8] {
        if let Some(CurrentRecordSource::Layer(layer_index)) = self.current_source {
            &self.layer_cursors[layer_index].current_key
        } else {
            self.unpacked_locks_cursor.key()
        }
    }

    fn value(&self) -> &[u8] {
        if let Some(CurrentRecordSource::Layer(_)) = self.current_source {
            &self.current_value
        } else {
            self.unpacked_locks_cursor.value()
        }
    }
}
