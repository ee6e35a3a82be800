//! Applies committed entries to the state engine. Each round writes one batch with the data and the applied indexes.
//!
//! A proposal that is refused here (wrong epoch) has no effect. Every replica refuses it alike, because the check
//! depends only on the log and the state. Any other failure is nondeterministic or means corruption, and stops the
//! store.
//!
//! The applier is the first to learn of a split, merge or membership change, and applies the next entry with the new
//! metadata. `StoreCore` learns of it later through [`ApplyResult`], and until then still sends tasks with the old
//! metadata.
//!
//! - `router`, `pool` and `cost`: which entries are applied beside the store loop.
//! - `region_change`: entries that split the region or change its peers.
//! - `ingest`: entries with sorted files.
//! - `runs`: records that stand for many locks.
//! - `mark`: entries at which all replicas are compared.
//! - `merge`: entries by which two regions become one.
//! - `destroy`: the removal of a replica that is no longer a member.

mod cost;
mod destroy;
mod ingest;
mod mark;
mod merge;
mod pool;
mod region_change;
mod router;
mod runs;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, OnceLock},
};

use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use prost::Message;
use proto::{
    Cf, Epoch, LogIndex, Region, RegionId, StoreId, Term,
    wire::{self, RegionError, op::Kind},
};
use raft::eraftpb::{Entry, EntryType};

use crate::{
    config::Planted,
    effect::{ApplyResult, ApplyTask, ApplyWork, EntryOutcome, RegionChange},
    engine::{Engine, EngineError, Snapshot, WriteBatch, WriteOp},
    keys::{self, ApplyState, COMMAND_FORMAT},
    log::Position,
    verify::HashTask,
};

pub use cost::is_heavy;
pub(crate) use cost::{is_expensive_to_apply, is_one_small_write};
pub(crate) use destroy::{destroy_replica_ops, tombstone_ops};
pub use pool::WorkerBatch;
pub use router::{ApplyRouter, RoutedTasks};

/// The new metadata of regions that the applier has just changed, for example by a split. The applier needs this copy
/// because `StoreCore` keeps sending tasks with the old metadata until it has processed the result.
type PendingRegionStates = BTreeMap<RegionId, Arc<Region>>;

/// Applies the committed entries of all regions of a store. Several threads may use it at once, for different regions.
pub struct Applier {
    engine: Arc<dyn Engine>,
    store_id: StoreId,
    pending_region_states: Mutex<PendingRegionStates>,
    /// The engine snapshots taken for replica comparison that have not been collected for hashing yet.
    consistency_hash_tasks: Mutex<Vec<HashTask>>,
    /// The regions that were merged into a neighbour on this store. Apply tasks that still arrive for them are ignored.
    /// The set is never pruned, because it grows by only one id per merge.
    merged_away_regions: Mutex<BTreeSet<RegionId>>,
    has_torn_apply_bug: bool,
    has_stale_epoch_bug: bool,
    has_unsynced_split_bug: bool,
    has_early_checksum_bug: bool,
    has_unsplit_run_lock_bug: bool,
}

impl Applier {
    /// An applier that writes to `engine`.
    pub fn new(engine: Arc<dyn Engine>, config: &crate::StoreConfig) -> Self {
        Applier {
            engine,
            store_id: config.store,
            pending_region_states: Mutex::default(),
            consistency_hash_tasks: Mutex::default(),
            merged_away_regions: Mutex::default(),
            has_torn_apply_bug: config.has_planted_bug(Planted::TornApply),
            has_stale_epoch_bug: config.has_planted_bug(Planted::StaleEpoch),
            has_unsynced_split_bug: config.has_planted_bug(Planted::SplitUnsynced),
            has_early_checksum_bug: config.has_planted_bug(Planted::EarlyChecksum),
            has_unsplit_run_lock_bug: config.has_planted_bug(Planted::UncutRun),
        }
    }

