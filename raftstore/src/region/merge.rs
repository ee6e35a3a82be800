//! Merges a region (the source) into an adjacent one (the target). Both have their replicas on the same stores, so no
//! data moves.
//!
//! ```text
//!   source   ──PrepareMerge──► blocked ──(all its peers have that entry)──► asks the target ─┬─► taken over
//!              new epoch       no read, write or change                                      └─► RollbackMerge
//!   target   in exactly the epoch that the source was prepared for, applies either
//!              CommitMerge   new range and epoch, in one batch with the destruction of the source's replica
//!              or another change of its epoch (AbandonMerge does only that), which rules the merge out
//! ```
//!
//! The target's log decides the outcome. A merge is prepared for one epoch of the target, and only one entry can end
//! that epoch. If that entry is not CommitMerge, the merge can never commit, and the source may serve again. Any target
//! replica that was a member in that epoch can prove this, even after it has been merged into a third region.
//!
//! The source's keys are never served twice. The source's leader loses its lease when it applies PrepareMerge, and only
//! then asks the target to commit.
//!
//! The target never fetches the source's log, because all of the source's peers have that whole log before CommitMerge
//! is proposed. On each store, the target holds back CommitMerge and later entries until the local source replica has
//! applied PrepareMerge. A target replica with CommitMerge in its log applies that entry before it accepts any
//! snapshot.
//!
//! A source replica that missed the merge learns of it from the other stores' tombstones, and is destroyed. If the
//! local target replica has not applied CommitMerge yet, the destruction waits for that entry, or for a snapshot that
//! includes it.

use prost::Message as _;
use proto::{Epoch, KeyRange, LogIndex, PD_REGION, Peer, PeerRole, Region, RegionId, Term, wire};
use raft::{RaftLog, eraftpb::Entry};
use tracing::{debug, info};

use super::{Replica, change::admin_refusal_error, log_storage::LogStorage, outbox::Outbox};
use crate::{
    api::{AdminError, PeerProgress},
    clock::Instant,
    config::Planted,
    effect::RequestId,
    keys::COMMAND_FORMAT,
    log::Position,
};

/// The timeout of a merge, in election timeouts. It is short because the source region serves no requests during a
/// merge.
const MERGE_DEADLINE_ELECTION_TIMEOUTS: u32 = 2;
/// A merge starts only if no peer lags by more than this many log entries, which is about one round trip's worth.
const MAX_MERGE_LAG_ENTRIES: u64 = 128;
/// The Raft entry context that identifies a CommitMerge. Other commands have no context.
const COMMIT_MERGE_ENTRY_CONTEXT: &[u8] = b"merge";

/// A region's applied merge state, stored on disk beside its metadata and included in its snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MergeState {
    /// Set while this region has applied PrepareMerge, and waits for the target region to take it over.
    pub prepared: Option<Box<PreparedMerge>>,
    /// The log position of the last CommitMerge entry, by which this region took over a neighbour. Index 0 if there is
    /// none.
    pub absorbed: Position,
}

/// The state of a merge's source after PrepareMerge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedMerge {
    /// The metadata of the merge's target region. It must be unchanged when the merge commits.
    pub into: Region,
    /// The position of the PrepareMerge entry.
    pub at: Position,
}

impl MergeState {
    /// Returns whether the state is the default, which need not be stored.
    pub fn is_empty(&self) -> bool {
        *self == MergeState::default()
    }

    pub(crate) fn to_wire(&self) -> wire::MergeRecord {
        let position = self.prepared.as_ref().map(|p| p.at).unwrap_or_default();
        wire::MergeRecord {
            into: self.prepared.as_ref().map(|p| (&p.into).into()),
            index: position.index.0,
            term: position.term.0,
            absorbed_index: self.absorbed.index.0,
            absorbed_term: self.absorbed.term.0,
        }
    }

