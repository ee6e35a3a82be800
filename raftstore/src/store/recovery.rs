//! Unsafe recovery on a stopped store: a region that lost its quorum continues with one replica as its only member.
//!
//! ```text
//!   1  apply every entry of the log, committed or not, under the old epoch in which it was proposed
//!   2  raise the term and commit index in the log                                                    synced
//!   3  write a region record with only this peer, and an epoch above any that the lost stores knew   synced
//! ```
//!
//! The log must be applied first. Under the new epoch its entries would be refused, including acknowledged writes, and
//! a membership change left in the log could bring the lost peers back. After a crash between two steps, all steps are
//! simply repeated.
//!
//! Never use this while a quorum is alive or may return: it commits entries that were uncommitted, and loses what only
//! the lost stores held. An administrator makes that decision, through `node`'s recovery plan.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use prost::Message;
use proto::{Cf, KeyRange, LogIndex, Peer, PeerRole, Region, RegionId, StoreId, Term, wire};
use raft::eraftpb::{EntryType, HardState};
use tracing::warn;

use super::{
    boot::{BootError, check_log_against_apply_state, for_each_meta_record, read_apply_state},
    lifecycle::initial_log_write,
};
use crate::{
    Applier, StoreConfig,
    effect::{ApplyTask, ApplyWork},
    engine::{Engine, EngineError, Snapshot, WriteBatch, WriteOp},
    keys::{self, INITIAL},
    log::{LogBatch, LogEngine, Position, RegionLog},
};

/// The maximum bytes of log entries that an unsafe recovery reads and applies in one batch.
const MAX_APPLY_BATCH_BYTES: u64 = 8 << 20;

/// The state of one replica on a stopped store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurvivingReplica {
    /// The region's metadata at the applied index.
    pub region: Region,
    /// The index and term of the last log entry that the replica has applied.
    pub applied: Position,
    /// The last entry of the log.
    pub last: Position,
    /// The replica's term.
    pub term: Term,
    /// Whether a snapshot is half installed, so that neither the old state nor the new one is complete.
    pub taking_snapshot: bool,
    /// The region as each membership change in the log after `applied` would leave it, with the epoch before the
    /// change. A crash loses the last applied entries, so these may have been in force.
    pub unapplied_memberships: Vec<Region>,
}

/// The lower bounds for a recovered region's epoch and term, and the range that it keeps.
#[derive(Clone, Debug)]
pub struct RecoveryFloor {
    /// The recovered region's conf_ver will be above this.
    pub conf_ver: u64,
    /// A lower bound for the recovered region's Raft term: the new term will be above it.
    pub term: Term,
    /// The key range to which the recovered region is shrunk, with the minimum for its new epoch version. `None` keeps
    /// the whole range.
    pub keeps: Option<(KeyRange, u64)>,
}

/// Lists the replicas of a stopped store, by region id, without changing anything.
pub fn list_replicas(engine: &dyn Engine, log: &dyn LogEngine) -> Result<Vec<SurvivingReplica>, BootError> {
    let snapshot = engine.snapshot();
    let mut regions = Vec::new();
    for_each_meta_record(&*snapshot, keys::region_keys(), |_, value| {
        regions.push(keys::decode_region(value)?);
        Ok(())
    })?;
    regions.into_iter().map(|region| read_survivor_progress(&*snapshot, log, region)).collect()
}

/// Reads how far a replica's log and applied state reach, from which a recovery chooses the best survivor.
fn read_survivor_progress(
    snapshot: &dyn Snapshot,
    log: &dyn LogEngine,
    region: Region,
) -> Result<SurvivingReplica, BootError> {
    let taking_snapshot = snapshot.get(Cf::Meta, &keys::snapshot_key(region.id))?.is_some();
    let applied = read_apply_state(snapshot, region.id)?.map_or(Position::default(), |state| state.applied);

    // A region that was split off just before the crash has no log yet.
    let state = log.load(region.id)?;
    let last = state.as_ref().map_or(INITIAL, |state| state.last);
    let unapplied_memberships = if state.is_some() && !taking_snapshot {
        replay_conf_changes(log, &region, applied.index.0 + 1..last.index.0 + 1)?
    } else {
        Vec::new()
    };
    let term = Term(state.map_or(INITIAL.term.0, |state| state.hard_state.term));
    Ok(SurvivingReplica { region, applied, last, term, taking_snapshot, unapplied_memberships })
}

