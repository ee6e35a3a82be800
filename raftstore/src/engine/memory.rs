//! An in-memory state engine, for tests without a disk and for the simulator, whose crashes lose unsynced writes.
//!
//! Every key holds its versions, newest last. A snapshot is a sequence number and sees the newest version at or below
//! it. Versions that no snapshot can see are dropped at the next write.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound,
    sync::Arc,
};

use bytes::{Buf, BufMut, Bytes};
use parking_lot::{Mutex, RwLock};
use proto::KeyRange;

use super::{
    Cf, Cursor, Engine, EngineError, Files, ObserverSlot, Part, Snapshot, SortedRecords, WriteBatch, WriteOp,
    files::MemoryFiles,
    part_name,
    parts::{self, PartWriter},
    run::{RunIndex, RunTracker},
};
use crate::{
    damage::{DamageSlot, Severity},
    repair::RepairProgress,
};

/// How many column families there are: data, lock, meta.
const CF_COUNT: usize = 3;

/// One key's history: (sequence, value or tombstone), oldest first.
type KeyVersions = Vec<(u64, Option<Bytes>)>;

/// The keys of one column family, with all versions that a snapshot may still see.
type VersionedMap = BTreeMap<Bytes, KeyVersions>;

/// The engine's current contents, and what would survive a crash.
#[derive(Default)]
struct EngineContents {
    column_families: [VersionedMap; CF_COUNT],
    /// The sequence number of the last write batch.
    last_sequence: u64,
    /// The keys that have obsolete versions, each with the sequence number at which the version became obsolete. The
    /// version is dropped once no open snapshot is older than that.
    obsolete_version_queue: VecDeque<(u64, Cf, Bytes)>,
    /// The writes that a simulated crash can lose. `None` if this engine does not simulate crashes.
    crash_simulation: Option<CrashSimulation>,
    /// The keys of the `data` column family whose reads fail, like those of a block with a bad checksum.
    bad_block: RepairProgress,
    /// The keys of the `data` column family whose reads fail with an I/O error.
    unreadable_range: Option<KeyRange>,
}

/// Which writes survive a crash.
#[derive(Default)]
struct CrashSimulation {
    synced_records: [BTreeMap<Bytes, Bytes>; CF_COUNT],
    unsynced_changes: VecDeque<UnsyncedChange>,
}

/// A change since the last sync.
enum UnsyncedChange {
    Written(WriteBatch),
    /// An ingested file. It is durable at once, even if earlier writes are not.
    Ingested(Cf, Vec<(Bytes, Bytes)>),
}

impl CrashSimulation {
    /// Applies the unsynced changes that survive a crash: the first `surviving` batches, and all ingested files.
    fn replay_surviving_changes(
        synced: &mut [BTreeMap<Bytes, Bytes>; CF_COUNT],
        unsynced: &VecDeque<UnsyncedChange>,
        surviving: usize,
    ) {
        let mut batches = 0;
        for change in unsynced {
            match change {
                UnsyncedChange::Written(batch) => {
                    batches += 1;
                    if batches <= surviving {
                        apply_ops_to_plain_map(synced, batch);
                    }
                }
                UnsyncedChange::Ingested(cf, records) => synced[*cf as usize].extend(records.iter().cloned()),
            }
        }
    }
}

#[derive(Default)]
struct SharedEngineState {
    state: RwLock<EngineContents>,
    /// The number of open snapshots at each sequence number.
    snapshot_counts_by_sequence: Mutex<BTreeMap<u64, usize>>,
    detected_corruption: DamageSlot,
}

/// An in-memory state engine, for tests and the simulator.
#[derive(Clone, Default)]
pub struct MemoryEngine {
    shared: Arc<SharedEngineState>,
    snapshot_files: Arc<MemoryFiles>,
    write_observer: Arc<ObserverSlot>,
    lock_run_tracker: Arc<RunTracker>,
}

impl MemoryEngine {
    /// Creates an engine that does not simulate crashes.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an engine that tracks unsynced writes, so that [`MemoryEngine::after_crash`] can lose them.
    pub fn crashable() -> Self {
        let engine = Self::default();
        engine.shared.state.write().crash_simulation = Some(CrashSimulation::default());
        engine
    }