    pub(crate) fn from_wire(record: wire::MergeRecord) -> Result<Self, String> {
        let into = record.into.map(Region::try_from).transpose().map_err(|e| e.to_string())?;
        let position = |index, term| Position { index: LogIndex(index), term: Term(term) };
        let at = position(record.index, record.term);
        let absorbed = position(record.absorbed_index, record.absorbed_term);
        Ok(MergeState { prepared: into.map(|into| Box::new(PreparedMerge { into, at })), absorbed })
    }
}

/// A replica's in-memory merge state, with the persisted `persisted_merge_state` and any committed entries whose apply
/// must wait.
#[derive(Default)]
pub(super) struct MergeProgress {
    pub(super) persisted_merge_state: MergeState,
    /// The ticks since the merge was prepared or the leadership last changed.
    elapsed_ticks: u32,
    /// The ticks until the source's leader may again ask the target region to commit or abandon the merge.
    ticks_until_retry: u32,
    /// Whether the region that this one wants to merge into has answered that it will never commit the merge.
    is_rejected_by_target: bool,
    /// The term in which a rollback was proposed, if one was.
    rollback_proposed_term: Option<Term>,
    deferred_entries: Option<EntriesAwaitingMergeSource>,
    /// Set if this region is known to have been merged into a neighbour: that neighbour's id, and its epoch version
    /// after the merge.
    merged_into: Option<(RegionId, u64)>,
}

/// Committed entries, starting with a CommitMerge, that wait for the source's local replica to catch up.
struct EntriesAwaitingMergeSource {
    entries: Vec<Entry>,
    region_change: wire::RegionChange,
    commit_merge: wire::CommitMerge,
}

/// The condition that a committed CommitMerge entry waits for before it is applied.
#[derive(Debug, PartialEq)]
pub(crate) enum CommitMergeWaitCondition {
    /// The CommitMerge entry waits for earlier entries of the target's log to be applied.
    EarlierEntries,
    /// The CommitMerge entry waits for nothing, because it is invalid or will be refused when it is applied.
    Nothing,
    /// The CommitMerge entry waits for the local replica of the region being merged in to apply its PrepareMerge entry.
    /// The fields are that region's id, the entry's position, and the epoch that the region must then have.
    Source(RegionId, Position, Epoch),
}

impl MergeProgress {
    /// Replaces the region's merge state with `record`, and resets the timeouts and flags of any earlier merge attempt.
    pub(super) fn set_persisted_merge_state(&mut self, record: MergeState) {
        let deferred_entries = self.deferred_entries.take();
        let merged_away = self.merged_into;
        *self = MergeProgress {
            persisted_merge_state: record,
            deferred_entries,
            merged_into: merged_away,
            ..MergeProgress::default()
        };
    }

    /// Resets the merge's timers after a leader change, and forgets any rollback that was already proposed.
    pub(super) fn on_leader_change(&mut self) {
        self.elapsed_ticks = 0;
        self.ticks_until_retry = 0;
        self.rollback_proposed_term = None;
    }

    pub(super) fn is_prepared(&self) -> bool {
        self.persisted_merge_state.prepared.is_some()
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_prepared() || self.deferred_entries.is_some()
    }
}

/// Returns whether `epoch` is newer than `other` in `conf_ver` or in `version`.
pub(crate) fn is_newer_epoch(epoch: Epoch, other: Epoch) -> bool {
    epoch.conf_ver > other.conf_ver || epoch.version > other.version
}

/// Checks that two regions can be merged. They must be adjacent, have their peers on the same stores, and have only
/// voters. PD's region is never merged.
pub(crate) fn check_mergeable(source: &Region, into: &Region) -> Result<(), String> {
    if source.id == into.id {
        return Err(format!("{} can't be merged into itself", source.id));
    }
    if [source.id, into.id].contains(&PD_REGION) {
        return Err(format!("{PD_REGION} is PD's own and is never merged"));
    }
    if join_adjacent_ranges(&source.range, &into.range).is_none() {
        return Err(format!("{} and {} are no neighbours", source.id, into.id));
    }

    let only_voters = |region: &Region| region.peers.iter().all(|p| p.role == PeerRole::Voter);
    if !only_voters(source) || !only_voters(into) {
        return Err(format!("{} or {} has a peer that is no voter", source.id, into.id));
    }
    let same_store = |peer: &Peer| into.peer_on(peer.store).is_some();
    if source.peers.len() != into.peers.len() || !source.peers.iter().all(same_store) {
        return Err(format!("{} and {} are not on the same stores", source.id, into.id));
    }
    Ok(())
}