/// Returns what the membership changes among these log entries make of `region`.
fn replay_conf_changes(
    log: &dyn LogEngine,
    region: &Region,
    mut indexes: Range<u64>,
) -> Result<Vec<Region>, BootError> {
    let mut memberships = Vec::new();
    while !indexes.is_empty() {
        let mut entries = Vec::new();
        log.entries(region.id, LogIndex(indexes.start), LogIndex(indexes.end), MAX_APPLY_BATCH_BYTES, &mut entries)?;
        indexes.start += entries.len() as u64;
        for entry in entries.iter().filter(|entry| entry.get_entry_type() == EntryType::EntryConfChangeV2) {
            // A membership change carries the complete new list of peers in the entry's context.
            let membership = wire::Membership::decode(entry.context.clone()).ok().and_then(|change| {
                let peers = change.peers.into_iter().map(Peer::try_from).collect::<Result<_, _>>().ok()?;
                Some(Region { peers, epoch: change.epoch?.into(), ..region.clone() })
            });
            memberships.extend(membership);
        }
    }
    Ok(memberships)
}

fn damage_error(region: RegionId, reason: impl Into<String>) -> BootError {
    BootError::Damaged { region, why: reason.into() }
}

fn read_region(engine: &dyn Engine, region: RegionId) -> Result<Region, BootError> {
    let value = engine.snapshot().get(Cf::Meta, &keys::region_key(region))?;
    let value = value.ok_or_else(|| damage_error(region, "it is not here"))?;
    Ok(keys::decode_region(&value).map_err(|e| EngineError::Corrupt(e.to_string()))?)
}

/// Applies all entries in a replica's Raft log, while its store is stopped. If the log contains a CommitMerge, call
/// this for the merge's source region first. Otherwise the call fails, and can be repeated later.
pub fn catch_up(
    engine: &Arc<dyn Engine>,
    log: &dyn LogEngine,
    store: StoreId,
    region: RegionId,
) -> Result<(), BootError> {
    let region = read_region(&**engine, region)?;
    apply_whole_log(engine, log, store, &region).map(drop)
}

/// Unsafe recovery: makes a stopped store's replica the only member of its region, and returns the new metadata. The
/// callback `also` supplies extra writes that are committed atomically with that change. The call is idempotent, so it
/// can be repeated after a crash.
pub fn go_on_alone(
    engine: &Arc<dyn Engine>,
    log: &dyn LogEngine,
    store: StoreId,
    region: RegionId,
    floor: RecoveryFloor,
    also: impl FnOnce(&dyn Snapshot) -> Result<Vec<WriteOp>, EngineError>,
) -> Result<Region, BootError> {
    let old_region = read_region(&**engine, region)?;
    let peer = old_region.peer_on(store).ok_or_else(|| damage_error(region, format!("{store} has no peer in it")))?;
    // An earlier call has already finished.
    if old_region.peers.len() == 1 && old_region.epoch.conf_ver > floor.conf_ver {
        return Ok(old_region);
    }

    // The log is applied first, because the new epoch would make apply refuse its entries.
    let last = apply_whole_log(engine, log, store, &old_region)?;
    let mut new_region = read_region(&**engine, region)?;
    // A `conf_ver` above any that the lost stores knew makes their view of the membership stale.
    new_region.epoch.conf_ver = new_region.epoch.conf_ver.max(floor.conf_ver) + 1;
    new_region.peers = vec![Peer { role: PeerRole::Voter, ..peer }];
    commit_log_and_raise_term(log, region, floor.term, last)?;

    // The caller's writes, the new range and the new membership become durable in one atomic batch.
    let mut ops = also(&*engine.snapshot())?;
    if let Some((range, version)) = floor.keeps {
        ops.extend(shrink_region_range(&mut new_region, &range, version)?);
    }
    ops.push(WriteOp::Put(Cf::Meta, keys::region_key(region), keys::encode_region(&new_region)));
    engine.write(WriteBatch { ops })?;
    engine.sync()?;
    warn!(
        region = region.0,
        peer = peer.id.0,
        epoch = %new_region.epoch,
        last = last.0,
        "unsafe recovery: the region goes on with this replica alone"
    );
    Ok(new_region)
}