    /// Makes all reads of the `data` column family's keys in `range` fail, also after a crash, until a
    /// range deletion covers them.
    pub fn damage_block(&self, range: KeyRange) {
        let mut block = RepairProgress::new(range.clone());
        block.mark_unreadable(&range);
        self.shared.state.write().bad_block = block;
    }

    /// Returns whether keys of [`MemoryEngine::damage_block`] still cannot be read, even if no read has noticed.
    pub fn has_bad_block(&self) -> bool {
        !self.shared.state.read().bad_block.is_complete()
    }

    /// Makes reads of the `data` column family's keys in `range` fail with an I/O error, until the next call or crash.
    pub fn set_unreadable_range(&self, range: Option<KeyRange>) {
        self.shared.state.write().unreadable_range = range;
    }

    /// Returns the number of unsynced write batches, which a simulated crash may lose.
    pub fn unsynced(&self) -> usize {
        let state = self.shared.state.read();
        let Some(simulation) = &state.crash_simulation else { return 0 };
        simulation.unsynced_changes.iter().filter(|change| matches!(change, UnsyncedChange::Written(_))).count()
    }

    /// Returns the engine as a restart would find it if only the first `surviving` unsynced batches reached the disk.
    /// An engine that is not [`MemoryEngine::crashable`] keeps everything.
    pub fn after_crash(&self, surviving: usize) -> Self {
        let state = self.shared.state.read();
        let Some(simulation) = &state.crash_simulation else { return self.clone() };
        let mut synced = simulation.synced_records.clone();
        CrashSimulation::replay_surviving_changes(&mut synced, &simulation.unsynced_changes, surviving);

        // No snapshot survives a restart, so each key starts again with one version, at sequence number 1.
        let maps = synced
            .clone()
            .map(|map| map.into_iter().map(|(key, value)| (key, vec![(1, Some(value))])).collect::<VersionedMap>());
        let state = EngineContents {
            column_families: maps,
            last_sequence: 1,
            obsolete_version_queue: VecDeque::new(),
            crash_simulation: Some(CrashSimulation { synced_records: synced, unsynced_changes: VecDeque::new() }),
            bad_block: state.bad_block.clone(),
            unreadable_range: None,
        };

        let shared = SharedEngineState { state: RwLock::new(state), ..SharedEngineState::default() };
        let engine = MemoryEngine {
            shared: Arc::new(shared),
            snapshot_files: Arc::new(self.snapshot_files.after_crash()),
            ..Self::default()
        };
        engine
            .lock_run_tracker
            .index_lock_runs_in_range(&*engine.snapshot(), &KeyRange::default())
            .expect("locks in memory can be read");
        engine
    }
}

fn apply_ops_to_plain_map(maps: &mut [BTreeMap<Bytes, Bytes>; CF_COUNT], batch: &WriteBatch) {
    for op in &batch.ops {
        match op {
            WriteOp::Put(cf, key, value) => {
                maps[*cf as usize].insert(key.clone(), value.clone());
            }
            WriteOp::Delete(cf, key) => {
                maps[*cf as usize].remove(key);
            }
            WriteOp::DeleteRange(cf, start, end) => {
                maps[*cf as usize].retain(|key, _| key < start || !(end.is_empty() || key < end));
            }
        }
    }
}

impl EngineContents {
    /// Writes a version of `key` at the current sequence number. `None` deletes the key.
    fn put_version(&mut self, cf: Cf, key: Bytes, value: Option<Bytes>) {
        let sequence = self.last_sequence;
        let versions = self.column_families[cf as usize].entry(key.clone()).or_default();
        let has_older_version = !versions.is_empty();
        let is_deletion = value.is_none();
        match versions.last_mut() {
            Some(last) if last.0 == sequence => last.1 = value,
            _ => versions.push((sequence, value)),
        }
        // Older versions and deletion markers are dropped later, once no snapshot needs them.
        if has_older_version || is_deletion {
            self.obsolete_version_queue.push_back((sequence, cf, key));
        }
    }

