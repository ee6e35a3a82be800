//! Coordinates a region merge on one store, between the replica of the source and that of the target, which takes over
//! the source's range.
//!
//! 1. The source's leader sends MergeAsk to every peer of the target, and the target's leader proposes CommitMerge. A
//!    target peer whose epoch has already moved on answers with the outcome (MergeVerdict).
//! 2. On each store, the CommitMerge entry waits until the local source replica has caught up.
//! 3. Applying the entry destroys the source replica. Its log is deleted once the merge is synced.
//!
//! A source replica that missed the merge eventually requests votes, and other stores answer with a MergeVerdict from
//! their tombstones. That replica is destroyed as soon as the local target replica has the merge.

use std::sync::Arc;

use proto::{Epoch, Peer, Region, RegionId, wire};
use raft::eraftpb::MessageType;
use tracing::info;

use super::StoreCore;
use crate::{
    clock::Instant,
    config::Planted,
    keys::Tombstone,
    log::RegionLog,
    region::{
        Replica,
        merge::{CommitMergeWaitCondition, is_newer_epoch},
        message,
        outbox::{Outbox, ReplicaRemoval},
        snapshot::MergeSourceToDestroy,
    },
};

impl StoreCore {
    /// Returns the region that `source` is being merged into, as that region's replica on this store knows it.
    pub(super) fn merge_target(&self, source: RegionId) -> Option<Arc<Region>> {
        let into = self.replicas.get(&source)?.merge_target()?;
        self.replicas.get(&into).filter(|target| target.is_initialised()).map(|target| target.region().clone())
    }

    /// Lets each deferred CommitMerge entry be applied, once the local replica of the merge's source has caught up.
    pub(super) fn release_deferred_merges(&mut self, out: &mut Outbox) {
        for id in std::mem::take(&mut self.regions_awaiting_merge_source) {
            let Some(wait) = self.replicas.get(&id).and_then(|target| target.commit_merge_wait_condition()) else {
                continue;
            };
            if self.catch_up_merge_source(wait)
                && let Some(target) = self.replicas.get_mut(&id)
            {
                target.release_deferred_entries(out);
                self.regions_awaiting_merge_source.extend(out.regions_awaiting_merge_source.drain(..));
            } else {
                self.regions_awaiting_merge_source.insert(id);
            }
        }
    }

    /// Returns whether a deferred CommitMerge entry may be applied now. If the source's replica lags, tells it that its
    /// PrepareMerge entry is committed, so that it can catch up without a leader.
    fn catch_up_merge_source(&mut self, wait: CommitMergeWaitCondition) -> bool {
        let (source, prepare_position, epoch) = match wait {
            CommitMergeWaitCondition::EarlierEntries => return false,
            CommitMergeWaitCondition::Nothing => return true,
            CommitMergeWaitCondition::Source(source, position, epoch) => (source, position, epoch),
        };

        let Some(replica) = self.replicas.get_mut(&source) else {
            // A missing source replica means corruption. Release the entry, so that the applier reports the error. It
            // would not notice while the apply thread has yet to delete the source's data.
            return !self.absent_replica_records.regions_being_destroyed.contains_key(&source);
        };
        if replica.is_caught_up_merge_source(prepare_position, epoch) {
            return true;
        }

        if replica.advance_commit_index_to(prepare_position) {
            self.regions_with_output.insert(source);
        }
        false
    }

    /// Removes the replica of a merge's source, after the target has applied CommitMerge. The source's Raft log is kept
    /// until the merge is synced, because a crash before that would bring the replica back.
    pub(super) fn remove_merge_source(&mut self, target: &Arc<Region>, source: RegionId, out: &mut Outbox) {
        if self.stop_merge_source(source, target, out).is_none() {
            return;
        }
        // Only tests plant this bug: the log is deleted before the merge is durable.
        if self.config.has_planted_bug(Planted::MergePurgesUnsynced) {
            out.reset_log(source, RegionLog { removed: true, ..RegionLog::default() });
        } else {
            self.absent_replica_records.unsynced_merge_sources.push(source);
        }
    }

