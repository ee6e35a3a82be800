//! Loads a store's replicas from disk at startup, and writes the first records of a new cluster.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use proto::{Cf, LogIndex, Region, RegionId, StoreId};
use tracing::info;

use super::lifecycle::initial_log_write;
use crate::{
    apply::destroy_replica_ops,
    config::StoreConfig,
    engine::{Engine, EngineError, Snapshot, WriteBatch, WriteOp},
    keys::{self, ApplyState, BadRecord, INITIAL, Tombstone},
    log::{LogBatch, LogEngine, LogError, LogState, RegionLog},
    region::{
        Replica,
        log_storage::{LogStorage, cache_bytes_per_replica},
        membership,
    },
};

/// An error that keeps a store from starting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootError {
    /// The state engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// An operation on the Raft log engine failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A region's records on disk contradict each other.
    #[error("region {}: {why}; the data directory is damaged or mixed up", region.0)]
    Damaged {
        /// The region whose stored records are inconsistent.
        region: RegionId,
        /// A description of the inconsistency.
        why: String,
    },
}

impl BootError {
    /// Returns whether the store's files are damaged, as opposed to locked or out of reach. Intact records that
    /// contradict each other do not count: a bug could have written the same on every node.
    pub fn is_damage(&self) -> bool {
        matches!(self, BootError::Engine(EngineError::Corrupt(_)) | BootError::Log(LogError::Corrupt(_)))
    }
}

/// Durably creates this store's replicas of the cluster's initial `regions`. It is safe to call at every start:
/// existing replicas are left alone, and destroyed ones are not recreated.
pub fn bootstrap(
    engine: &dyn Engine,
    log: &dyn LogEngine,
    store: StoreId,
    regions: &[Region],
) -> Result<(), BootError> {
    let snapshot = engine.snapshot();
    let mut state_batch = WriteBatch::default();
    let mut log_batch = LogBatch::default();
    for region in regions.iter().filter(|region| region.peer_on(store).is_some()) {
        // Skip a region that exists, was destroyed, or is installing a snapshot.
        let has_record = |key: Bytes| Ok::<_, EngineError>(snapshot.get(Cf::Meta, &key)?.is_some());
        let exists = has_record(keys::region_key(region.id))?;
        let is_destroyed = has_record(keys::tombstone_key(region.id))?;
        if exists || is_destroyed || has_record(keys::snapshot_key(region.id))? {
            continue;
        }

        // A log that is still at its initial position is left from an interrupted bootstrap, and is reused.
        match log.load(region.id)? {
            Some(log_state) if log_state.last != INITIAL => {
                return Err(BootError::Damaged { region: region.id, why: "it has a log but no state".into() });
            }
            Some(_) => {}
            None => log_batch.regions.push((region.id, initial_log_write(None))),
        }

        let apply = ApplyState { applied: INITIAL, commit: INITIAL.index };
        state_batch.ops.push(WriteOp::Put(Cf::Meta, keys::region_key(region.id), keys::encode_region(region)));
        state_batch.ops.push(WriteOp::Put(Cf::Meta, keys::apply_key(region.id), keys::encode_apply(apply)));
    }

    // The logs are written first. A log without a state is accepted above, so a crash in between is harmless.
    if !log_batch.is_empty() {
        let sync = true;
        log.write(log_batch, sync)?;
    }
    if !state_batch.ops.is_empty() {
        info!(store = store.0, regions = state_batch.ops.len() / 2, "the first regions are written");
        engine.write(state_batch)?;
        engine.sync()?;
    }
    Ok(())
}

