//! Creates and destroys replicas while the store runs.
//!
//! A replica is created in one of two ways:
//! - By a split. It sends no messages and starts no log until the split is synced to disk.
//! - By the message of a leader or candidate to a peer that does not exist here yet, provided that no local replica
//!   overlaps its range. Until its first snapshot, only its term and vote are on disk.
//!
//! Such an uninitialised replica votes. A store that missed a split, and then got the parent as a snapshot, is a voter
//! of the new region without ever having had its data. If the region's leader is lost, the other voter needs that vote.
//! The vote is safe, because the peer has acknowledged no entry.
//!
//! A replica is destroyed in one of two ways:
//! - It is removed from its region, or replaced by a newer peer. It stops at once. After the pending apply tasks, its
//!   data is deleted and its tombstone is synced. Only then is its log deleted.
//! - Its region is merged into another. The data stays in place (`merges`), or a snapshot replaces it (`snapshots`).
//!
//! After a split, only the store of the parent's leader campaigns for the new region at once. A leader on any other
//! store would conflict with the parent's lease. Vote requests that arrive before the split is applied here are
//! buffered.

use std::{collections::BTreeMap, sync::Arc};

use proto::{Epoch, LogIndex, Peer, Region, RegionId, StoreId, wire};
use raft::eraftpb::{ConfState, HardState, MessageType};
use tracing::{debug, info};

use super::StoreCore;
use crate::{
    clock::Instant,
    effect::{ApplyTask, ApplyWork, EntryOutcome, MergeStep, RegionChange},
    keys::{INITIAL, Tombstone},
    log::{LogState, RegionLog},
    region::{
        Replica,
        log_storage::{LogStorage, cache_bytes_per_replica},
        membership, message,
        outbox::{Outbox, ReplicaRemoval},
        snapshot::MergeSourceToDestroy,
    },
};

/// The maximum number of buffered vote requests for regions whose split is not applied on this store yet. Further
/// requests are dropped, and their candidates send them again.
const MAX_BUFFERED_VOTE_REQUESTS: usize = 1024;

/// State about replicas that no longer exist on this store, or do not exist yet.
#[derive(Default)]
pub(super) struct AbsentReplicaRecords {
    /// The tombstones of destroyed replicas. Each takes a few dozen bytes and is kept forever.
    pub(super) tombstones: BTreeMap<RegionId, Tombstone>,
    /// Stopped replicas whose state is still being deleted, so that their ranges are not free yet.
    pub(super) regions_being_destroyed: BTreeMap<RegionId, Arc<Region>>,
    /// The regions that were merged into a neighbour since the last state engine sync began. Their Raft logs must be
    /// kept until the merge is durable.
    pub(super) unsynced_merge_sources: Vec<RegionId>,
    /// The merged-away regions whose Raft logs can be deleted once the running state engine sync has made their merge
    /// durable.
    pub(super) merge_sources_awaiting_sync: Vec<RegionId>,
    /// The terms and votes that uninitialised replicas had before the restart. A region's next replica inherits them.
    uninitialised_hard_states: BTreeMap<RegionId, HardState>,
    /// Vote requests for regions whose split is not applied here yet, by region and sender, with their remaining ticks.
    buffered_vote_requests: BTreeMap<(RegionId, u64), (u32, wire::RaftMessage)>,
}

impl AbsentReplicaRecords {
    pub(super) fn new(tombstones: BTreeMap<RegionId, Tombstone>, votes: BTreeMap<RegionId, HardState>) -> Self {
        AbsentReplicaRecords { tombstones, uninitialised_hard_states: votes, ..AbsentReplicaRecords::default() }
    }

    /// Advances the expiry timers of the buffered vote requests by one tick, and drops the expired requests.
    pub(super) fn tick_buffered_vote_expiry(&mut self) {
        self.buffered_vote_requests.retain(|_, (ticks, _)| {
            *ticks = ticks.saturating_sub(1);
            *ticks > 0
        });
    }

    /// Buffers a vote request for a region that does not exist here yet, replacing the sender's earlier one. It expires
    /// after `ticks`, by which time the candidate asks again.
    fn buffer_vote_request(&mut self, region: RegionId, from: u64, ticks: u32, envelope: wire::RaftMessage) {
        if self.buffered_vote_requests.len() < MAX_BUFFERED_VOTE_REQUESTS
            || self.buffered_vote_requests.contains_key(&(region, from))
        {
            self.buffered_vote_requests.insert((region, from), (ticks, envelope));
        }
    }