    /// Stops a merge source's replica and records its tombstone in memory. Its state on disk is left to the caller.
    pub(super) fn stop_merge_source(
        &mut self,
        source: RegionId,
        target: &Region,
        out: &mut Outbox,
    ) -> Option<MergeSourceToDestroy> {
        let mut replica = self.replicas.remove(&source)?;
        let peer = replica.peer();
        info!(store = self.config.store.0, region = source.0, peer = peer.id.0, into = target.id.0, "merged away");

        // Requests that the merge decides get its answer first. Only the rest fail as after a removal.
        replica.answer_requests_after_merge(target, out);
        replica.fail_pending_requests(out);

        // The tombstone names the target and its epoch version, so that peers that missed the merge can be told.
        let merged = replica.merged_into().unwrap_or((target.id, target.epoch.version));
        let tombstone = Tombstone { peer: peer.id, epoch: replica.region().epoch, merged: Some(merged) };
        self.in_flight_log_writes.drop_region_messages(source);
        self.absent_replica_records.tombstones.insert(source, tombstone);
        self.regions_with_output.remove(&source);
        out.regions_already_removed.push((source, Some(target.id)));
        Some(MergeSourceToDestroy { region: replica.region().clone(), tombstone })
    }

    /// Deletes the logs of the merge sources whose merge the last engine sync made durable.
    pub(super) fn purge_merge_source_logs(&mut self, out: &mut Outbox) {
        for source in std::mem::take(&mut self.absent_replica_records.merge_sources_awaiting_sync) {
            out.reset_log(source, RegionLog { removed: true, ..RegionLog::default() });
        }
    }

    /// Delivers the outgoing messages that are addressed to this store itself, which happens in merges.
    pub(super) fn deliver_local_messages(&mut self, now: Instant, out: &mut Outbox) {
        let own_store = self.config.store;
        let (local, remote): (Vec<_>, Vec<_>) =
            std::mem::take(&mut out.messages).into_iter().partition(|(store, _)| *store == own_store);
        out.messages = remote;
        for (_, envelope) in local {
            self.on_raft_message(now, envelope, out);
        }
    }

    /// Handles a MergeAsk or a MergeVerdict.
    pub(super) fn on_merge_message(&mut self, envelope: &wire::RaftMessage, out: &mut Outbox) {
        let peer = |peer: Option<wire::Peer>| peer.and_then(|peer| Peer::try_from(peer).ok());
        let (Some(from), Some(to)) = (peer(envelope.from), peer(envelope.to)) else { return };
        let region = RegionId(envelope.region_id);
        if let Some(merge_request) = envelope.merge_ask {
            self.on_merge_request(region, from, to, merge_request, out);
        } else if let Some(verdict) = envelope.merge_verdict {
            self.on_merge_verdict(region, to, verdict, out);
        }
    }

    /// Handles a source region's request that `target` commit or abandon their merge. Answers with the outcome if it is
    /// decided. Otherwise, if the local peer `to` leads the target, passes the request on to it.
    fn on_merge_request(&mut self, target: RegionId, from: Peer, to: Peer, request: wire::MergeAsk, out: &mut Outbox) {
        // A tombstone of the source that names this target proves that the merge has committed.
        let source = RegionId(request.source_id);
        let source_merged_into =
            self.absent_replica_records.tombstones.get(&source).and_then(|tombstone| tombstone.merged);
        let absorbed = source_merged_into.filter(|(into, _)| *into == target);

        // Once the target has left the epoch that the merge was prepared for, any of its replicas knows the outcome.
        let prepared_epoch = request.target_epoch.map(Epoch::from).unwrap_or_default();
        let local_target = self.replicas.get(&target).filter(|replica| replica.peer().id == to.id);
        let has_epoch_ended = local_target
            .is_some_and(|replica| is_newer_epoch(replica.region().epoch, prepared_epoch))
            || (source_merged_into.is_none() && self.is_target_merged_away(target, to, prepared_epoch));
        if has_epoch_ended || absorbed.is_some() {
            let verdict = wire::MergeVerdict {
                source_epoch: request.source_epoch,
                target_id: target.0,
                absorbed: absorbed.is_some(),
                target_version: absorbed.map(|(_, version)| version).unwrap_or_default(),
            };
            return send_merge_verdict(source, to, from, verdict, out);
        }

        // The outcome is open, and only the target's leader can propose it.
        let prepared = self
            .replicas
            .get(&source)
            .and_then(|replica| Some((replica.region().clone(), replica.prepared_merge()?.clone())));
        if let Some(replica) = self.replica_mut_noting_output(target).filter(|replica| replica.peer().id == to.id)
            && replica.is_leader()
            && replica.region().epoch == prepared_epoch
        {
            replica.on_merge_request(request, prepared.as_ref().map(|(region, prepared)| (&**region, prepared)));
        }
    }