    /// Applies tasks in one batch. An error means that the store must stop.
    pub fn run(&self, tasks: Vec<ApplyTask>) -> Result<Vec<ApplyResult>, EngineError> {
        let mut round = ApplyBatch::new(self);
        let results = tasks.into_iter().map(|task| round.apply_task(task)).collect::<Result<Vec<_>, _>>()?;
        let hash_tasks = round.consistency_hash_tasks;

        let mut batch = WriteBatch { ops: round.pending_ops };
        // A bug that only tests inject: metadata and data are written separately, so a crash can keep just one of them.
        if self.has_torn_apply_bug {
            let is_state = |op: &WriteOp| matches!(op, WriteOp::Put(Cf::Meta, ..));
            let (state, data) = batch.ops.into_iter().partition(is_state);
            self.engine.write(WriteBatch { ops: state })?;
            batch = WriteBatch { ops: data };
        }
        self.engine.write(batch)?;

        if !hash_tasks.is_empty() {
            self.consistency_hash_tasks.lock().extend(hash_tasks);
        }

        // Destroying a replica and splitting a region both need an engine sync.
        //
        // The tombstone must be durable before the log is deleted, or the replica could return as a voter that forgot
        // its votes. A split must be durable before the new replica sends messages, or a crash could lose that replica
        // along with the votes and acknowledgements that it has given.
        let needs_sync = |result: &ApplyResult| match result {
            ApplyResult::Destroyed(_) => true,
            ApplyResult::Entries { outcomes, .. } => {
                !self.has_unsynced_split_bug && outcomes.iter().any(creates_replica)
            }
        };
        if results.iter().any(needs_sync) {
            self.engine.sync()?;
        }
        Ok(results)
    }
}

fn creates_replica(outcome: &EntryOutcome) -> bool {
    matches!(&outcome.change, Some(Ok(RegionChange::Split { born, .. })) if !born.is_empty())
}

/// The state of one `Applier::run` call (an apply round), which collects its writes into one engine batch.
struct ApplyBatch<'a> {
    engine: &'a dyn Engine,
    store_id: StoreId,
    pending_region_states: &'a Mutex<PendingRegionStates>,
    merged_away_regions: &'a Mutex<BTreeSet<RegionId>>,
    has_stale_epoch_bug: bool,
    has_early_checksum_bug: bool,
    has_unsplit_run_lock_bug: bool,
    /// An engine snapshot, taken on first use. It does not include this apply batch's pending operations
    /// (`pending_ops`).
    base_snapshot: OnceLock<Arc<dyn Snapshot>>,
    pending_ops: Vec<WriteOp>,
    /// The values written by the first `indexed_op_count` operations of `pending_ops`, so that reads see writes
    /// that are not in the engine yet. Each read first brings this map up to date.
    pending_values_by_key: HashMap<(Cf, Bytes), Option<Bytes>>,
    /// The key ranges that the range deletions in `pending_ops[..indexed_op_count]` cover.
    deleted_ranges: Vec<(Cf, Bytes, Bytes)>,
    indexed_op_count: usize,
    /// The ids of the replica consistency checks that the log entry being applied asks for.
    consistency_check_ids: Vec<u64>,
    files_to_ingest: Vec<(Cf, wire::Ingest)>,
    consistency_hash_tasks: Vec<HashTask>,
}

/// Builds the corruption error for an entry.
fn corrupt_entry_error(region: &Region, position: Position, reason: impl std::fmt::Display) -> EngineError {
    let index = position.index.0;
    let term = position.term.0;
    EngineError::Corrupt(format!("entry {index} of region {} (term {term}): {reason}", region.id.0))
}

impl<'a> ApplyBatch<'a> {
    fn new(applier: &'a Applier) -> Self {
        ApplyBatch {
            engine: &*applier.engine,
            store_id: applier.store_id,
            pending_region_states: &applier.pending_region_states,
            merged_away_regions: &applier.merged_away_regions,
            has_stale_epoch_bug: applier.has_stale_epoch_bug,
            has_early_checksum_bug: applier.has_early_checksum_bug,
            has_unsplit_run_lock_bug: applier.has_unsplit_run_lock_bug,
            base_snapshot: OnceLock::new(),
            pending_ops: Vec::new(),
            pending_values_by_key: HashMap::new(),
            deleted_ranges: Vec::new(),
            indexed_op_count: 0,
            consistency_check_ids: Vec::new(),
            files_to_ingest: Vec::new(),
            consistency_hash_tasks: Vec::new(),
        }
    }