    /// Writes a deletion marker for each live key in `start..end`. An empty `end` is above all keys.
    fn delete_range(&mut self, cf: Cf, start: &Bytes, end: &Bytes) {
        if !end.is_empty() && start >= end {
            return;
        }

        if cf == Cf::Data {
            self.bad_block.mark_overwritten(&KeyRange::new(start.clone(), end.clone()));
        }

        let upper = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end.clone()) };
        let keys: Vec<Bytes> = self.column_families[cf as usize]
            .range((Bound::Included(start.clone()), upper))
            .filter(|(_, versions)| versions.last().is_some_and(|v| v.1.is_some()))
            .map(|(key, _)| key.clone())
            .collect();
        for key in keys {
            self.put_version(cf, key, None);
        }
    }

    /// Drops versions that a snapshot at `oldest` or later can't see.
    fn collect_garbage(&mut self, oldest: u64) {
        while let Some((_, cf, key)) = self.obsolete_version_queue.pop_front_if(|(sequence, ..)| *sequence <= oldest) {
            let map = &mut self.column_families[cf as usize];
            let Some(versions) = map.get_mut(&key) else { continue };

            // Keep the version that the oldest snapshot sees, and all newer ones.
            let visible = versions.iter().rposition(|(sequence, _)| *sequence <= oldest).unwrap_or(0);
            versions.drain(..visible);
            // A tombstone with nothing below it hides nothing.
            if versions.len() == 1 && versions[0].1.is_none() && versions[0].0 <= oldest {
                map.remove(&key);
            }
        }
    }
}

impl Engine for MemoryEngine {
    fn snapshot(&self) -> Arc<dyn Snapshot> {
        self.lock_run_tracker.with_lock_run_index(|runs| {
            // Register the snapshot under the state's lock, so that no concurrent write drops versions that it needs.
            let state = self.shared.state.read();
            *self.shared.snapshot_counts_by_sequence.lock().entry(state.last_sequence).or_default() += 1;
            Arc::new(MemorySnapshot {
                shared: self.shared.clone(),
                sequence: state.last_sequence,
                lock_run_index: runs,
            })
        })
    }

    fn write(&self, batch: WriteBatch) -> Result<(), EngineError> {
        // The run index may list a run that is gone, but must never miss one. So a run enters it before the write, and
        // leaves it afterwards.
        self.write_observer.before_write(&batch.ops);
        self.lock_run_tracker.index_runs_before_write(&batch.ops);

        let mut state = self.shared.state.write();
        state.last_sequence += 1;
        for op in &batch.ops {
            match op {
                WriteOp::Put(cf, key, value) => state.put_version(*cf, key.clone(), Some(value.clone())),
                WriteOp::Delete(cf, key) => {
                    if state.column_families[*cf as usize].contains_key(key) {
                        state.put_version(*cf, key.clone(), None);
                    }
                }
                WriteOp::DeleteRange(cf, start, end) => state.delete_range(*cf, start, end),
            }
        }

        self.collect_garbage(&mut state);
        // A simulated crash may lose the batch until the next sync.
        if let Some(simulation) = &mut state.crash_simulation {
            simulation.unsynced_changes.push_back(UnsyncedChange::Written(batch.clone()));
        }
        drop(state);

        self.lock_run_tracker.update_index_after_write(&batch.ops);
        self.write_observer.after_write(&batch.ops);
        Ok(())
    }

    fn run_tracker(&self) -> &RunTracker {
        &self.lock_run_tracker
    }

    fn observer(&self) -> &ObserverSlot {
        &self.write_observer
    }

    fn damage(&self) -> &DamageSlot {
        &self.shared.detected_corruption
    }

    fn repair_table(&self) -> Result<Vec<KeyRange>, EngineError> {
        let ranges = self.shared.state.read().bad_block.unreadable_ranges().to_vec();
        if ranges.is_empty() {
            self.sync()?;
            self.damage().mark_table_repaired();
        }
        Ok(ranges)
    }

    fn sync(&self) -> Result<(), EngineError> {
        if let Some(CrashSimulation { synced_records: synced, unsynced_changes: unsynced }) =
            &mut self.shared.state.write().crash_simulation
        {
            CrashSimulation::replay_surviving_changes(synced, &std::mem::take(unsynced), usize::MAX);
        }
        Ok(())
    }