/// Shrinks the region's range to `keeps`. Returns the writes that delete the data outside it, which belongs to newer
/// regions.
fn shrink_region_range(region: &mut Region, keeps: &KeyRange, version: u64) -> Result<Vec<WriteOp>, BootError> {
    let old = region.range.clone();
    let Some(range) = old.intersect(keeps) else {
        return Err(damage_error(region.id, "nothing is left of what it should keep of its range"));
    };

    let mut ops = Vec::new();
    if range != old {
        let mut clear_range = |start: &Bytes, end: &Bytes| {
            let clear = |cf| WriteOp::DeleteRange(cf, start.clone(), end.clone());
            ops.extend([Cf::Data, Cf::Lock].map(clear));
        };
        if old.start < range.start {
            clear_range(&old.start, &range.start);
        }
        // An empty end key is above all keys.
        if !range.end.is_empty() && range.end != old.end {
            clear_range(&range.end, &old.end);
        }
    }

    region.epoch.version = region.epoch.version.max(version) + 1;
    region.range = range;
    Ok(ops)
}

/// Applies all entries of the log, and returns the last index.
fn apply_whole_log(
    engine: &Arc<dyn Engine>,
    log: &dyn LogEngine,
    store: StoreId,
    region: &Region,
) -> Result<LogIndex, BootError> {
    let id = region.id;
    let snapshot = engine.snapshot();
    if snapshot.get(Cf::Meta, &keys::snapshot_key(id))?.is_some() {
        return Err(damage_error(
            id,
            "a snapshot of it is half taken: start the store once, so that it is taken or given up",
        ));
    }

    let apply = read_apply_state(&*snapshot, id)?.ok_or_else(|| damage_error(id, "it has no apply state"))?;
    let Some(log_state) = log.load(id)? else { return Ok(apply.applied.index) };
    check_log_against_apply_state(&log_state, &apply).map_err(|reason| damage_error(id, reason))?;

    let seed = 0;
    let applier = Applier::new(engine.clone(), &StoreConfig::new(store, seed));
    let mut next = apply.applied.index.0 + 1;
    while next <= log_state.last.index.0 {
        let mut entries = Vec::new();
        log.entries(id, LogIndex(next), LogIndex(log_state.last.index.0 + 1), MAX_APPLY_BATCH_BYTES, &mut entries)?;
        next += entries.len() as u64;
        // The previous batch may have changed the region.
        let region = Arc::new(read_region(&**engine, id)?);
        applier.run(vec![ApplyTask { region, work: ApplyWork::Entries(entries) }])?;
    }
    engine.sync()?;
    Ok(log_state.last.index)
}

/// Marks the whole log as committed, and raises the term above that of any leader among the lost stores.
fn commit_log_and_raise_term(
    log: &dyn LogEngine,
    region: RegionId,
    floor: Term,
    last: LogIndex,
) -> Result<(), BootError> {
    let raised = |mut state: HardState| {
        state.term = state.term.max(floor.0) + 1;
        // Peer id 0 means that no vote was cast in the new term.
        state.vote = 0;
        state.commit = last.0;
        Some(state)
    };

    let change = match log.load(region)? {
        Some(log_state) => RegionLog { hard_state: raised(log_state.hard_state), ..RegionLog::default() },
        // A region that was just split off has no log yet.
        None => {
            let initial = initial_log_write(log.hard_states_without_log()?.get(&region));
            RegionLog { hard_state: raised(initial.hard_state.clone().unwrap_or_default()), ..initial }
        }
    };
    let sync = true;
    Ok(log.write(LogBatch { regions: vec![(region, change)] }, sync)?)
}

