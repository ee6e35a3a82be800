//! Applies splits and membership changes. All parts of a split and the parent's applied index are written in one batch.

use std::sync::Arc;

use prost::Message;
use proto::{
    Cf, Peer, Region,
    wire::{self, RegionError, region_change::Kind},
};
use raft::eraftpb::Entry;
use tracing::info;

use super::{ApplyBatch, corrupt_entry_error, destroy::clear_range_ops};
use crate::{
    effect::RegionChange,
    engine::{EngineError, WriteOp},
    keys::{self, ApplyState, INITIAL},
    log::Position,
    region::{membership, message, split},
};

/// The result of applying a split, merge or membership change: the change made, or the error that rejected it. All
/// replicas get the same result.
pub(super) type RegionChangeResult = Result<RegionChange, RegionError>;

impl ApplyBatch<'_> {
    /// Applies a split or a merge step. The inner error is a refusal that leaves the region unchanged; the outer one
    /// stops the store.
    pub(super) fn apply_region_change(
        &mut self,
        region: &mut Arc<Region>,
        position: Position,
        change: wire::RegionChange,
    ) -> Result<RegionChangeResult, EngineError> {
        let kind = change
            .kind
            .ok_or_else(|| corrupt_entry_error(region, position, "a change that this version does not know"))?;
        if let Err(refusal) = self.check_term_and_epoch(region, position, change.epoch, change.term) {
            return Ok(Err(refusal));
        }

        match kind {
            Kind::Split(split) => self.apply_split(region, position, split),
            Kind::PrepareMerge(prepare) => self.apply_prepare_merge(region, position, prepare),
            Kind::CommitMerge(commit) => self.apply_commit_merge(region, position, commit),
            Kind::AbandonMerge(_) => Ok(self.apply_abandon_merge(region, position)),
            Kind::RollbackMerge(_) => self.apply_rollback_merge(region, position),
        }
    }

    /// Applies a split. The parent keeps the leftmost part, and the other parts get new replicas. No data moves.
    fn apply_split(
        &mut self,
        region: &mut Arc<Region>,
        position: Position,
        split: wire::Split,
    ) -> Result<RegionChangeResult, EngineError> {
        let planned = match split::regions_after_split(region, &split::new_regions_from_wire(split)) {
            Ok(planned) => planned,
            Err(message) => return Ok(Err(RegionError { kind: None, message })),
        };
        let regions: Vec<_> = planned.into_iter().map(Arc::new).collect();
        debug_assert!(
            regions.windows(2).all(|pair| pair[0].range.end == pair[1].range.start),
            "the parts of a split are adjacent"
        );
        debug_assert!(
            regions[0].range.start == region.range.start && regions[regions.len() - 1].range.end == region.range.end,
            "the parts of a split cover the parent"
        );

        // A run (one record for the locks of many keys) must lie in one region, so cut the runs at the split keys.
        self.split_run_locks_at(&Vec::from_iter(regions[1..].iter().map(|new| new.range.start.clone())))?;
        let mut created_region_ids = Vec::new();
        for new in &regions[1..] {
            if self.create_split_replica(new, position)? {
                created_region_ids.push(new.id);
            }
        }

        self.write_region_metadata(region, regions[0].clone());
        info!(region = region.id.0, index = position.index.0, new = ?regions[1..].iter().map(|r| r.id.0).collect::<Vec<_>>(), "split");
        Ok(Ok(RegionChange::Split { regions, born: created_region_ids }))
    }

    /// Creates the local replica of a region that was just split off, by writing its initial metadata. Returns whether
    /// it did so. If this store is not a member of the new region or has a tombstone for it, it deletes that region's
    /// data instead.
    fn create_split_replica(&mut self, new: &Region, position: Position) -> Result<bool, EngineError> {
        let peer = new.peer_on(self.store_id);
        let snapshot = self.base_snapshot.get_or_init(|| self.engine.snapshot());
        if snapshot.get(Cf::Meta, &keys::region_key(new.id))?.is_some() {
            return Err(corrupt_entry_error(new, position, "it is split off here and exists already"));
        }

        if peer.is_none() || snapshot.get(Cf::Meta, &keys::tombstone_key(new.id))?.is_some() {
            self.pending_ops.extend(clear_range_ops(new));
            return Ok(false);
        }

        let apply = ApplyState { applied: INITIAL, commit: INITIAL.index };
        self.pending_ops.push(WriteOp::Put(Cf::Meta, keys::region_key(new.id), keys::encode_region(new)));
        self.pending_ops.push(WriteOp::Put(Cf::Meta, keys::apply_key(new.id), keys::encode_apply(apply)));
        Ok(true)
    }

    /// Applies a Raft membership change, whose context lists the resulting peers. The inner error is a refusal, because
    /// the term or epoch has changed since the proposal.
    pub(super) fn apply_conf_change(
        &mut self,
        region: &mut Arc<Region>,
        position: Position,
        entry: &Entry,
    ) -> Result<RegionChangeResult, EngineError> {
        let change = message::decode_conf_change(&entry.data).map_err(|e| corrupt_entry_error(region, position, e))?;
        let context =
            wire::Membership::decode(entry.context.clone()).map_err(|e| corrupt_entry_error(region, position, e))?;

        if let Err(refusal) = self.check_term_and_epoch(region, position, context.epoch, context.term) {
            return Ok(Err(refusal));
        }

        let peers = context.peers.into_iter().map(Peer::try_from).collect::<Result<Vec<_>, _>>();
        let peers = peers.map_err(|e| corrupt_entry_error(region, position, e))?;

        let new_region = Arc::new(membership::region_with_peers(region, peers));
        self.write_region_metadata(region, new_region.clone());
        info!(
            region = new_region.id.0,
            index = position.index.0,
            epoch = %new_region.epoch,
            peers = ?new_region.peers,
            "the membership changes"
        );
        Ok(Ok(RegionChange::Peers { region: new_region, change }))
    }

    /// Replaces the region's metadata by `new_region`, both on disk and for later entries.
    pub(super) fn write_region_metadata(&mut self, region: &mut Arc<Region>, new_region: Arc<Region>) {
        debug_assert!(new_region.epoch > region.epoch, "every change of a region raises its epoch");

        self.pending_ops.push(WriteOp::Put(
            Cf::Meta,
            keys::region_key(new_region.id),
            keys::encode_region(&new_region),
        ));
        self.pending_region_states.lock().insert(new_region.id, new_region.clone());
        *region = new_region;
    }
}