/// Returns the union of two ranges, if they are adjacent.
fn join_adjacent_ranges(a: &KeyRange, b: &KeyRange) -> Option<KeyRange> {
    let touch = |left: &KeyRange, right: &KeyRange| !left.end.is_empty() && left.end == right.start;
    if touch(a, b) {
        Some(KeyRange::new(a.start.clone(), b.end.clone()))
    } else if touch(b, a) {
        Some(KeyRange::new(b.start.clone(), a.end.clone()))
    } else {
        None
    }
}

/// Returns the region with its epoch version incremented, as after PrepareMerge, RollbackMerge or AbandonMerge.
pub(crate) fn with_next_epoch_version(region: &Region) -> Region {
    let epoch = Epoch { version: region.epoch.version + 1, ..region.epoch };
    Region { epoch, ..region.clone() }
}

/// Returns the merged region, whose epoch version is above both inputs'. `None` if the regions are not adjacent.
pub(crate) fn merged_region(target: &Region, source: &Region) -> Option<Region> {
    let range = join_adjacent_ranges(&target.range, &source.range)?;
    let version = target.epoch.version.max(source.epoch.version) + 1;
    Some(Region { range, epoch: Epoch { version, ..target.epoch }, ..target.clone() })
}

/// Returns the version of the epoch that `into` will have once it has taken over `source`, which is not prepared yet.
/// Returns `None` if the regions are not adjacent.
pub fn version_after_merge(source: &Region, into: &Region) -> Option<u64> {
    merged_region(into, &with_next_epoch_version(source)).map(|merged| merged.epoch.version)
}

/// Decodes the entry if it is a CommitMerge.
fn decode_commit_merge(entry: &Entry) -> Option<(wire::RegionChange, wire::CommitMerge)> {
    if entry.context != COMMIT_MERGE_ENTRY_CONTEXT {
        return None;
    }
    let change = wire::Command::decode(entry.data.clone()).ok()?.change?;
    match &change.kind {
        Some(wire::region_change::Kind::CommitMerge(commit)) => Some((change.clone(), commit.clone())),
        _ => None,
    }
}

fn log_has_entry(log: &RaftLog<LogStorage>, position: Position) -> bool {
    log.last_index() >= position.index.0 && log.term(position.index.0).is_ok_and(|term| term == position.term.0)
}

impl Replica {
    /// Sets the merge state, as loaded from disk or from a snapshot.
    pub(crate) fn restore_merge_state(&mut self, record: MergeState) {
        self.admin_changes.merge_progress.set_persisted_merge_state(record);
    }

    /// Returns this region's pending merge into a neighbour, if it has applied a PrepareMerge entry.
    pub(crate) fn prepared_merge(&self) -> Option<&PreparedMerge> {
        self.admin_changes.merge_progress.persisted_merge_state.prepared.as_deref()
    }

    /// Returns whether the region serves no requests, because it has applied PrepareMerge and waits to be merged away.
    pub(super) fn has_prepared_merge(&self) -> bool {
        self.admin_changes.merge_progress.is_prepared()
    }

    /// Returns whether the region refuses reads because it is being merged into a neighbour. Tests can turn this off by
    /// injecting the bug `MergeSourceStillRead`.
    pub(super) fn merge_blocks_reads(&self) -> bool {
        self.has_prepared_merge() && !self.config.has_planted_bug(Planted::MergeSourceStillRead)
    }