    fn family_size(&self, cf: Cf, start: &[u8], end: &[u8]) -> Result<u64, EngineError> {
        let state = self.shared.state.read();
        let lower = Bound::Included(start);
        let upper = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end) };
        let records = state.column_families[cf as usize].range::<[u8], _>((lower, upper));
        let sizes =
            records.filter_map(|(key, versions)| versions.last()?.1.as_ref().map(|value| key.len() + value.len()));
        Ok(sizes.sum::<usize>() as u64)
    }

    fn files(&self) -> &dyn Files {
        &*self.snapshot_files
    }

    fn export(&self, snapshot: &dyn Snapshot, range: &KeyRange, folder: &str) -> Result<Vec<Part>, EngineError> {
        self.snapshot_files.create(folder)?;
        parts::export_range(&*self.snapshot_files, snapshot, range, folder, &mut |file| {
            Ok(Box::new(SnapshotFileWriter {
                files: &self.snapshot_files,
                folder: folder.into(),
                file_name: file.into(),
                buffer: Vec::new(),
            }))
        })
    }

    fn ingest(&self, folder: &str, parts: &[Part], cf: Cf) -> Result<(), EngineError> {
        let mut file = Vec::new();
        for (index, _) in parts.iter().enumerate().filter(|(_, part)| part.cf == cf) {
            file.extend_from_slice(&self.snapshot_files.read_whole_file(folder, &part_name(index))?);
        }
        self.ingest_file(cf, file.into())
    }

    fn sorted_file(&self, records: &SortedRecords<'_>) -> Result<Bytes, EngineError> {
        let mut file = SnapshotFileWriter {
            files: &self.snapshot_files,
            folder: String::new(),
            file_name: String::new(),
            buffer: Vec::new(),
        };
        records(&mut |key, value| file.put(key, value))?;
        Ok(file.buffer.into())
    }

    fn ingest_file(&self, cf: Cf, file: Bytes) -> Result<(), EngineError> {
        let mut records = Vec::new();
        decode_snapshot_file(file, &mut records)?;

        let mut state = self.shared.state.write();
        state.last_sequence += 1;
        for (key, value) in &records {
            state.put_version(cf, key.clone(), Some(value.clone()));
        }

        self.collect_garbage(&mut state);
        if let Some(simulation) = &mut state.crash_simulation {
            simulation.unsynced_changes.push_back(UnsyncedChange::Ingested(cf, records));
        }
        Ok(())
    }
}

impl MemoryEngine {
    /// Drops versions that no snapshot sees.
    fn collect_garbage(&self, state: &mut EngineContents) {
        let oldest =
            self.shared.snapshot_counts_by_sequence.lock().keys().next().copied().unwrap_or(state.last_sequence);
        state.collect_garbage(oldest);
    }
}

/// Writes a snapshot file as a sequence of length-prefixed keys and values.
struct SnapshotFileWriter<'a> {
    files: &'a MemoryFiles,
    folder: String,
    file_name: String,
    buffer: Vec<u8>,
}

impl PartWriter for SnapshotFileWriter<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        for bytes in [key, value] {
            self.buffer.put_u64(bytes.len() as u64);
            self.buffer.put_slice(bytes);
        }
        Ok(())
    }
    fn finish(self: Box<Self>) -> Result<(), EngineError> {
        self.files.append(&self.folder, &self.file_name, &self.buffer)
    }
}

/// Decodes a file of alternating keys and values, each preceded by its length as a big-endian u64.
fn decode_snapshot_file(mut bytes: Bytes, into: &mut Vec<(Bytes, Bytes)>) -> Result<(), EngineError> {
    let torn = || EngineError::Corrupt("a part is torn".into());
    while !bytes.is_empty() {
        let mut next = || {
            let length = bytes.try_get_u64().ok().and_then(|n| usize::try_from(n).ok()).ok_or_else(torn)?;
            if bytes.len() < length { Err(torn()) } else { Ok(bytes.split_to(length)) }
        };
        into.push((next()?, next()?));
    }
    Ok(())
}