#[cfg(test)]
mod tests {
    use proto::{Batch, Epoch, PeerId};
    use raft::eraftpb::Entry;

    use super::*;
    use crate::{
        Instant, MonotonicClock, NewRegion,
        engine::memory::MemoryEngine,
        keys::COMMAND_FORMAT,
        log::memory::MemoryLog,
        region::split,
        store::{StoreCore, bootstrap},
    };

    const STORE: StoreId = StoreId(1);
    const ID: RegionId = RegionId(2);
    const FLOOR: RecoveryFloor = RecoveryFloor { conf_ver: 100, term: Term(50), keeps: None };

    fn peer(id: u64) -> Peer {
        Peer { id: PeerId(id), store: StoreId(id), role: PeerRole::Voter }
    }

    fn region() -> Region {
        let epoch = Epoch { conf_ver: 1, version: 1 };
        Region { id: ID, range: KeyRange::new("b", "m"), epoch, peers: vec![peer(1), peer(2), peer(3)] }
    }

    fn command(index: u64, proposals: Vec<wire::Proposal>, change: Option<wire::RegionChange>) -> Entry {
        let command = wire::Command { format: COMMAND_FORMAT, proposals, change };
        Entry { index, term: 6, data: command.encode_to_vec().into(), ..Entry::default() }
    }

    fn put(index: u64, epoch: Epoch, key: &'static str) -> Entry {
        let mut batch = Batch::default();
        batch.put(Cf::Data, key.into(), "1".into());
        command(index, vec![wire::Proposal { epoch: Some(epoch.into()), term: 6, ops: batch.ops }], None)
    }

    fn split_at(index: u64, epoch: Epoch, start: &'static str, id: u64) -> Entry {
        let peers = [1, 2, 3].map(|i| PeerId(id * 10 + i)).to_vec();
        let kind = split::new_regions_to_wire(&[NewRegion { start: start.into(), id: RegionId(id), peers }]);
        let kind = Some(wire::region_change::Kind::Split(kind));
        command(index, vec![], Some(wire::RegionChange { epoch: Some(epoch.into()), term: 6, kind }))
    }

    /// Builds a membership change entry that removes the survivor and leaves only the lost stores.
    fn removal_of_the_survivor(index: u64, epoch: Epoch) -> Entry {
        let peers = vec![peer(2).into(), peer(3).into()];
        let context = wire::Membership { epoch: Some(epoch.into()), term: 6, peers };
        let mut entry = Entry { index, term: 6, context: context.encode_to_vec().into(), ..Entry::default() };
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        entry
    }

    struct FrozenClock;

    impl MonotonicClock for FrozenClock {
        fn now(&self) -> Instant {
            Instant::default()
        }
    }

    struct Fixture {
        engine: Arc<MemoryEngine>,
        log: Arc<MemoryLog>,
    }

    impl Fixture {
        fn with(entries: Vec<Entry>) -> Fixture {
            let fixture = Fixture { engine: Arc::new(MemoryEngine::new()), log: Arc::new(MemoryLog::default()) };
            bootstrap(&*fixture.engine, &*fixture.log, STORE, &[region()]).unwrap();
            let hard_state = Some(HardState { term: 6, vote: 2, commit: 6, ..HardState::default() });
            let change = RegionLog { entries, hard_state, ..RegionLog::default() };
            fixture.log.write(LogBatch { regions: vec![(ID, change)] }, true).unwrap();
            fixture
        }
        fn alone(&self, id: RegionId) -> Result<Region, BootError> {
            let engine: Arc<dyn Engine> = self.engine.clone();
            go_on_alone(&engine, &*self.log, STORE, id, FLOOR, |_| Ok(Vec::new()))
        }
        fn has(&self, key: &str) -> bool {
            self.engine.snapshot().get(Cf::Data, key.as_bytes()).unwrap().is_some()
        }
    }

