//! Applies merge entries. The target's new range, the source replica's tombstone and the target's applied index are
//! written in one batch; the source's log is kept until that batch is synced.

use std::sync::Arc;

use bytes::Bytes;
use proto::{Cf, LogIndex, Region, Term, wire, wire::RegionError};
use tracing::info;

use super::{ApplyBatch, corrupt_entry_error, region_change::RegionChangeResult, tombstone_ops};
use crate::{
    effect::{MergeStep, RegionChange},
    engine::{EngineError, WriteOp},
    keys::{self, Tombstone},
    log::Position,
    region::merge::{self, MergeState, PreparedMerge},
};

impl ApplyBatch<'_> {
    /// Applies PrepareMerge: the source region stops serving requests and waits for its target.
    pub(super) fn apply_prepare_merge(
        &mut self,
        region: &mut Arc<Region>,
        position: Position,
        prepare: wire::PrepareMerge,
    ) -> Result<RegionChangeResult, EngineError> {
        let into = prepare.into.ok_or_else(|| corrupt_entry_error(region, position, "a merge without a target"))?;
        let into = Region::try_from(into).map_err(|e| corrupt_entry_error(region, position, e))?;
        if let Err(message) = merge::check_mergeable(region, &into) {
            return Ok(Err(RegionError { kind: None, message }));
        }

        // Persist the target and this entry's position. The target's CommitMerge entry is later checked against both.
        let record = self.read_merge_state(region)?;
        let prepared = Some(Box::new(PreparedMerge { into: into.clone(), at: position }));
        self.write_merge_state(region, MergeState { prepared, ..record });

        // The new epoch makes apply refuse every proposal that follows in the log.
        let new_region = Arc::new(merge::with_next_epoch_version(region));
        self.write_region_metadata(region, new_region.clone());
        info!(
            region = new_region.id.0,
            index = position.index.0,
            epoch = %new_region.epoch,
            into = into.id.0,
            "prepared to be merged"
        );
        Ok(Ok(RegionChange::Merge { region: new_region, step: MergeStep::Prepared { into } }))
    }

    /// Applies RollbackMerge: the merge can never commit, so the source region serves requests again.
    pub(super) fn apply_rollback_merge(
        &mut self,
        region: &mut Arc<Region>,
        position: Position,
    ) -> Result<RegionChangeResult, EngineError> {
        let record = self.read_merge_state(region)?;
        if record.prepared.is_none() {
            return Err(corrupt_entry_error(region, position, "a merge is rolled back that was not prepared"));
        }

        self.write_merge_state(region, MergeState { prepared: None, ..record });

        let new_region = Arc::new(merge::with_next_epoch_version(region));
        self.write_region_metadata(region, new_region.clone());
        info!(region = new_region.id.0, index = position.index.0, epoch = %new_region.epoch, "a merge is rolled back");
        Ok(Ok(RegionChange::Merge { region: new_region, step: MergeStep::RolledBack }))
    }

    /// Applies AbandonMerge: advances the target's epoch, so that no merge prepared for the old epoch can commit.
    pub(super) fn apply_abandon_merge(&mut self, region: &mut Arc<Region>, position: Position) -> RegionChangeResult {
        let new_region = Arc::new(merge::with_next_epoch_version(region));
        self.write_region_metadata(region, new_region.clone());
        info!(
            region = new_region.id.0,
            index = position.index.0,
            epoch = %new_region.epoch,
            "a merge into it is abandoned"
        );
        Ok(RegionChange::Merge { region: new_region, step: MergeStep::Abandoned })
    }

    /// Applies CommitMerge: the target takes over the source's range, and the source's local replica is destroyed.
    pub(super) fn apply_commit_merge(
        &mut self,
        region: &mut Arc<Region>,
        position: Position,
        commit: wire::CommitMerge,
    ) -> Result<RegionChangeResult, EngineError> {
        let source = commit.source.ok_or_else(|| corrupt_entry_error(region, position, "a merge without a source"))?;
        let source = Region::try_from(source).map_err(|e| corrupt_entry_error(region, position, e))?;
        let prepare_position = Position { index: LogIndex(commit.index), term: Term(commit.term) };
        self.check_merge_source_prepared(region, position, &source, prepare_position)?;

        let new_region = merge::merged_region(region, &source)
            .ok_or_else(|| corrupt_entry_error(region, position, "a merge with no neighbour"))?;
        let new_region = Arc::new(new_region);
        debug_assert!(
            new_region.range.covers(&region.range) && new_region.range.covers(&source.range),
            "a merge loses no keys"
        );
        debug_assert!(new_region.epoch.version > source.epoch.version, "the merged region supersedes its source");

        // The source's data stays where it is, and now belongs to the target. Only its metadata goes.
        let peer = source
            .peer_on(self.store_id)
            .ok_or_else(|| corrupt_entry_error(region, position, "the source was never here"))?;
        // The tombstone names the target, so that source replicas which missed the merge can learn of it.
        let merged = Some((new_region.id, new_region.epoch.version));
        let tombstone = Tombstone { peer: peer.id, epoch: source.epoch, merged };
        self.pending_ops.extend(tombstone_ops(source.id, tombstone));
        // Forget the applier's copy of the source's metadata, and ignore apply tasks that still arrive for the source.
        self.pending_region_states.lock().remove(&source.id);
        self.merged_away_regions.lock().insert(source.id);

        // Persist this entry's position. Heartbeats announce it, so that followers apply the merge from their own log.
        let record = self.read_merge_state(region)?;
        self.write_merge_state(region, MergeState { absorbed: position, ..record });
        self.write_region_metadata(region, new_region.clone());
        info!(
            region = new_region.id.0,
            index = position.index.0,
            epoch = %new_region.epoch,
            source = source.id.0,
            "merged"
        );
        Ok(Ok(RegionChange::Merge { region: new_region, step: MergeStep::Absorbed { source: source.id } }))
    }

    /// Checks that the source's local replica has applied its PrepareMerge entry and is unchanged since.
    fn check_merge_source_prepared(
        &mut self,
        region: &Region,
        position: Position,
        source: &Region,
        prepare_position: Position,
    ) -> Result<(), EngineError> {
        let mismatch = |description: &str| {
            corrupt_entry_error(region, position, format!("it takes over {}, {description}", source.id))
        };

        let local_source =
            self.read_meta_record(keys::region_key(source.id))?.ok_or_else(|| mismatch("which is not here"))?;
        let local_source = keys::decode_region(&local_source).map_err(|e| mismatch(&e.to_string()))?;
        if local_source != *source {
            return Err(mismatch(&format!("which is of epoch {} here, not of {}", local_source.epoch, source.epoch)));
        }

        let apply =
            self.read_meta_record(keys::apply_key(source.id))?.ok_or_else(|| mismatch("which has no apply state"))?;
        let apply = keys::decode_apply(&apply).map_err(|e| mismatch(&e.to_string()))?;
        let prepared_merge = self.read_merge_state(source)?.prepared;
        let is_prepared_for_target = prepared_merge.is_some_and(|merge| {
            merge.at == prepare_position && (merge.into.id, merge.into.epoch) == (region.id, region.epoch)
        });
        if apply.applied.index < prepare_position.index || !is_prepared_for_target {
            return Err(mismatch("which was not prepared for it"));
        }
        Ok(())
    }

    /// Reads the region's persisted merge state. A region without that record has the default state.
    fn read_merge_state(&mut self, region: &Region) -> Result<MergeState, EngineError> {
        let value = self.read_meta_record(keys::merges_key(region.id))?;
        let record = value.map(|v| keys::decode_merges(&v)).transpose();
        Ok(record.map_err(|e| EngineError::Corrupt(e.to_string()))?.unwrap_or_default())
    }

    fn write_merge_state(&mut self, region: &Region, record: MergeState) {
        let key = keys::merges_key(region.id);
        if record.is_empty() {
            self.pending_ops.push(WriteOp::Delete(Cf::Meta, key));
        } else {
            self.pending_ops.push(WriteOp::Put(Cf::Meta, key, keys::encode_merges(&record)));
        }
    }

    /// Reads a record of the `meta` column family, including the changes of this apply batch that are not written yet.
    fn read_meta_record(&mut self, key: Bytes) -> Result<Option<Bytes>, EngineError> {
        self.read_value(&(Cf::Meta, key))
    }
}