/// Loads all replicas of the store, and the tombstones of destroyed ones.
pub(super) fn load_replicas(
    config: &Arc<StoreConfig>,
    engine: &dyn Engine,
    log: &Arc<dyn LogEngine>,
) -> Result<(Vec<Replica>, BTreeMap<RegionId, Tombstone>), BootError> {
    let snapshot = engine.snapshot();
    let mut regions = Vec::new();
    for_each_meta_record(&*snapshot, keys::region_keys(), |_, value| {
        regions.push(keys::decode_region(value)?);
        Ok(())
    })?;

    let mut tombstones = BTreeMap::new();
    for_each_meta_record(&*snapshot, keys::tombstone_keys(), |key, value| {
        tombstones.insert(keys::region_of_key(key)?, keys::decode_tombstone(value)?);
        Ok(())
    })?;

    // A region that no longer lists this store means that its replica here has applied its own removal.
    let (regions, removed_regions): (Vec<_>, Vec<_>) =
        regions.into_iter().partition(|r| r.peer_on(config.store).is_some());
    destroy_removed_replicas(engine, &removed_regions, &mut tombstones)?;
    check_no_overlap(&regions)?;
    repair_logs_after_crash(&**log, &*snapshot, &regions, &tombstones)?;

    let cache_bytes = cache_bytes_per_replica(regions.len());
    let replicas =
        regions.into_iter().map(|region| load_replica(config, &*snapshot, log, Arc::new(region), cache_bytes));
    Ok((replicas.collect::<Result<_, _>>()?, tombstones))
}

/// Checks that no two regions overlap. Otherwise destroying one replica would delete the other's data.
fn check_no_overlap(regions: &[Region]) -> Result<(), BootError> {
    let mut sorted: Vec<_> = regions.iter().collect();
    sorted.sort_by(|a, b| a.range.start.cmp(&b.range.start));
    match sorted.windows(2).find(|pair| pair[0].range.end.is_empty() || pair[0].range.end > pair[1].range.start) {
        Some(pair) => {
            Err(BootError::Damaged { region: pair[1].id, why: format!("{} covers some of its keys", pair[0].id) })
        }
        None => Ok(()),
    }
}

/// Calls `visit` with the key and value of each `meta` record in `first..end`. A bad record counts as corruption.
pub(super) fn for_each_meta_record(
    snapshot: &dyn Snapshot,
    (first, end): (Bytes, Bytes),
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), BadRecord>,
) -> Result<(), EngineError> {
    let mut cursor = snapshot.cursor(Cf::Meta, &first, &end);
    let mut has_record = cursor.seek_to_first()?;
    while has_record {
        visit(cursor.key(), cursor.value()).map_err(|e| EngineError::Corrupt(e.to_string()))?;
        has_record = cursor.next()?;
    }
    Ok(())
}

/// Destroys the replicas that had applied their own removal but were not yet destroyed when the store crashed.
fn destroy_removed_replicas(
    engine: &dyn Engine,
    removed_regions: &[Region],
    tombstones: &mut BTreeMap<RegionId, Tombstone>,
) -> Result<(), EngineError> {
    let mut batch = WriteBatch::default();
    for region in removed_regions {
        // The tombstone needs the removed peer's id, which the region's metadata no longer has. Use the region's
        // highest peer id instead. A peer that is added later gets a higher id, so the tombstone will not block that
        // peer.
        let highest = region.peers.iter().map(|p| p.id).max().unwrap_or_default();
        let tombstone = Tombstone { peer: highest, epoch: region.epoch, merged: None };
        info!(region = region.id.0, "a replica that was removed is destroyed");
        batch.ops.extend(destroy_replica_ops(region, tombstone));
        tombstones.insert(region.id, tombstone);
    }

    if batch.ops.is_empty() {
        return Ok(());
    }
    engine.write(batch)?;
    engine.sync()
}

/// Repairs logs after a crash between a state write and its log write: creates the log of a newly split region, and
/// deletes the log of a destroyed replica.
fn repair_logs_after_crash(
    log: &dyn LogEngine,
    snapshot: &dyn Snapshot,
    regions: &[Region],
    tombstones: &BTreeMap<RegionId, Tombstone>,
) -> Result<(), BootError> {
    let mut batch = LogBatch::default();
    // A replica may have voted before it had any data. Its new log must keep that vote.
    let votes = log.hard_states_without_log()?;
    for region in regions {
        let lacks_log = log.load(region.id)?.is_none();
        if lacks_log && read_apply_state(snapshot, region.id)?.is_some_and(|state| state.applied == INITIAL) {
            info!(region = region.id.0, "a region that was split off gets its log");
            batch.regions.push((region.id, initial_log_write(votes.get(&region.id))));
        }
    }

    let is_destroyed = |id: &&RegionId| !regions.iter().any(|region| region.id == **id);
    for region in tombstones.keys().filter(is_destroyed) {
        if log.load(*region)?.is_some() {
            batch.regions.push((*region, RegionLog { removed: true, ..RegionLog::default() }));
        }
    }

    if !batch.is_empty() {
        let sync = true;
        log.write(batch, sync)?;
    }
    Ok(())
}