    fn take_buffered_vote_requests(&mut self, region: RegionId) -> Vec<wire::RaftMessage> {
        let of_region = self.buffered_vote_requests.extract_if((region, 0)..=(region, u64::MAX), |_, _| true);
        of_region.map(|(_, (_, envelope))| envelope).collect()
    }
}

impl StoreCore {
    /// Dispatches an incoming message. Its region may have no replica on this store.
    pub(super) fn on_raft_message(&mut self, now: Instant, mut envelope: wire::RaftMessage, out: &mut Outbox) {
        // Store heartbeats, resolved timestamps and merge messages share the envelope, but are not for Raft.
        if let Some(beat) = envelope.beat {
            return self.on_store_heartbeat(now, beat);
        }
        if let Some(resolved) = envelope.resolved {
            return self.on_resolved_ts(&resolved, out);
        }
        if envelope.merge_ask.is_some() || envelope.merge_verdict.is_some() {
            return self.on_merge_message(&envelope, out);
        }

        // To the leader, a refused append looks like a lost message.
        let region = RegionId(envelope.region_id);
        if self.refuses_appends(region) && message::carries_entries(&envelope) {
            return;
        }

        // Hibernate only if the sender's store sends store-level heartbeats; otherwise its failure would go unnoticed.
        envelope.sleeps &= envelope.from.is_some_and(|from| self.store_liveness.is_store_alive(StoreId(from.store_id)));
        let to = envelope.to.and_then(|peer| Peer::try_from(peer).ok());
        let Some(replica) = self.replicas.get_mut(&region) else {
            return self.on_message_without_replica(now, region, to, envelope, out);
        };
        self.regions_with_output.insert(region);

        let epoch = envelope.epoch.map(Epoch::from).unwrap_or_default();
        let own_id = replica.peer().id;
        // If a newer message is addressed to a different peer id, this store was removed from the region and added
        // again. "Newer" is judged by the epoch. An uninitialised replica has no epoch, so it compares peer ids, which
        // only grow.
        let is_newer = if replica.is_initialised() {
            epoch.conf_ver > replica.region().epoch.conf_ver
        } else {
            to.is_some_and(|to| to.id > own_id)
        };
        if is_newer && to.is_some_and(|to| to.id != own_id) {
            let reason = "another peer takes its place on this store";
            return out.replicas_to_remove.push(ReplicaRemoval { region, epoch, reason, merged_into: None });
        }

        // `gone` is a removal notice. Any other message goes to Raft, unless its sender is a removed peer that only
        // needs such a notice.
        if let Some(removed_from) = &envelope.gone {
            // Act on a removal notice only if it is for this peer id. The store may have rejoined the region as a new
            // peer since.
            if to.is_some_and(|to| to.id == own_id)
                && let Ok(removed_from) = Region::try_from(removed_from.clone())
            {
                replica.on_removal_notice(removed_from, out);
            }
        } else if !replica.notify_stale_peer(&envelope, out) {
            replica.receive_raft_message(now, &envelope, out);
        }
    }

    /// Handles a message for a region that has no replica here, and creates an empty replica if that is safe.
    fn on_message_without_replica(
        &mut self,
        now: Instant,
        region: RegionId,
        to: Option<Peer>,
        envelope: wire::RaftMessage,
        out: &mut Outbox,
    ) {
        let Some(to) = to.filter(|to| to.store == self.config.store) else { return };
        let Some(from) = envelope.from.and_then(|peer| Peer::try_from(peer).ok()) else { return };
        // If the region was merged away, the sender may have missed that, and is told.
        self.notify_peer_of_merge(region, from, &envelope, out);

        // A delayed message must not recreate a destroyed replica. It is dropped if the region was merged away, if it
        // is addressed to the destroyed peer, or if its epoch predates that peer's removal.
        let epoch = envelope.epoch.map(Epoch::from).unwrap_or_default();
        let rules_out = |tombstone: &Tombstone| {
            tombstone.merged.is_some() || to.id == tombstone.peer || epoch.conf_ver < tombstone.epoch.conf_ver
        };
        if self.absent_replica_records.regions_being_destroyed.contains_key(&region)
            || self.absent_replica_records.tombstones.get(&region).is_some_and(rules_out)
        {
            return debug!(region = region.0, peer = to.id.0, "a Raft message for a replica that was destroyed");
        }

        // Only a leader's or a candidate's message creates a replica.
        let Ok(message) = message::decode_raft_message(&envelope) else { return };
        let kind = message.get_msg_type();
        let asks_for_vote = message::is_vote_request(kind);
        if !asks_for_vote && !matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat) {
            return;
        }