    /// Adds the writes of one region's task to the batch. The task applies committed entries or destroys the replica.
    fn apply_task(&mut self, task: ApplyTask) -> Result<ApplyResult, EngineError> {
        let mut region = self.latest_region_metadata(task.region);
        let entries = match task.work {
            ApplyWork::Entries(entries) => entries,
            ApplyWork::Destroy(tombstone) => {
                self.pending_region_states.lock().remove(&region.id);
                self.pending_ops.extend(destroy_replica_ops(&region, tombstone));
                return Ok(ApplyResult::Destroyed(region.id));
            }
        };

        // The region was merged away, and an apply state written now would outlive its tombstone.
        if self.merged_away_regions.lock().contains(&region.id) {
            let last = entries.last().expect("a task has entries");
            let position = Position { index: LogIndex(last.index), term: Term(last.term) };
            return Ok(ApplyResult::Entries { region: region.id, position, outcomes: Vec::new() });
        }

        let mut outcomes = Vec::<EntryOutcome>::with_capacity(entries.len());
        for entry in &entries {
            let first_op = self.pending_ops.len();
            let outcome = self.apply_entry(&mut region, entry)?;
            // Two things cannot be part of the write batch, and must be done before the next entry: ingesting this
            // entry's SST files, and taking the engine snapshots for its consistency checks.
            self.ingest_entry_files(&region, outcomes.last().map(|previous| previous.position), first_op)?;
            self.snapshot_for_consistency_checks(&region, outcome.position)?;
            outcomes.push(outcome);
        }

        // The applied index is in the same batch as the data, so a crash keeps both or neither.
        let position = outcomes.last().expect("a task has entries").position;
        self.write_apply_state(&region, position);
        Ok(ApplyResult::Entries { region: region.id, position, outcomes })
    }

    fn write_apply_state(&mut self, region: &Region, position: Position) {
        // The persisted commit index must not be ahead of the synced log. Applied entries are known to be synced.
        let state = ApplyState { applied: position, commit: position.index };
        self.pending_ops.push(WriteOp::Put(Cf::Meta, keys::apply_key(region.id), keys::encode_apply(state)));
    }

    /// Writes the operations collected so far to the engine. The caller must already have added the matching update of
    /// the applied index.
    fn flush_to_engine(&mut self) -> Result<(), EngineError> {
        self.engine.write(WriteBatch { ops: std::mem::take(&mut self.pending_ops) })?;
        // Later reads must see what was just written, so drop the cached state.
        self.base_snapshot = Default::default();
        self.pending_values_by_key.clear();
        self.deleted_ranges.clear();
        self.indexed_op_count = 0;
        Ok(())
    }

    /// Returns the region's latest metadata. That is `region`, which came with the apply task, unless the applier has
    /// changed the region since.
    fn latest_region_metadata(&mut self, region: Arc<Region>) -> Arc<Region> {
        let mut pending_regions = self.pending_region_states.lock();
        match pending_regions.get(&region.id) {
            Some(pending) if pending.epoch > region.epoch => pending.clone(),
            Some(_) => {
                // `StoreCore` has caught up, so the applier's copy is no longer needed.
                pending_regions.remove(&region.id);
                region
            }
            None => region,
        }
    }

    /// Applies one committed log entry, and returns the result of each proposal and region change in it. If the entry
    /// changes the region, `region` is replaced by the new metadata.
    fn apply_entry(&mut self, region: &mut Arc<Region>, entry: &Entry) -> Result<EntryOutcome, EngineError> {
        debug_assert!(
            self.files_to_ingest.is_empty() && self.consistency_check_ids.is_empty(),
            "the previous entry is finished"
        );
        let position = Position { index: LogIndex(entry.index), term: Term(entry.term) };
        let mut outcome = EntryOutcome { position, proposals: Vec::new(), change: None };
        match entry.get_entry_type() {
            EntryType::EntryConfChangeV2 => outcome.change = Some(self.apply_conf_change(region, position, entry)?),
            // A new leader's first entry is empty.
            EntryType::EntryNormal if entry.data.is_empty() => {}
            EntryType::EntryNormal => self.apply_command(region, entry, &mut outcome)?,
            EntryType::EntryConfChange => {
                return Err(corrupt_entry_error(
                    region,
                    position,
                    "a membership change of a kind that no version proposes",
                ));
            }
        }
        Ok(outcome)
    }