    #[test]
    fn all_of_the_log_is_applied_before_the_membership_changes() {
        let epoch = region().epoch;
        let after = Epoch { version: 2, ..epoch };
        let fixture = Fixture::with(vec![put(6, epoch, "c"), split_at(7, epoch, "g", 7), put(8, after, "d")]);
        let before = list_replicas(&*fixture.engine, &*fixture.log).unwrap();
        assert_eq!((before[0].last.index, before[0].applied), (LogIndex(8), INITIAL));

        let recovered = fixture.alone(ID).unwrap();
        assert_eq!((recovered.peers, recovered.epoch), (vec![peer(1)], Epoch { conf_ver: 101, version: 2 }));
        assert!(fixture.has("c") && fixture.has("d"), "the last one was never committed");
        let log = fixture.log.load(ID).unwrap().unwrap();
        assert_eq!((log.hard_state.term, log.hard_state.vote, log.hard_state.commit), (51, 0, 8));

        // Applying the log has split off region 7. It has no quorum either, and must be recovered although it has no
        // log yet.
        let replicas = list_replicas(&*fixture.engine, &*fixture.log).unwrap();
        assert_eq!(replicas.iter().map(|r| r.region.id.0).collect::<Vec<_>>(), [2, 7]);
        let split_off = fixture.alone(RegionId(7)).unwrap();
        assert_eq!((split_off.range, split_off.peers.len()), (KeyRange::new("g", "m"), 1));

        // The store can start with both regions.
        let config = StoreConfig::new(STORE, 1);
        StoreCore::open(config, fixture.engine.clone(), fixture.log.clone(), Arc::new(FrozenClock)).unwrap();
    }

    #[test]
    fn what_belongs_to_newer_regions_goes() {
        let fixture = Fixture::with(vec![put(6, region().epoch, "c"), put(7, region().epoch, "h")]);
        let floor = RecoveryFloor { keeps: Some((KeyRange::new("", "g"), 4)), ..FLOOR };
        let engine: Arc<dyn Engine> = fixture.engine.clone();
        let recovered = go_on_alone(&engine, &*fixture.log, STORE, ID, floor, |_| Ok(Vec::new())).unwrap();
        assert_eq!((recovered.range, recovered.epoch.version), (KeyRange::new("b", "g"), 5));
        assert_eq!((fixture.has("c"), fixture.has("h")), (true, false));
    }

    #[test]
    fn a_survivor_that_its_own_log_removes_stays_and_twice_is_once() {
        let fixture = Fixture::with(vec![put(6, region().epoch, "c"), removal_of_the_survivor(7, region().epoch)]);
        let replicas = list_replicas(&*fixture.engine, &*fixture.log).unwrap();
        assert_eq!(replicas[0].unapplied_memberships, [Region { peers: vec![peer(2), peer(3)], ..region() }]);
        let once = fixture.alone(ID).unwrap();
        assert_eq!(once.peers, [peer(1)]);
        assert_eq!(fixture.alone(ID).unwrap(), once);
    }

    #[test]
    fn half_a_snapshot_is_no_survivor() {
        let fixture = Fixture::with(vec![]);
        let marker = WriteOp::Put(Cf::Meta, keys::snapshot_key(ID), Bytes::from_static(b"x"));
        fixture.engine.write(WriteBatch { ops: vec![marker] }).unwrap();
        assert!(list_replicas(&*fixture.engine, &*fixture.log).unwrap()[0].taking_snapshot);
        assert!(fixture.alone(ID).unwrap_err().to_string().contains("half taken"));
        assert!(fixture.alone(RegionId(9)).unwrap_err().to_string().contains("not here"));
    }
}