        // A local replica that overlaps the range may be about to create this region by a split.
        let is_range_free =
            envelope.range.clone().is_some_and(|range| self.find_overlapping_region(&range.into(), &[]).is_none());
        if !is_range_free {
            if asks_for_vote {
                self.absent_replica_records.buffer_vote_request(
                    region,
                    message.from,
                    self.config.election_ticks,
                    envelope,
                );
            }
            return debug!(region = region.0, "a new replica has to wait for room");
        }

        info!(store = self.config.store.0, region = region.0, peer = to.id.0, "a replica without data begins");
        self.create_uninitialised_replica(region, to, from);
        if let Some(replica) = self.replicas.get_mut(&region) {
            replica.receive_raft_message(now, &envelope, out);
        }
    }

    /// Returns a region on this store whose keys overlap `range`, ignoring the live replicas listed in `ignored`.
    /// Replicas that are still being deleted count too, and so do the ranges of snapshots that are being installed.
    pub(super) fn find_overlapping_region(&self, range: &proto::KeyRange, ignored: &[RegionId]) -> Option<RegionId> {
        let regions = self.replicas.values().map(|replica| &**replica.region());
        let installing = self.replicas.values().filter_map(Replica::incoming_snapshot_region);
        let live_regions = regions.chain(installing).filter(|region| !ignored.contains(&region.id));
        let overlaps = |region: &&Region| !region.range.is_empty() && region.range.intersect(range).is_some();
        live_regions
            .chain(self.absent_replica_records.regions_being_destroyed.values().map(|region| &**region))
            .find(overlaps)
            .map(|region| region.id)
    }

    /// Creates the local peer `to` without data, log or membership. It gets them from its first Raft snapshot.
    fn create_uninitialised_replica(&mut self, region: RegionId, to: Peer, from: Peer) {
        // A vote from before a restart is kept, so that the peer cannot vote twice in one term.
        let state = LogState {
            hard_state: self.absent_replica_records.uninitialised_hard_states.remove(&region).unwrap_or_default(),
            ..LogState::default()
        };
        let cache_bytes = cache_bytes_per_replica(self.replicas.len());
        let no_members = ConfState::default();
        let storage = LogStorage::new(region, self.log_engine.clone(), state, LogIndex(0), no_members, cache_bytes);
        let replica = Replica::new_uninitialised(self.config.clone(), region, to, from, storage);
        self.replicas.insert(region, replica.expect("no membership at all is one for Raft"));
        self.regions_with_output.insert(region);
    }

    /// Creates and removes replicas according to the splits and merges that an apply task has made.
    pub(super) fn handle_region_changes(
        &mut self,
        now: Instant,
        parent: RegionId,
        outcomes: &[EntryOutcome],
        out: &mut Outbox,
    ) {
        let leads_parent = self.replicas.get(&parent).is_some_and(|parent| parent.is_leader());
        for outcome in outcomes {
            match &outcome.change {
                Some(Ok(RegionChange::Split { regions, born })) => {
                    for region in regions.iter().filter(|region| born.contains(&region.id)) {
                        self.create_split_replica(now, region.clone(), leads_parent, out);
                    }
                }
                Some(Ok(RegionChange::Merge { region, step: MergeStep::Absorbed { source } })) => {
                    self.remove_merge_source(region, *source, out);
                }
                _ => {}
            }
        }
    }

    /// Starts the replica of a region that a split has just created. `leads_parent` says whether this store leads the
    /// region that was split.
    fn create_split_replica(&mut self, now: Instant, region: Arc<Region>, leads_parent: bool, out: &mut Outbox) {
        let id = region.id;
        // An uninitialised replica was removed while the split waited to be applied. That deletes the new state too.
        if self.absent_replica_records.regions_being_destroyed.contains_key(&id) {
            return;
        }
        let peer = region.peer_on(self.config.store).expect("a region is born where it has a peer");

        // An uninitialised replica may have come first, if the region's range has moved since this split.
        let vote = self
            .replicas
            .get(&id)
            .map(Replica::hard_state)
            .or_else(|| self.absent_replica_records.uninitialised_hard_states.remove(&id));
        let vote = vote.filter(|vote| vote.term > INITIAL.term.0);
        self.in_flight_log_writes.drop_region_messages(id);
        out.reset_log(id, initial_log_write(vote.as_ref()));

        let log = LogState { hard_state: initial_hard_state(None), truncated: INITIAL, last: INITIAL };
        let conf_state = membership::conf_state(&region);
        let cache_bytes = cache_bytes_per_replica(self.replicas.len());
        let storage = LogStorage::new(id, self.log_engine.clone(), log, INITIAL.index, conf_state, cache_bytes);
        let replica = Replica::new(self.config.clone(), region, peer, storage, INITIAL);
        let mut replica = replica.expect("the membership of a region is one for Raft");
        if let Some(vote) = &vote {
            replica.inherit_term_and_vote(vote);
        }

        // Other stores may have applied the split sooner, and already asked for this replica's vote.
        for envelope in self.absent_replica_records.take_buffered_vote_requests(id) {
            replica.receive_raft_message(now, &envelope, out);
        }
        // This campaign overrides leases, so it is safe only in a region that has had no election.
        if leads_parent && vote.is_none() {
            replica.campaign_after_split(now, out);
        }

        self.replicas.insert(id, replica);
        self.regions_with_output.insert(id);
    }

    /// Stops the replicas that have been removed from this store (`out.replicas_to_remove`), and schedules the deletion
    /// of their data.
    pub(super) fn stop_removed_replicas(&mut self, out: &mut Outbox) {
        for removal in std::mem::take(&mut out.replicas_to_remove) {
            // A running installation cannot be stopped, and would write the replica's state again after its deletion.
            if self.replicas.get(&removal.region).is_some_and(Replica::is_installing_snapshot) {
                self.snapshots.defer_replica_removal(removal);
                continue;
            }

            let ReplicaRemoval { region, epoch, reason, merged_into: merged } = removal;
            let Some(mut replica) = self.replicas.remove(&region) else { continue };
            let peer = replica.peer();
            info!(store = self.config.store.0, region = region.0, peer = peer.id.0, reason, "a replica is destroyed");

            // The replica may have taken over the deletion of merged neighbours, for a snapshot that it now never
            // installs.
            for MergeSourceToDestroy { region, tombstone } in replica.take_merge_sources_to_destroy() {
                out.apply_tasks.push(ApplyTask { region, work: ApplyWork::Destroy(tombstone) });
            }
            replica.fail_pending_requests(out);

            let tombstone = Tombstone { peer: peer.id, epoch: epoch.max(replica.region().epoch), merged };
            // Drop the removed replica's messages that still wait for a log write. The replica's data is deleted later,
            // after the apply tasks that are already queued.
            self.in_flight_log_writes.drop_region_messages(region);
            self.absent_replica_records.regions_being_destroyed.insert(region, replica.region().clone());
            self.absent_replica_records.tombstones.insert(region, tombstone);
            let work = ApplyWork::Destroy(tombstone);
            out.apply_tasks.push(ApplyTask { region: replica.region().clone(), work });
            let merge_target = None;
            out.regions_already_removed.push((region, merge_target));
        }
    }

    /// Deletes a destroyed replica's log, now that its tombstone is durable.
    pub(super) fn on_replica_destroyed(&mut self, region: RegionId, out: &mut Outbox) {
        self.absent_replica_records.regions_being_destroyed.remove(&region);
        out.reset_log(region, RegionLog { removed: true, ..RegionLog::default() });
    }
}

/// Returns a new region's hard state. It keeps the term and `vote` of an earlier, uninitialised replica.
fn initial_hard_state(vote: Option<&HardState>) -> HardState {
    let (term, vote) = match vote {
        Some(earlier) if earlier.term > INITIAL.term.0 => (earlier.term, earlier.vote),
        _ => (INITIAL.term.0, 0),
    };
    HardState { term, vote, commit: INITIAL.index.0, ..HardState::default() }
}

/// Returns the log write that creates a new region's empty log, replacing any earlier log of that region. `vote` is the
/// hard state of an earlier, uninitialised replica.
pub(super) fn initial_log_write(vote: Option<&HardState>) -> RegionLog {
    let hard_state = Some(initial_hard_state(vote));
    RegionLog { hard_state, truncated: Some(INITIAL), removed: true, ..RegionLog::default() }
}