    /// Applies an entry that holds client proposals, a split or a merge step, and records their results in `outcome`.
    fn apply_command(
        &mut self,
        region: &mut Arc<Region>,
        entry: &Entry,
        outcome: &mut EntryOutcome,
    ) -> Result<(), EngineError> {
        let position = outcome.position;
        let command =
            wire::Command::decode(entry.data.clone()).map_err(|e| corrupt_entry_error(region, position, e))?;
        if command.format != COMMAND_FORMAT {
            let reason = format!("format {}, this version knows {COMMAND_FORMAT}", command.format);
            return Err(corrupt_entry_error(region, position, reason));
        }

        // A refused proposal writes nothing, and does not affect the other proposals of the entry.
        for proposal in command.proposals {
            let verdict = self.recheck_proposal_against_region(region, position, &proposal);
            if verdict.is_ok() {
                for op in proposal.ops {
                    self.apply_write_op(op).map_err(|e| match e {
                        EngineError::Corrupt(reason) => corrupt_entry_error(region, position, reason),
                        other => other,
                    })?;
                }
            }
            outcome.proposals.push(verdict);
        }

        if let Some(change) = command.change {
            outcome.change = Some(self.apply_region_change(region, position, change)?);
        }
        Ok(())
    }

    /// Checks a proposal again at apply time, because the region may have changed since it was proposed.
    fn recheck_proposal_against_region(
        &self,
        region: &Region,
        position: Position,
        proposal: &wire::Proposal,
    ) -> Result<(), RegionError> {
        self.check_term_and_epoch(region, position, proposal.epoch, proposal.term)?;
        if self.has_stale_epoch_bug {
            return Ok(());
        }
        check_keys_in_region(region, &proposal.ops)
    }

    /// Checks that an entry is applied in the term and the epoch in which it was proposed.
    fn check_term_and_epoch(
        &self,
        region: &Region,
        position: Position,
        epoch: Option<wire::RegionEpoch>,
        term: u64,
    ) -> Result<(), RegionError> {
        if term != position.term.0 {
            return Err(RegionError::stale_command());
        }
        if epoch.map(Epoch::from) != Some(region.epoch) && !self.has_stale_epoch_bug {
            return Err(RegionError::epoch_mismatch(&[region]));
        }
        Ok(())
    }

    /// Translates one operation of a proposal into engine writes. SST files and consistency checks are only noted here,
    /// and handled after the entry. A run is one record that stands for the locks of many keys.
    fn apply_write_op(&mut self, op: wire::Op) -> Result<(), EngineError> {
        match op.kind {
            Some(Kind::Put(put)) => {
                self.pending_ops.push(WriteOp::Put(decode_column_family(put.cf)?, put.key, put.value))
            }
            Some(Kind::Delete(delete)) => {
                self.pending_ops.push(WriteOp::Delete(decode_column_family(delete.cf)?, delete.key))
            }
            Some(Kind::DeleteRange(range)) => {
                // A run that crosses an end of the range must lose only its locks inside the range.
                if range.cf() == Cf::Lock {
                    let bounds = [&range.start_key, &range.end_key].into_iter().filter(|key| !key.is_empty());
                    self.split_run_locks_at(&Vec::from_iter(bounds.cloned()))?;
                }
                self.pending_ops.push(WriteOp::DeleteRange(
                    decode_column_family(range.cf)?,
                    range.start_key,
                    range.end_key,
                ));
            }
            Some(Kind::Move(op)) => self.apply_move_value(op)?,
            Some(Kind::Ingest(ingest)) => self.files_to_ingest.push((decode_column_family(ingest.cf)?, ingest)),
            // Turns locks of a run into ordinary records.
            Some(Kind::Unpack(unpack)) => {
                if let Some(run) = self.read_lock_run(&unpack.key)? {
                    self.pending_ops.extend(run.unpack(&unpack));
                }
            }
            Some(Kind::DissolveRun(op)) => {
                if let Some(run) = self.read_lock_run(&op.key)? {
                    self.pending_ops.extend(run.dissolve(&op.omitted_keys));
                }
            }
            Some(Kind::Mark(mark)) => self.consistency_check_ids.push(mark.id),
            None => return Err(EngineError::Corrupt("an operation that this version does not know".into())),
        }
        Ok(())
    }