    /// Validates and starts a merge of this region into its neighbour `into`. `local_target` is that neighbour as its
    /// replica on this store knows it. The request `ticket` is answered when the merge commits or fails.
    pub(super) fn begin_merge(
        &mut self,
        now: Instant,
        ticket: RequestId,
        into: Box<Region>,
        local_target: Option<&Region>,
        out: &mut Outbox,
    ) -> Result<(), AdminError> {
        self.check_no_pending_change()?;
        check_mergeable(&self.region, &into).map_err(admin_refusal_error)?;
        self.check_local_merge_target(&into, local_target)?;
        // A leader that has just left hibernation does not know who is alive. `advance_merge` checks that later.
        if !self.has_just_woken() {
            self.check_peers_caught_up(now)?;
        }

        self.admin_changes.set_pending_merge(ticket, into);
        self.advance_merge(now, local_target, out);
        Ok(())
    }

    /// Checks that this store's replica of the merge target has the epoch and range that the request names in `into`.
    fn check_local_merge_target(&self, into: &Region, local_target: Option<&Region>) -> Result<(), AdminError> {
        match local_target {
            Some(local_target) if local_target.epoch == into.epoch && local_target.range == into.range => Ok(()),
            Some(local_target) => Err(admin_refusal_error(format!(
                "{} is of epoch {} here, not of {}",
                local_target.id, local_target.epoch, into.epoch
            ))),
            None => Err(admin_refusal_error(format!(
                "{} has no replica on the store that leads {}",
                into.id,
                self.region_id()
            ))),
        }
    }

    /// Checks that every peer responds and nearly has the whole log, because a merge cannot commit without all of them.
    fn check_peers_caught_up(&self, now: Instant) -> Result<(), AdminError> {
        let last = self.raw_node.raft.raft_log.last_index();
        let is_caught_up =
            |p: &PeerProgress| p.active && !p.needs_snapshot && p.matched.0 + MAX_MERGE_LAG_ENTRIES >= last;
        match self.peer_progress(now).iter().find(|p| !is_caught_up(p)) {
            Some(laggard) => Err(admin_refusal_error(format!(
                "{} of {} is away or lags: a merge needs all peers",
                laggard.peer,
                self.region_id()
            ))),
            None => Ok(()),
        }
    }

    /// Proposes PrepareMerge if all peers are responsive and caught up, and otherwise fails the merge. If this leader
    /// has only just left hibernation, it waits for its peers to respond instead of failing.
    fn propose_prepare_merge(&mut self, now: Instant, into: &Region, local_target: Option<&Region>, out: &mut Outbox) {
        let peers_check = self.check_peers_caught_up(now);
        if peers_check.is_err() && self.has_just_woken() {
            return;
        }
        if let Err(error) = peers_check.and_then(|()| self.check_local_merge_target(into, local_target)) {
            return self.admin_changes.answer_merge_request(Err(error), out);
        }

        // Queued proposals were accepted in the old epoch, so propose them before PrepareMerge ends it.
        self.propose_queued_proposals(out);
        let kind = wire::region_change::Kind::PrepareMerge(wire::PrepareMerge { into: Some(into.into()) });
        // If Raft drops the PrepareMerge proposal, the next call of `advance_merge` proposes it again.
        if let Ok(position) = self.propose_region_change(kind, Vec::new()) {
            info!(region = self.region.id.0, into = into.id.0, index = position.index.0, "a merge is proposed");
            self.admin_changes.mark_merge_proposed(position);
            // Broadcast commits at once during the merge, because every store must apply PrepareMerge before it can
            // finish.
            self.raw_node.skip_bcast_commit(false);
        }
    }

    /// Returns the target of this region's pending or prepared merge.
    pub(crate) fn merge_target(&self) -> Option<RegionId> {
        self.prepared_merge()
            .map(|p| p.into.id)
            .or_else(|| self.admin_changes.unproposed_merge_target().map(|into| into.id))
    }