#[cfg(test)]
mod tests {
    use proto::{Epoch, KeyRange, PeerId, PeerRole, RegionId, StoreId};
    use raft::eraftpb::EntryType;

    use super::*;
    use crate::{
        Applier, NewRegion, StoreConfig,
        effect::{ApplyResult, ApplyTask, ApplyWork, EntryOutcome},
        engine::{Engine, memory::MemoryEngine},
        keys::{COMMAND_FORMAT, Tombstone},
    };

    const STORE: StoreId = StoreId(1);

    struct Fixture {
        engine: Arc<MemoryEngine>,
        applier: Applier,
    }

    impl Fixture {
        fn new() -> Self {
            let engine = Arc::new(MemoryEngine::new());
            let applier = Applier::new(engine.clone(), &StoreConfig::new(STORE, 1));
            Fixture { engine, applier }
        }
        fn put(&self, cf: Cf, key: &[u8], value: &[u8]) {
            let put = WriteOp::Put(cf, key.to_vec().into(), value.to_vec().into());
            self.engine.write(crate::engine::WriteBatch { ops: vec![put] }).unwrap();
        }
        fn has(&self, cf: Cf, key: &[u8]) -> bool {
            self.engine.snapshot().get(cf, key).unwrap().is_some()
        }
        fn stored(&self, region: u64) -> Option<Region> {
            let value = self.engine.snapshot().get(Cf::Meta, &keys::region_key(RegionId(region))).unwrap()?;
            Some(keys::decode_region(&value).unwrap())
        }
        /// Applies entries in a task that carries the region's original metadata, as if the store had not seen later
        /// changes.
        fn apply(&self, entries: Vec<Entry>) -> Vec<EntryOutcome> {
            let task = ApplyTask { region: Arc::new(region()), work: ApplyWork::Entries(entries) };
            match self.applier.run(vec![task]).unwrap().remove(0) {
                ApplyResult::Entries { outcomes, .. } => outcomes,
                other => panic!("{other:?}"),
            }
        }
    }

    fn region() -> Region {
        let peer = |id| Peer { id: PeerId(id), store: StoreId(id), role: PeerRole::Voter };
        Region {
            id: RegionId(2),
            range: KeyRange::new("b", "m"),
            epoch: Epoch { conf_ver: 1, version: 3 },
            peers: vec![peer(1), peer(2)],
        }
    }

    fn split(index: u64, epoch: Epoch, start: &'static str, id: u64) -> Entry {
        let new =
            NewRegion { start: start.into(), id: RegionId(id), peers: vec![PeerId(id * 10), PeerId(id * 10 + 1)] };
        let kind = Some(Kind::Split(split::new_regions_to_wire(&[new])));
        let change = Some(wire::RegionChange { epoch: Some(epoch.into()), term: 6, kind });
        let command = wire::Command { format: COMMAND_FORMAT, proposals: vec![], change };
        Entry { index, term: 6, data: command.encode_to_vec().into(), ..Entry::default() }
    }