    /// Moves a value to another key, and replaces its first bytes by a prefix.
    fn apply_move_value(&mut self, op: wire::Move) -> Result<(), EngineError> {
        let from = (decode_column_family(op.from_cf)?, op.from_key);
        let to_cf = decode_column_family(op.to_cf)?;
        let value = self.read_value(&from)?;
        let value = value.ok_or_else(|| EngineError::Corrupt("a move of a value that is not there".into()))?;

        let offset = usize::try_from(op.offset).unwrap_or(usize::MAX);
        let rest =
            value.get(offset..).ok_or_else(|| EngineError::Corrupt("a move of a value that is too short".into()))?;
        let mut new_value = BytesMut::with_capacity(op.prefix.len() + rest.len());
        new_value.put_slice(&op.prefix);
        new_value.put_slice(rest);

        let (from_cf, from_key) = from;
        self.pending_ops.push(WriteOp::Delete(from_cf, from_key));
        self.pending_ops.push(WriteOp::Put(to_cf, op.to_key, new_value.freeze()));
        Ok(())
    }

    /// Returns a key's value, including the writes of this apply batch that have not reached the engine yet.
    fn read_value(&mut self, key: &(Cf, Bytes)) -> Result<Option<Bytes>, EngineError> {
        self.index_pending_ops_for_reads();
        if let Some(value) = self.pending_values_by_key.get(key) {
            return Ok(value.clone());
        }
        if self.is_key_in_deleted_range(key) {
            return Ok(None);
        }
        self.base_snapshot.get_or_init(|| self.engine.snapshot()).get(key.0, &key.1)
    }

    /// Brings `pending_values_by_key` and `deleted_ranges` up to date with `pending_ops`. Only reads call it, so a
    /// batch without reads pays nothing.
    fn index_pending_ops_for_reads(&mut self) {
        for op in &self.pending_ops[self.indexed_op_count..] {
            match op {
                WriteOp::Put(cf, key, value) => {
                    self.pending_values_by_key.insert((*cf, key.clone()), Some(value.clone()));
                }
                WriteOp::Delete(cf, key) => {
                    self.pending_values_by_key.insert((*cf, key.clone()), None);
                }
                WriteOp::DeleteRange(cf, start, end) => {
                    // Mark this batch's earlier writes inside the range as deleted. Also remember the range, so that
                    // later reads in this batch do not find the deleted keys in the engine.
                    for ((pending_cf, key), value) in &mut self.pending_values_by_key {
                        if pending_cf == cf && key >= start && (end.is_empty() || key < end) {
                            *value = None;
                        }
                    }
                    self.deleted_ranges.push((*cf, start.clone(), end.clone()));
                }
            }
        }

        self.indexed_op_count = self.pending_ops.len();
    }

    /// Returns whether a range deletion in the current apply batch covers the key.
    fn is_key_in_deleted_range(&self, (cf, key): &(Cf, Bytes)) -> bool {
        self.deleted_ranges
            .iter()
            .any(|(range_cf, start, end)| range_cf == cf && start <= key && (end.is_empty() || key < end))
    }
}

/// Decodes the column family of an operation.
fn decode_column_family(number: i32) -> Result<Cf, EngineError> {
    Cf::try_from(number).map_err(|_| EngineError::Corrupt(format!("column family {number} is not known")))
}