    /// Proposes a split or merge entry for the current epoch and term, and returns its position in the log.
    pub(super) fn propose_region_change(
        &mut self,
        kind: wire::region_change::Kind,
        context: Vec<u8>,
    ) -> raft::Result<Position> {
        let change =
            wire::RegionChange { epoch: Some(self.region.epoch.into()), term: self.term().0, kind: Some(kind) };
        let command = wire::Command { format: COMMAND_FORMAT, proposals: Vec::new(), change: Some(change) };
        self.raw_node.propose(context, command.encode_to_vec())?;
        Ok(Position { index: LogIndex(self.raw_node.raft.raft_log.last_index()), term: self.term() })
    }

    /// Advances the merge timers by one tick.
    pub(super) fn tick_merge_timers(&mut self) {
        let progress = &mut self.admin_changes.merge_progress;
        progress.elapsed_ticks += 1;
        progress.ticks_until_retry = progress.ticks_until_retry.saturating_sub(1);
    }

    /// Runs the next step of merging this region into a neighbour, on this region's leader. The step is to propose
    /// PrepareMerge, ask the neighbour to commit, or roll back. `target` is the neighbour's metadata on this store.
    pub(crate) fn advance_merge(&mut self, now: Instant, target: Option<&Region>, out: &mut Outbox) {
        if let Some(into) = self.admin_changes.unproposed_merge_target().cloned() {
            return self.propose_prepare_merge(now, &into, target, out);
        }

        let Some(prepared) = self.prepared_merge().cloned() else { return };
        let term = self.term();
        // Only a leader that has applied all earlier terms knows the merge's state. It proposes a rollback once per
        // term.
        if !self.is_leader()
            || !self.raw_node.raft.apply_to_current_term()
            || self.admin_changes.merge_progress.rollback_proposed_term == Some(term)
        {
            return;
        }

        // If the target's epoch has advanced while this source replica still exists, the merge was not committed.
        // CommitMerge would have destroyed this replica in the same write batch.
        let target_has_changed = target.is_some_and(|target| is_newer_epoch(target.epoch, prepared.into.epoch));
        if target_has_changed || self.admin_changes.merge_progress.is_rejected_by_target {
            let kind = wire::region_change::Kind::RollbackMerge(wire::RollbackMerge {});
            if self.propose_region_change(kind, Vec::new()).is_ok() {
                info!(region = self.region.id.0, into = prepared.into.id.0, "the merge can't happen any more");
                self.admin_changes.merge_progress.rollback_proposed_term = Some(term);
            }
            return;
        }

        // The target never fetches the source's log, so every peer must have PrepareMerge before the merge commits.
        let is_replicated_to_all = self.raw_node.raft.prs().iter().all(|(_, p)| p.matched >= prepared.at.index.0);
        let progress = &mut self.admin_changes.merge_progress;
        // After the timeout, ask the target to abandon the merge instead. Either request is repeated once per tick.
        let abandon = progress.elapsed_ticks >= MERGE_DEADLINE_ELECTION_TIMEOUTS * self.config.election_ticks;
        if (is_replicated_to_all || abandon) && progress.ticks_until_retry == 0 {
            progress.ticks_until_retry = 1;
            self.send_merge_request(&prepared, abandon, out);
        }
    }

    /// Asks the merge's target region to commit the merge, or to `abandon` it. The request goes to all of the target's
    /// peers, so that it reaches whichever of them leads.
    fn send_merge_request(&self, prepared: &PreparedMerge, abandon: bool, out: &mut Outbox) {
        let merge_request = wire::MergeAsk {
            source_id: self.region.id.0,
            source_epoch: Some(self.region.epoch.into()),
            target_epoch: Some(prepared.into.epoch.into()),
            abandon,
        };
        for &peer in &prepared.into.peers {
            let envelope = wire::RaftMessage {
                region_id: prepared.into.id.0,
                from: Some(self.peer.into()),
                to: Some(peer.into()),
                merge_ask: Some(merge_request),
                ..wire::RaftMessage::default()
            };
            out.messages.push((peer.store, envelope));
        }
    }