struct MemorySnapshot {
    lock_run_index: RunIndex,
    shared: Arc<SharedEngineState>,
    sequence: u64,
}

impl Drop for MemorySnapshot {
    fn drop(&mut self) {
        let mut open_snapshots = self.shared.snapshot_counts_by_sequence.lock();
        if let Some(count) = open_snapshots.get_mut(&self.sequence) {
            *count -= 1;
            if *count == 0 {
                open_snapshots.remove(&self.sequence);
            }
        }
    }
}

impl MemorySnapshot {
    /// Fails, and reports the damage, if `key` is in the simulated bad block. Fails too if it is unreadable.
    fn check_simulated_corruption(&self, state: &EngineContents, cf: Cf, key: &[u8]) -> Result<(), EngineError> {
        if cf == Cf::Data && state.unreadable_range.as_ref().is_some_and(|range| range.contains(key)) {
            let reason = "the disk has failed a read";
            self.shared.detected_corruption.read_errors().record(reason);
            return Err(EngineError::Io(reason.into()));
        }

        if cf != Cf::Data || !state.bad_block.unreadable_ranges().iter().any(|range| range.contains(key)) {
            return Ok(());
        }
        let reason = "a block has a bad checksum";
        self.shared.detected_corruption.report(Severity::BadTable, reason);
        Err(EngineError::Corrupt(reason.into()))
    }

    fn visible_value(&self, versions: &KeyVersions) -> Option<Bytes> {
        versions.iter().rev().find(|(sequence, _)| *sequence <= self.sequence)?.1.clone()
    }
}

impl Snapshot for MemorySnapshot {
    fn runs(&self) -> &RunIndex {
        &self.lock_run_index
    }

    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let state = self.shared.state.read();
        self.check_simulated_corruption(&state, cf, key)?;
        Ok(state.column_families[cf as usize].get(key).and_then(|versions| self.visible_value(versions)))
    }

    fn cursor<'a>(&'a self, cf: Cf, lower: &[u8], upper: &[u8]) -> Box<dyn Cursor + 'a> {
        Box::new(MemoryCursor {
            snapshot: self,
            cf,
            lower_bound: Bytes::copy_from_slice(lower),
            upper_bound: (!upper.is_empty()).then(|| Bytes::copy_from_slice(upper)),
            current_record: None,
        })
    }
}

struct MemoryCursor<'a> {
    snapshot: &'a MemorySnapshot,
    cf: Cf,
    lower_bound: Bytes,
    upper_bound: Option<Bytes>,
    current_record: Option<(Bytes, Bytes)>,
}

impl MemoryCursor<'_> {
    fn end_bound(&self) -> Bound<Bytes> {
        self.upper_bound.clone().map_or(Bound::Unbounded, Bound::Excluded)
    }

    /// Moves to the first key from `from` on that the snapshot sees. Returns whether there is one within the bounds.
    fn seek_forward(&mut self, from: Bound<Bytes>) -> Result<bool, EngineError> {
        // `BTreeMap::range` would panic on a reversed range.
        let is_range_empty = match (&from, &self.upper_bound) {
            (Bound::Included(start) | Bound::Excluded(start), Some(upper)) => start >= upper,
            _ => false,
        };

        let state = self.snapshot.shared.state.read();
        self.current_record = if is_range_empty {
            None
        } else {
            state.column_families[self.cf as usize]
                .range((from, self.end_bound()))
                .find_map(|(key, versions)| Some((key.clone(), self.snapshot.visible_value(versions)?)))
        };
        self.is_on_readable_record(&state)
    }

    /// Moves to the last key up to `to` that the snapshot sees. Returns whether there is one within the bounds.
    fn seek_backward(&mut self, to: Bound<Bytes>) -> Result<bool, EngineError> {
        // `BTreeMap::range` would panic on a reversed range.
        let is_range_empty = match &to {
            Bound::Included(end) => *end < self.lower_bound,
            Bound::Excluded(end) => *end <= self.lower_bound,
            Bound::Unbounded => false,
        };

        let state = self.snapshot.shared.state.read();
        self.current_record = if is_range_empty {
            None
        } else {
            state.column_families[self.cf as usize]
                .range((Bound::Included(self.lower_bound.clone()), to))
                .rev()
                .find_map(|(key, versions)| Some((key.clone(), self.snapshot.visible_value(versions)?)))
        };
        self.is_on_readable_record(&state)
    }

    /// Returns whether the cursor is on a record. Fails if that record is in the simulated bad block.
    fn is_on_readable_record(&self, state: &EngineContents) -> Result<bool, EngineError> {
        let Some((key, _)) = &self.current_record else { return Ok(false) };
        self.snapshot.check_simulated_corruption(state, self.cf, key)?;
        Ok(true)
    }
}