/// Checks that all operations stay inside the region's range and do not touch the store's metadata.
pub(crate) fn check_keys_in_region(region: &Region, ops: &[wire::Op]) -> Result<(), RegionError> {
    let check_key = |cf: i32, key: &[u8]| {
        let is_user_cf = cf == Cf::Data as i32 || cf == Cf::Lock as i32;
        if !is_user_cf || !region.range.contains(key) {
            return Err(RegionError::key_not_in_region(key, region));
        }
        Ok(())
    };

    for op in ops {
        match &op.kind {
            Some(Kind::Put(put)) => check_key(put.cf, &put.key)?,
            Some(Kind::Delete(delete)) => check_key(delete.cf, &delete.key)?,
            Some(Kind::DeleteRange(range)) => {
                check_key(range.cf, &range.start_key)?;
                // An empty end key stands for the end of all keys.
                let ends_inside =
                    region.range.end.is_empty() || (!range.end_key.is_empty() && range.end_key <= region.range.end);
                if !ends_inside {
                    return Err(RegionError::key_not_in_region(&range.end_key, region));
                }
            }
            Some(Kind::Move(move_op)) => {
                check_key(move_op.from_cf, &move_op.from_key)?;
                check_key(move_op.to_cf, &move_op.to_key)?;
            }
            Some(Kind::Ingest(ingest)) => {
                check_key(ingest.cf, &ingest.first_key)?;
                check_key(ingest.cf, &ingest.last_key)?;
            }
            Some(Kind::Unpack(wire::Unpack { key, .. }) | Kind::DissolveRun(wire::DissolveRun { key, .. })) => {
                check_key(Cf::Lock as i32, key)?
            }
            Some(Kind::Mark(_)) => {}
            None => {
                return Err(RegionError {
                    kind: None,
                    message: "an operation of a kind this version does not know".into(),
                });
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proto::{Batch, KeyRange, Peer, PeerId, PeerRole};

    use super::*;
    use crate::{StoreConfig, engine::memory::MemoryEngine};

    pub(super) fn region() -> Region {
        Region {
            id: RegionId(1),
            range: KeyRange::new("b", "m"),
            epoch: Epoch { conf_ver: 1, version: 3 },
            peers: vec![Peer { id: PeerId(1), store: StoreId(1), role: PeerRole::Voter }],
        }
    }

    pub(super) fn entry(index: u64, term: u64, batches: Vec<(Epoch, Batch)>) -> Entry {
        let proposals = batches
            .into_iter()
            .map(|(epoch, batch)| wire::Proposal { epoch: Some(epoch.into()), term, ops: batch.ops })
            .collect();
        let data = wire::Command { format: COMMAND_FORMAT, proposals, change: None }.encode_to_vec();
        Entry { index, term, data: data.into(), ..Entry::default() }
    }

    pub(super) fn batch(build: impl FnOnce(&mut Batch)) -> Batch {
        let mut batch = Batch::default();
        build(&mut batch);
        batch
    }

    fn put(key: &'static str, value: &'static str) -> Batch {
        batch(|b| b.put(Cf::Data, key.into(), value.into()))
    }

    struct Fixture {
        engine: Arc<MemoryEngine>,
        applier: Applier,
    }

    impl Fixture {
        fn new() -> Self {
            let engine = Arc::new(MemoryEngine::new());
            let applier = Applier::new(engine.clone(), &StoreConfig::new(StoreId(1), 1));
            Fixture { engine, applier }
        }
        fn apply(&self, entries: Vec<Entry>) -> Result<ApplyResult, EngineError> {
            let task = ApplyTask { region: Arc::new(region()), work: ApplyWork::Entries(entries) };
            self.applier.run(vec![task]).map(|mut applied| applied.remove(0))
        }
        fn outcomes(&self, entries: Vec<Entry>) -> Vec<EntryOutcome> {
            match self.apply(entries).unwrap() {
                ApplyResult::Entries { outcomes, .. } => outcomes,
                other => panic!("{other:?}"),
            }
        }
        fn get(&self, cf: Cf, key: &str) -> Option<String> {
            let value = self.engine.snapshot().get(cf, key.as_bytes()).unwrap();
            value.map(|v| String::from_utf8(v.to_vec()).unwrap())
        }
        fn applied(&self) -> Option<u64> {
            let state = self.engine.snapshot().get(Cf::Meta, &keys::apply_key(RegionId(1))).unwrap()?;
            Some(keys::decode_apply(&state).unwrap().applied.index.0)
        }
    }

    #[test]
    fn data_and_apply_state_come_together() {
        let fixture = Fixture::new();
        let epoch = region().epoch;
        let no_op = Entry { index: 6, term: 6, ..Entry::default() };
        let entries = vec![no_op, entry(7, 6, vec![(epoch, put("c", "1")), (epoch, put("d", "2"))])];
        let outcomes = fixture.outcomes(entries);

        assert_eq!(outcomes[1].position, Position { index: LogIndex(7), term: Term(6) });
        assert_eq!(outcomes.iter().map(|o| o.proposals.len()).collect::<Vec<_>>(), [0, 2]);
        assert_eq!((fixture.get(Cf::Data, "c"), fixture.get(Cf::Data, "d")), (Some("1".into()), Some("2".into())));
        assert_eq!(fixture.applied(), Some(7));
    }

    #[test]
    fn refused_proposals_have_no_effect_and_others_of_the_entry_do() {
        let fixture = Fixture::new();
        let now = region().epoch;
        let old = Epoch { conf_ver: 1, version: 2 };
        let meta = batch(|b| b.put(Cf::Meta, "c".into(), "x".into()));
        let wide = batch(|b| b.delete_range(Cf::Data, "c".into(), Bytes::new()));
        let proposals =
            vec![(old, put("c", "1")), (now, put("z", "1")), (now, meta), (now, wide), (now, put("d", "2"))];

        let outcomes = fixture.outcomes(vec![entry(6, 6, proposals)]);
        let ok: Vec<_> = outcomes[0].proposals.iter().map(Result::is_ok).collect();
        assert_eq!(ok, [false, false, false, false, true]);
        assert_eq!((fixture.get(Cf::Data, "c"), fixture.get(Cf::Meta, "c")), (None, None));
        assert_eq!(fixture.get(Cf::Data, "d"), Some("2".into()));

        let mut stale = entry(7, 6, vec![(now, put("e", "1"))]);
        stale.term = 7;
        assert!(fixture.outcomes(vec![stale])[0].proposals[0].is_err(), "proposed in another term");
    }

    #[test]
    fn a_move_sees_what_came_before_it_in_the_same_round() {
        let fixture = Fixture::new();
        let epoch = region().epoch;
        let lock = batch(|b| b.put(Cf::Lock, "c".into(), "headvalue".into()));
        let commit =
            |to: &'static str| batch(|b| b.move_value((Cf::Lock, "c".into()), 4, (Cf::Data, to.into()), ">".into()));
        fixture.apply(vec![entry(6, 6, vec![(epoch, lock.clone())])]).unwrap();
        fixture.apply(vec![entry(7, 6, vec![(epoch, commit("d"))])]).unwrap();
        assert_eq!((fixture.get(Cf::Data, "d"), fixture.get(Cf::Lock, "c")), (Some(">value".into()), None));

        // Lock a key, commit, lock it again and commit again, all in one batch of applied entries.
        let twice = vec![(epoch, lock.clone()), (epoch, commit("e")), (epoch, lock), (epoch, commit("f"))];
        fixture.apply(vec![entry(8, 6, twice)]).unwrap();
        assert_eq!(
            (fixture.get(Cf::Data, "e"), fixture.get(Cf::Data, "f")),
            (Some(">value".into()), Some(">value".into()))
        );
    }

    #[test]
    fn what_can_not_be_applied_stops_the_store() {
        let epoch = region().epoch;
        let missing = batch(|b| b.move_value((Cf::Lock, "c".into()), 4, (Cf::Data, "d".into()), "".into()));
        let mut unknown_format = entry(6, 6, vec![]);
        unknown_format.data = wire::Command { format: 99, proposals: vec![wire::Proposal::default()], change: None }
            .encode_to_vec()
            .into();
        let mut conf_change = Entry { index: 6, term: 6, ..Entry::default() };
        conf_change.set_entry_type(EntryType::EntryConfChange);
        let change = Some(wire::RegionChange { epoch: Some(epoch.into()), term: 6, kind: None });
        let mut unknown_change = entry(6, 6, vec![]);
        unknown_change.data =
            wire::Command { format: COMMAND_FORMAT, proposals: vec![], change }.encode_to_vec().into();
        let deleted = batch(|b| {
            b.put(Cf::Lock, "c".into(), "headvalue".into());
            b.delete_range(Cf::Lock, "b".into(), "d".into());
            b.move_value((Cf::Lock, "c".into()), 4, (Cf::Data, "d".into()), "".into());
        });
        let garbage = Entry { index: 6, term: 6, data: vec![0xff; 9].into(), ..Entry::default() };

        let hopeless = [
            entry(6, 6, vec![(epoch, missing)]),
            unknown_format,
            unknown_change,
            conf_change,
            entry(6, 6, vec![(epoch, deleted)]),
            garbage,
        ];
        for entry in hopeless {
            let fixture = Fixture::new();
            let error = fixture.apply(vec![entry]).unwrap_err();
            assert!(
                matches!(&error, EngineError::Corrupt(reason) if reason.contains("entry 6 of region 1")),
                "{error}"
            );
            assert_eq!(fixture.applied(), None);
        }
    }
}