    /// Handles, on the merge target's leader, a request to commit or abandon the merge. `source` is the source region's
    /// local replica, if it has applied PrepareMerge.
    pub(crate) fn on_merge_request(&mut self, request: wire::MergeAsk, source: Option<(&Region, &PreparedMerge)>) {
        self.wake();
        // A request that cannot be served now is dropped, because the source's leader repeats it every tick.
        if self.check_no_pending_change().is_err() {
            return;
        }

        let kind = match source {
            _ if request.abandon => wire::region_change::Kind::AbandonMerge(wire::AbandonMerge {}),
            Some((region, prepared)) if self.can_commit_merge(region, prepared, &request) => {
                let Position { index, term } = prepared.at;
                let commit = wire::CommitMerge { source: Some(region.into()), index: index.0, term: term.0 };
                wire::region_change::Kind::CommitMerge(commit)
            }
            _ => return,
        };

        // The context lets `defer_commit_merge` find the entry without decoding all others.
        let context = if request.abandon { Vec::new() } else { COMMIT_MERGE_ENTRY_CONTEXT.to_vec() };
        if let Ok(position) = self.propose_region_change(kind, context) {
            let region = self.region.id.0;
            let source = request.source_id;
            info!(region, source, index = position.index.0, abandon = request.abandon, "a merge is to end");
            self.admin_changes.set_pending_merge_decision(position);
            // Broadcast the commit at once, because the source's keys are not served until the merge ends.
            self.raw_node.skip_bcast_commit(false);
        }
    }

    /// Returns whether this leader may propose CommitMerge, to take over the neighbour `source`. The local replica of
    /// `source` must match the request `request`. Also, all peers of this region must be nearly caught up in the
    /// current term, so that none will need a snapshot.
    fn can_commit_merge(&self, source: &Region, prepared: &PreparedMerge, request: &wire::MergeAsk) -> bool {
        let source_epoch = request.source_epoch.map(Epoch::from);
        let source_matches = Some(source.epoch) == source_epoch
            && (prepared.into.id, prepared.into.epoch) == (self.region.id, self.region.epoch)
            && check_mergeable(source, &self.region).is_ok();

        let raft = &self.raw_node.raft;
        let truncatable = self.log_truncation.truncatable_index();
        let is_caught_up = |matched: u64| {
            matched + MAX_MERGE_LAG_ENTRIES >= raft.raft_log.last_index()
                && matched >= truncatable.0
                && raft.raft_log.term(matched).is_ok_and(|term| term == raft.term)
        };
        source_matches && raft.prs().iter().all(|(_, progress)| is_caught_up(progress.matched))
    }

    /// Records the target region's answer that the merge prepared in `source_epoch` will never commit.
    pub(crate) fn on_merge_rejected(&mut self, source_epoch: Epoch) {
        if self.has_prepared_merge() && self.region.epoch == source_epoch {
            self.admin_changes.merge_progress.is_rejected_by_target = true;
        }
    }

    /// Records that the region was merged into `into`, whose local replica has not applied the merge yet.
    pub(crate) fn mark_merged_away(&mut self, into: RegionId, version: u64) {
        self.admin_changes.merge_progress.merged_into = Some((into, version));
    }

    /// If this region is known to have been merged into a neighbour, returns that neighbour's id and its epoch version
    /// after the merge.
    pub(crate) fn merged_into(&self) -> Option<(RegionId, u64)> {
        self.admin_changes.merge_progress.merged_into
    }

    /// Returns whether this region was merged into `target` at or before `target`'s epoch. A snapshot of `target` then
    /// includes this region's data, and replaces this replica.
    pub(crate) fn is_merged_into(&self, target: &Region) -> bool {
        self.merged_into().is_some_and(|(into, version)| into == target.id && version <= target.epoch.version)
    }