    fn put(index: u64, epoch: Epoch, key: &'static str) -> Entry {
        let mut batch = proto::Batch::default();
        batch.put(Cf::Data, key.into(), "1".into());
        let proposals = vec![wire::Proposal { epoch: Some(epoch.into()), term: 6, ops: batch.ops }];
        let command = wire::Command { format: COMMAND_FORMAT, proposals, change: None };
        Entry { index, term: 6, data: command.encode_to_vec().into(), ..Entry::default() }
    }

    #[test]
    fn both_halves_of_a_split_are_there_at_once_and_the_next_entry_knows() {
        let fixture = Fixture::new();
        let before = region().epoch;
        let after = Epoch { version: before.version + 1, ..before };

        let outcomes = fixture.apply(vec![split(6, before, "g", 7), put(7, before, "c"), put(8, after, "c")]);
        assert!(matches!(&outcomes[0].change, Some(Ok(RegionChange::Split { born, .. })) if *born == [RegionId(7)]));
        assert_eq!((outcomes[1].proposals[0].is_ok(), outcomes[2].proposals[0].is_ok()), (false, true));
        assert_eq!(fixture.stored(2).unwrap().range, KeyRange::new("b", "g"));
        assert_eq!(fixture.stored(7).unwrap().range, KeyRange::new("g", "m"));
        let apply = fixture.engine.snapshot().get(Cf::Meta, &keys::apply_key(RegionId(7))).unwrap().unwrap();
        assert_eq!(keys::decode_apply(&apply).unwrap().applied, INITIAL);

        // The store's Raft state machine may not know of the split yet, so its next task still carries the old
        // metadata.
        let outcomes = fixture.apply(vec![put(9, after, "h"), split(10, before, "d", 8)]);
        assert!(outcomes[0].proposals[0].is_err(), "outside by now");
        assert!(matches!(outcomes[1].change, Some(Err(_))), "of an epoch that is over");
    }

    #[test]
    fn what_was_destroyed_here_is_not_born_again() {
        let fixture = Fixture::new();
        let tombstone = Tombstone { peer: PeerId(70), epoch: Epoch { conf_ver: 5, version: 4 }, merged: None };
        fixture.put(Cf::Meta, &keys::tombstone_key(RegionId(7)), &keys::encode_tombstone(tombstone));
        fixture.put(Cf::Data, b"c", b"1");
        fixture.put(Cf::Data, b"h", b"1");

        let outcomes = fixture.apply(vec![split(6, region().epoch, "g", 7)]);
        assert!(matches!(&outcomes[0].change, Some(Ok(RegionChange::Split { born, .. })) if born.is_empty()));
        assert_eq!((fixture.stored(7), fixture.has(Cf::Data, b"h"), fixture.has(Cf::Data, b"c")), (None, false, true));
    }

    #[test]
    fn a_membership_comes_with_its_epoch_and_a_replica_goes_with_its_data() {
        let fixture = Fixture::new();
        let peers: Vec<Peer> = region().peers.into_iter().filter(|p| p.id == PeerId(2)).collect();
        let context = wire::Membership {
            epoch: Some(region().epoch.into()),
            term: 6,
            peers: peers.into_iter().map(Into::into).collect(),
        };
        let mut entry = Entry { index: 6, term: 6, context: context.encode_to_vec().into(), ..Entry::default() };
        entry.set_entry_type(EntryType::EntryConfChangeV2);

        let outcomes = fixture.apply(vec![entry.clone()]);
        assert!(matches!(&outcomes[0].change, Some(Ok(RegionChange::Peers { .. }))));
        assert_eq!(fixture.stored(2).unwrap().epoch, Epoch { conf_ver: 2, version: 3 });
        entry.index = 7;
        assert!(matches!(fixture.apply(vec![entry])[0].change, Some(Err(_))), "its epoch is over");

        fixture.put(Cf::Lock, b"c", b"1");
        let tombstone = Tombstone { peer: PeerId(1), epoch: Epoch { conf_ver: 2, version: 3 }, merged: None };
        let task = ApplyTask { region: Arc::new(region()), work: ApplyWork::Destroy(tombstone) };
        assert_eq!(fixture.applier.run(vec![task]).unwrap(), [ApplyResult::Destroyed(RegionId(2))]);
        assert_eq!((fixture.stored(2), fixture.has(Cf::Lock, b"c")), (None, false));
        assert!(fixture.has(Cf::Meta, &keys::tombstone_key(RegionId(2))));
    }
}