pub(super) fn read_apply_state(snapshot: &dyn Snapshot, region: RegionId) -> Result<Option<ApplyState>, EngineError> {
    let value = snapshot.get(Cf::Meta, &keys::apply_key(region))?;
    value.map(|v| keys::decode_apply(&v)).transpose().map_err(|e| EngineError::Corrupt(e.to_string()))
}

/// Rebuilds one replica from its apply state, Raft log and merge state. `cache_bytes` limits its entry cache.
fn load_replica(
    config: &Arc<StoreConfig>,
    snapshot: &dyn Snapshot,
    log: &Arc<dyn LogEngine>,
    region: Arc<Region>,
    cache_bytes: usize,
) -> Result<Replica, BootError> {
    let damaged = |reason: String| BootError::Damaged { region: region.id, why: reason };
    let peer =
        region.peer_on(config.store).ok_or_else(|| damaged(format!("store {} has no peer in it", config.store.0)))?;
    let apply = read_apply_state(snapshot, region.id)?.ok_or_else(|| damaged("it has no apply state".into()))?;
    let log_state = log.load(region.id)?.ok_or_else(|| damaged("it has no log".into()))?;
    let commit = check_log_against_apply_state(&log_state, &apply).map_err(damaged)?;

    info!(
        region = region.id.0,
        peer = peer.id.0,
        term = log_state.hard_state.term,
        applied = apply.applied.index.0,
        commit = commit.0,
        last = log_state.last.index.0,
        "replica found"
    );

    let storage =
        LogStorage::new(region.id, log.clone(), log_state, commit, membership::conf_state(&region), cache_bytes);
    let mut replica = Replica::new(config.clone(), region.clone(), peer, storage, apply.applied)
        .map_err(|e| damaged(e.to_string()))?;
    if let Some(merges) = snapshot.get(Cf::Meta, &keys::merges_key(region.id))? {
        replica.restore_merge_state(keys::decode_merges(&merges).map_err(|e| damaged(e.to_string()))?);
    }
    Ok(replica)
}

/// Checks that the Raft log is consistent with the applied index, because raft-rs would panic otherwise. Returns the
/// commit index to start raft-rs with.
pub(super) fn check_log_against_apply_state(log: &LogState, apply: &ApplyState) -> Result<LogIndex, String> {
    let commit = apply.commit.0.max(log.hard_state.commit);
    if apply.applied.index < log.truncated.index {
        return Err(format!(
            "applied {} is behind the cut of the log at {}",
            apply.applied.index.0, log.truncated.index.0
        ));
    }
    if commit > log.last.index.0 {
        return Err(format!("{commit} is committed but the log ends at {}", log.last.index.0));
    }
    Ok(LogIndex(commit))
}

#[cfg(test)]
mod tests {
    use proto::{Epoch, KeyRange, Peer, PeerId, PeerRole};

    use super::*;
    use crate::{engine::memory::MemoryEngine, log::memory::MemoryLog};

    #[test]
    fn a_region_that_has_left_is_not_founded_again() {
        let engine = MemoryEngine::default();
        let log = MemoryLog::default();
        let peer = Peer { id: PeerId(1), store: StoreId(1), role: PeerRole::Voter };
        let epoch = Epoch { conf_ver: 1, version: 1 };
        let region = Region { id: RegionId(7), range: KeyRange::default(), epoch, peers: vec![peer] };
        let run_bootstrap = || bootstrap(&engine, &log, StoreId(1), std::slice::from_ref(&region)).unwrap();
        let is_there = || engine.snapshot().get(Cf::Meta, &keys::region_key(region.id)).unwrap().is_some();

        run_bootstrap();
        assert!(is_there());

        engine
            .write(WriteBatch { ops: destroy_replica_ops(&region, Tombstone { peer: peer.id, epoch, merged: None }) })
            .unwrap();
        run_bootstrap();
        assert!(!is_there());
    }
}