    /// Holds back the first CommitMerge among the committed entries, and all after it, until the source region's local
    /// replica has caught up. Returns the entries to apply now.
    pub(super) fn defer_commit_merge(&mut self, mut committed: Vec<Entry>, out: &mut Outbox) -> Vec<Entry> {
        // Entries are applied in order, so all new ones queue behind a CommitMerge that already waits.
        if let Some(deferred) = &mut self.admin_changes.merge_progress.deferred_entries {
            deferred.entries.extend(committed);
            return Vec::new();
        }

        // Split the entries at the first CommitMerge, and tell the store to watch for when it can be applied.
        let first_merge = committed.iter().enumerate().find_map(|(i, entry)| Some((i, decode_commit_merge(entry)?)));
        let Some((offset, (change, commit))) = first_merge else { return committed };
        let entries = committed.split_off(offset);
        self.admin_changes.merge_progress.deferred_entries =
            Some(EntriesAwaitingMergeSource { entries, region_change: change, commit_merge: commit });
        out.regions_awaiting_merge_source.push(self.region.id);
        committed
    }

    /// Returns what a committed but deferred CommitMerge entry waits for; `None` if there is no such entry.
    pub(crate) fn commit_merge_wait_condition(&self) -> Option<CommitMergeWaitCondition> {
        let deferred = self.admin_changes.merge_progress.deferred_entries.as_ref()?;
        let first = &deferred.entries[0];

        if self.applied_position.index.0 + 1 < first.index {
            return Some(CommitMergeWaitCondition::EarlierEntries);
        }

        // These are the checks of apply. An entry that fails them is refused there, and needs no source.
        let will_apply = deferred.region_change.epoch.map(Epoch::from) == Some(self.region.epoch)
            && deferred.region_change.term == first.term;
        let source = deferred.commit_merge.source.clone().and_then(|source| Region::try_from(source).ok());
        let prepare_position =
            Position { index: LogIndex(deferred.commit_merge.index), term: Term(deferred.commit_merge.term) };
        match source {
            Some(source) if will_apply => {
                Some(CommitMergeWaitCondition::Source(source.id, prepare_position, source.epoch))
            }
            _ => Some(CommitMergeWaitCondition::Nothing),
        }
    }

    /// Releases a CommitMerge entry for apply, after it was held back until the merge's source had caught up. Later
    /// entries are released too, up to the next CommitMerge.
    pub(crate) fn release_deferred_entries(&mut self, out: &mut Outbox) {
        let Some(EntriesAwaitingMergeSource { mut entries, .. }) =
            self.admin_changes.merge_progress.deferred_entries.take()
        else {
            return;
        };

        assert!(self.applied_position.index.0 + 1 >= entries[0].index, "CommitMerge waits for all earlier entries");
        let rest = entries.split_off(1);
        out.queue_apply(&self.region, entries);

        let rest = self.defer_commit_merge(rest, out);
        out.queue_apply(&self.region, rest);
    }

    /// Returns whether this replica of a merge's source is ready to be taken over. It must have applied the
    /// PrepareMerge entry at `position`, have this `epoch`, and be quiescent: another thread could otherwise write its
    /// apply state after its tombstone.
    pub(crate) fn is_caught_up_merge_source(&self, position: Position, epoch: Epoch) -> bool {
        self.applied_position.index >= position.index && self.region.epoch == epoch && self.is_apply_idle()
    }

    /// Marks the log as committed up to `position`, if the local log has that entry. The caller knows from a merge that
    /// the entry is committed. Returns whether the commit index changed.
    pub(crate) fn advance_commit_index_to(&mut self, position: Position) -> bool {
        let log = &mut self.raw_node.raft.raft_log;
        let advances = log.committed < position.index.0 && log_has_entry(log, position);
        if advances {
            debug!(region = self.region.id.0, index = position.index.0, "a merge says what is committed");
            log.commit_to(position.index.0);
        }
        advances
    }

    /// Returns the position of the region's last CommitMerge entry.
    pub(super) fn last_commit_merge_position(&self) -> Position {
        self.admin_changes.merge_progress.persisted_merge_state.absorbed
    }