    /// Returns whether the local tombstone of the merge target shows that its peer `own_peer` moved past the epoch
    /// `prepared_epoch`, and was later merged into a third region. Unless the source has a tombstone here too, the
    /// source's merge can then never commit.
    fn is_target_merged_away(&self, target: RegionId, own_peer: Peer, prepared_epoch: Epoch) -> bool {
        let is_proof = |tombstone: &Tombstone| {
            tombstone.peer == own_peer.id
                && tombstone.merged.is_some()
                && is_newer_epoch(tombstone.epoch, prepared_epoch)
        };
        self.absent_replica_records.tombstones.get(&target).is_some_and(is_proof)
    }

    /// Tells the source's local peer `to` whether its merge was rejected or has committed (`absorbed`). After a commit
    /// the replica is removed, unless the local target still needs its data.
    fn on_merge_verdict(&mut self, source: RegionId, to: Peer, verdict: wire::MergeVerdict, out: &mut Outbox) {
        let epoch = verdict.source_epoch.map(Epoch::from).unwrap_or_default();
        let Some(replica) = self.replica_mut_noting_output(source).filter(|replica| replica.peer().id == to.id) else {
            return;
        };
        if !verdict.absorbed {
            return replica.on_merge_rejected(epoch);
        }
        // The verdict is about an earlier epoch of the source.
        if is_newer_epoch(replica.region().epoch, epoch) {
            return;
        }

        // If the target's replica on this store has not applied the merge yet, it still needs the source's data. In
        // that case only note that the source is merged away, and keep its replica.
        let target = RegionId(verdict.target_id);
        let version = verdict.target_version;
        let lacks_merge = |target: &Replica| target.is_initialised() && target.region().epoch.version < version;
        if self.replicas.get(&target).is_some_and(lacks_merge) {
            if let Some(replica) = self.replicas.get_mut(&source) {
                replica.mark_merged_away(target, version);
            }
            return;
        }

        let reason = "its region was merged into another one";
        out.replicas_to_remove.push(ReplicaRemoval {
            region: source,
            epoch,
            reason,
            merged_into: Some((target, version)),
        });
    }

    /// Answers a peer that does not know yet that its region was merged away. If its message requests a vote or asks
    /// about its membership, it is told of the merge.
    pub(super) fn notify_peer_of_merge(
        &self,
        region: RegionId,
        from: Peer,
        envelope: &wire::RaftMessage,
        out: &mut Outbox,
    ) {
        let Some(tombstone) = self.absent_replica_records.tombstones.get(&region) else { return };
        let Some((into, version)) = tombstone.merged else { return };
        let Some(own_peer) = envelope.to.and_then(|peer| Peer::try_from(peer).ok()) else { return };

        let is_campaigning = || {
            let kind = message::decode_raft_message(envelope).map(|m| m.get_msg_type());
            matches!(kind, Ok(MessageType::MsgRequestVote | MessageType::MsgRequestPreVote))
        };
        if envelope.asks || is_campaigning() {
            let verdict = wire::MergeVerdict {
                source_epoch: Some(tombstone.epoch.into()),
                target_id: into.0,
                absorbed: true,
                target_version: version,
            };
            send_merge_verdict(region, own_peer, from, verdict, out);
        }
    }
}

fn send_merge_verdict(source: RegionId, own_peer: Peer, to: Peer, verdict: wire::MergeVerdict, out: &mut Outbox) {
    let envelope = wire::RaftMessage {
        region_id: source.0,
        from: Some(own_peer.into()),
        to: Some(to.into()),
        merge_verdict: Some(verdict),
        ..wire::RaftMessage::default()
    };
    out.messages.push((to.store, envelope));
}