impl Cursor for MemoryCursor<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        let from = Bytes::copy_from_slice(key).max(self.lower_bound.clone());
        self.seek_forward(Bound::Included(from))
    }

    fn seek_for_prev(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        let to = match &self.upper_bound {
            Some(upper) if upper.as_ref() <= key => Bound::Excluded(upper.clone()),
            _ => Bound::Included(Bytes::copy_from_slice(key)),
        };
        self.seek_backward(to)
    }

    fn seek_to_first(&mut self) -> Result<bool, EngineError> {
        self.seek_forward(Bound::Included(self.lower_bound.clone()))
    }

    fn seek_to_last(&mut self) -> Result<bool, EngineError> {
        self.seek_backward(self.end_bound())
    }

    fn next(&mut self) -> Result<bool, EngineError> {
        match self.current_record.take() {
            Some((key, _)) => self.seek_forward(Bound::Excluded(key)),
            None => Ok(false),
        }
    }

    fn prev(&mut self) -> Result<bool, EngineError> {
        match self.current_record.take() {
            Some((key, _)) => self.seek_backward(Bound::Excluded(key)),
            None => Ok(false),
        }
    }

    fn key(&self) -> &[u8] {
        &self.current_record.as_ref().expect("the cursor stands on a record").0
    }

    fn value(&self) -> &[u8] {
        &self.current_record.as_ref().expect("the cursor stands on a record").1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str, value: &'static str) -> WriteBatch {
        WriteBatch { ops: vec![WriteOp::Put(Cf::Data, key.into(), value.into())] }
    }

    #[test]
    fn passes_the_contract() {
        super::super::contract::run_contract_tests(&|| Arc::new(MemoryEngine::new()));
        super::super::contract::run_contract_tests(&|| Arc::new(MemoryEngine::crashable()));
    }

    #[test]
    fn a_crash_loses_a_suffix_of_what_was_not_synced() {
        let engine = MemoryEngine::crashable();
        engine.write(put("a", "1")).unwrap();
        engine.sync().unwrap();
        engine.write(put("a", "2")).unwrap();
        engine.write(put("b", "3")).unwrap();
        assert_eq!(engine.unsynced(), 2);

        let read = |e: &MemoryEngine, key: &str| e.snapshot().get(Cf::Data, key.as_bytes()).unwrap();
        let lost_all = engine.after_crash(0);
        assert_eq!((read(&lost_all, "a"), read(&lost_all, "b")), (Some("1".into()), None));
        let lost_one = engine.after_crash(1);
        assert_eq!((read(&lost_one, "a"), read(&lost_one, "b")), (Some("2".into()), None));
        // A write that survived the first crash is durable, so it also survives a second one.
        assert_eq!(read(&lost_one.after_crash(0), "a"), Some("2".into()));
    }

    #[test]
    fn versions_nobody_sees_are_dropped() {
        let engine = MemoryEngine::new();
        let pinned = {
            engine.write(put("a", "1")).unwrap();
            engine.snapshot()
        };
        for _ in 0..10 {
            engine.write(put("a", "2")).unwrap();
        }
        assert_eq!(pinned.get(Cf::Data, b"a").unwrap(), Some("1".into()));
        drop(pinned);
        engine.write(WriteBatch { ops: vec![WriteOp::Delete(Cf::Data, "a".into())] }).unwrap();
        let state = engine.shared.state.read();
        assert!(state.column_families.iter().all(BTreeMap::is_empty) && state.obsolete_version_queue.is_empty());
    }
}