    /// Handles the leader's notice that the CommitMerge entry at `absorbed` is committed. If the local log has that
    /// entry, the commit index advances to it. The replica then applies the merge from its own log, and not through a
    /// snapshot.
    pub(super) fn on_merge_commit_notice(&mut self, absorbed: Position) {
        if absorbed.index > self.applied_position.index && self.is_initialised() {
            self.advance_commit_index_to(absorbed);
        }
    }

    /// Returns whether this replica must apply the CommitMerge entry at `absorbed` from its own log before it accepts a
    /// snapshot. Applying that entry destroys the local replica of the merged region.
    pub(super) fn needs_merge_before_snapshot(&mut self, absorbed: Position) -> bool {
        let is_unapplied = self.is_initialised() && absorbed.index > self.applied_position.index;
        self.on_merge_commit_notice(absorbed);
        is_unapplied && log_has_entry(&self.raw_node.raft.raft_log, absorbed)
    }

    /// Returns whether a merge of this region may be in progress. If so, the log must keep every entry that some peer
    /// lacks.
    pub(super) fn keeps_log_for_merge(&self) -> bool {
        self.has_prepared_merge()
            || self.admin_changes.has_pending_merge_decision()
            || !self.raw_node.raft.apply_to_current_term()
    }

    /// Answers this region's pending requests after it has been merged into `target`.
    pub(crate) fn answer_requests_after_merge(&mut self, target: &Region, out: &mut Outbox) {
        let error = self.epoch_mismatch_error();
        // Any proposal that is still pending comes after PrepareMerge in the log, so it will never be applied.
        self.proposals.fail_all_as_not_applied(&error, &mut out.replies);
        self.admin_changes.answer_merge_request(Ok(vec![target.clone()]), out);
    }
}

#[cfg(test)]
mod tests {
    use proto::{PeerId, StoreId};

    use super::*;

    fn region(id: u64, start: &'static str, end: &'static str, version: u64) -> Region {
        let peer = |n| Peer { id: PeerId(id * 10 + n), store: StoreId(n), role: PeerRole::Voter };
        let epoch = Epoch { conf_ver: id, version };
        Region { id: RegionId(id), range: KeyRange::new(start, end), epoch, peers: (1..=3).map(peer).collect() }
    }

    #[test]
    fn neighbours_on_the_same_stores_become_one_newer_region() {
        let left = region(7, "c", "g", 4);
        let right = region(8, "g", "", 9);
        check_mergeable(&left, &right).unwrap();
        check_mergeable(&right, &left).unwrap();
        let merged = merged_region(&left, &right).unwrap();
        assert_eq!((merged.id, merged.range.clone()), (RegionId(7), KeyRange::new("c", "")));
        assert_eq!((merged.epoch, merged.peers.clone()), (Epoch { conf_ver: 7, version: 10 }, left.peers.clone()));
        assert_eq!(merged_region(&right, &left).unwrap().range, merged.range);
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        let left = region(7, "c", "g", 4);
        let right = region(8, "g", "m", 9);
        let reason = |a: &Region, b: &Region| check_mergeable(a, b).unwrap_err();
        assert!(reason(&left, &left).contains("itself"));
        assert!(reason(&left, &region(8, "h", "m", 9)).contains("neighbours"));
        assert!(reason(&region(8, "g", "", 9), &region(7, "", "c", 4)).contains("neighbours"));
        assert!(reason(&Region { id: PD_REGION, ..left.clone() }, &right).contains("PD's own"));
        let mut elsewhere = right.clone();
        elsewhere.peers[2].store = StoreId(4);
        assert!(reason(&left, &elsewhere).contains("same stores"));
        let mut learning = right;
        learning.peers[2].role = PeerRole::Learner;
        assert!(reason(&left, &learning).contains("no voter"));
    }

    #[test]
    fn the_record_survives() {
        let at = Position { index: LogIndex(7), term: Term(3) };
        let prepared = Some(Box::new(PreparedMerge { into: region(8, "g", "m", 9), at }));
        for record in [MergeState::default(), MergeState { prepared, absorbed: at }] {
            assert_eq!(MergeState::from_wire(record.to_wire()), Ok(record));
        }
    }
}
