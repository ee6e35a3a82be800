//! Collects what the replicas produce for one batch of events, before the store converts it to `Effects`.

use std::{collections::BTreeMap, sync::Arc};

use proto::{Epoch, Region, RegionId, StoreId, wire};
use raft::eraftpb::{Entry, HardState};

use super::{propose::Replies, resolved_ts::ResolvedTsMark, snapshot::SnapshotTaskBatch};
use crate::{
    effect::{ApplyTask, ApplyWork, ReplicaObservation},
    log::{LogBatch, Position, RegionLog},
};

/// A message and the store it is for.
pub(crate) type AddressedMessage = (StoreId, wire::RaftMessage);

/// Messages, such as acknowledgements and votes, that may be sent only after their log write is done.
#[derive(Debug, Default)]
pub(crate) struct MessagesAfterPersist {
    pub(crate) region: RegionId,
    /// The sequence number of the raft-rs `Ready` that produced the messages.
    pub(crate) ready_number: u64,
    pub(crate) messages: Vec<AddressedMessage>,
}

/// The combined output of all replicas for one batch of events (one `StoreCore::turn`).
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) replica_states_to_publish: Vec<ReplicaObservation>,
    pub(crate) replies: Replies,
    /// New resolved timestamps of local replicas, for follower reads.
    pub(crate) resolved_ts_updates: Vec<(RegionId, ResolvedTsMark)>,
    /// The messages that may be sent immediately.
    pub(crate) messages: Vec<AddressedMessage>,
    pub(crate) messages_after_persist: Vec<MessagesAfterPersist>,
    /// The stores whose append response was needed to complete a quorum. Appends to them will not be delayed.
    pub(crate) stores_needed_for_quorum: Vec<StoreId>,
    log_batch: LogBatch,
    /// Whether the batch must be synced.
    pub(crate) needs_log_sync: bool,
    pub(crate) apply_tasks: Vec<ApplyTask>,
    /// The pending creations and deletions of regions' Raft logs. They are kept apart, because they must be written
    /// before any other log change of the same region.
    log_resets: BTreeMap<RegionId, RegionLog>,
    pub(crate) snapshot_tasks: SnapshotTaskBatch,
    /// The regions whose replica was removed while this batch of events was processed, each with the neighbour into
    /// which it was merged, if any.
    pub(crate) regions_already_removed: Vec<(RegionId, Option<RegionId>)>,
    /// The replicas that must be removed.
    pub(crate) replicas_to_remove: Vec<ReplicaRemoval>,
    /// The regions whose replica has started to defer a CommitMerge entry until the merge's source has caught up.
    pub(crate) regions_awaiting_merge_source: Vec<RegionId>,
    /// See [`crate::Effects::log_conflict`].
    pub(crate) log_conflict: Option<crate::LogConflict>,
}

/// An order to stop a local replica and destroy its state.
#[derive(Debug)]
pub(crate) struct ReplicaRemoval {
    pub(crate) region: RegionId,
    /// The epoch in which the replica is no longer a member.
    pub(crate) epoch: Epoch,
    pub(crate) reason: &'static str,
    /// Set if the region was merged into a neighbour: that neighbour's id and epoch version; see
    /// [`crate::keys::Tombstone::merged`].
    pub(crate) merged_into: Option<(RegionId, u64)>,
}

impl Outbox {
    /// Creates an empty outbox. `snapshots` tells how many more outgoing Raft snapshots the store may start.
    pub(crate) fn new(snapshots: SnapshotTaskBatch) -> Self {
        Outbox { snapshot_tasks: snapshots, ..Outbox::default() }
    }

    /// Returns the region's entry in the pending log batch, adding one if needed. Replicas add their output one after
    /// another, so an existing entry can only be the last one.
    fn region_log_write_mut(&mut self, region: RegionId) -> &mut RegionLog {
        if self.log_batch.regions.last().is_none_or(|(last, _)| *last != region) {
            let reset = self.log_resets.remove(&region).unwrap_or_default();
            self.log_batch.regions.push((region, reset));
        }
        &mut self.log_batch.regions.last_mut().expect("one was pushed").1
    }

    /// Adds entries and a hard state to the pending log batch, and marks that batch as needing a sync.
    pub(crate) fn append_log(&mut self, region: RegionId, entries: Vec<Entry>, hard_state: HardState) {
        self.needs_log_sync = true;

        let change = self.region_log_write_mut(region);
        // A new leader's entries replace the pending ones from the same index on.
        if let Some(first) = entries.first() {
            change.entries.retain(|entry| entry.index < first.index);
        }
        change.entries.extend(entries);
        change.hard_state = Some(hard_state);
    }

    /// Queues the log change `reset`, which creates or deletes the region's Raft log. It is written before the region's
    /// other changes in the pending batch. Call it before `Replica::flush_to_outbox`.
    pub(crate) fn reset_log(&mut self, region: RegionId, reset: RegionLog) {
        self.log_resets.insert(region, reset);
    }

    /// Takes the complete log batch of all replicas.
    pub(crate) fn take_log_batch(&mut self) -> LogBatch {
        self.log_batch.regions.extend(std::mem::take(&mut self.log_resets));
        std::mem::take(&mut self.log_batch)
    }

    /// Adds a log truncation, which needs no sync.
    pub(crate) fn truncate_log(&mut self, region: RegionId, position: Position) {
        self.region_log_write_mut(region).truncated = Some(position);
    }

    /// Holds back the messages of raft-rs's `Ready` with this `number`, until the log writes issued so far have
    /// completed.
    pub(crate) fn defer_messages_until_persisted(
        &mut self,
        region: RegionId,
        number: u64,
        messages: Vec<AddressedMessage>,
    ) {
        self.messages_after_persist.push(MessagesAfterPersist { region, ready_number: number, messages });
    }

    /// Queues committed entries for apply. Consecutive calls for one region form one task.
    pub(crate) fn queue_apply(&mut self, region: &Arc<Region>, entries: Vec<Entry>) {
        if entries.is_empty() {
            return;
        }
        match self.apply_tasks.last_mut() {
            Some(ApplyTask { region: last, work: ApplyWork::Entries(queued_entries) }) if last.id == region.id => {
                queued_entries.extend(entries);
            }
            _ => self.apply_tasks.push(ApplyTask { region: region.clone(), work: ApplyWork::Entries(entries) }),
        }
    }
}
