//! The interface between a store's pure state machine (the core) and the code that does its I/O (the driver): events go
//! in, effects come out.
//!
//! Storage is asynchronous: a [`LogWrite`] or [`ApplyTask`] goes out as an effect, and its completion comes back as an
//! event. The core holds back acknowledgements, votes and replies until that event arrives. So the core, and not the
//! driver, guarantees that data is durable before it is acknowledged.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use proto::{Epoch, KeyRange, LogIndex, PeerId, Region, RegionId, StoreId, Timestamp, wire};
use raft::eraftpb::{ConfChangeV2, Entry};

use crate::{
    api::{AdminError, NewRegion, PeerChange, PeerProgress, ProposeError, Target},
    debt::StoreDebts,
    keys::Tombstone,
    log::{LogBatch, Position},
    region::{ReplicaView, resolved_ts::ResolvedTsMark},
    snapshot::{InstallTask, Outcome, SnapshotMeta},
};

/// Identifies a request that waits for an answer. Ids are issued by `StoreHandle`, never by `StoreCore`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// An input to the store's state machine, `StoreCore`.
#[derive(Debug)]
pub enum Event {
    /// Raft messages from other stores, for any regions. They may be lost, repeated, reordered or even hostile.
    Received(Vec<wire::RaftMessage>),
    /// A caller proposes a batch of write operations to a region's Raft log.
    Propose(ProposeRequest),
    /// A caller wants to read a region through Raft's ReadIndex, without a lease. It gets its answer once everything
    /// committed before the request is applied.
    Read(RequestId, Target),
    /// A caller wants the current state of all replicas published, so that it can read it through a `StoreHandle`.
    Look(RequestId),
    /// A caller requests a split, merge, membership change or leader transfer.
    Admin(AdminRequest),
    /// Start an election in the region now.
    Campaign(RegionId),
    /// The [`LogWrite`]s up to this sequence number are done, and synced if they asked for it.
    LogWritten(u64),
    /// The applier has finished [`ApplyTask`]s, with these results.
    Applied(Vec<ApplyResult>),
    /// The state engine sync and log purge requested by [`Effects::maintenance`] are done.
    MaintenanceDone,
    /// An outgoing snapshot has been built (`Ok` with its metadata), or building it failed (`Err` with the reason).
    SnapshotMade(SnapshotId, Result<SnapshotMeta, String>),
    /// A transfer of a snapshot has ended.
    SnapshotSent {
        /// The id of the snapshot whose transfer has ended.
        id: SnapshotId,
        /// The peer that the snapshot was sent to.
        peer: PeerId,
        /// `Ok` if the whole snapshot is on the receiver's disk.
        outcome: Outcome,
    },
    /// All files of an incoming snapshot have arrived and are durable.
    SnapshotArrived(Box<ArrivedSnapshot>),
    /// A received snapshot has been durably installed as the region's state.
    SnapshotTaken(RegionId),
    /// The number of free bytes on the disk.
    DiskFree(u64),
    /// This store's new [debt](crate::debt).
    Debt(u32),
    /// The state engine has been slow for this much more time.
    EngineSlow(Duration),
    /// Whether this store cannot reach PD although its peers can.
    LacksPd(bool),
    /// This store must be replaced for a damaged file, so other stores should lead.
    Damaged,
    /// All ranges that the repair of a table file cannot read. It is repeated until there are none.
    UnreadableRanges(Vec<KeyRange>),
    /// The state engine has failed a read of this region, so another replica should lead it.
    Unreadable(RegionId),
    /// Advances the resolved timestamp of these regions, for follower reads. The caller promises that no later proposal
    /// is visible at this timestamp; see [`crate::region::resolved_ts`].
    Resolve(Timestamp, Vec<(RegionId, Epoch)>),
    /// A read on this other store waits for the committed entries of these regions.
    SendCommitIndex(StoreId, Vec<RegionId>),
}

/// A request to replicate a batch of operations.
#[derive(Debug)]
pub struct ProposeRequest {
    /// The request's id, which routes the answer to the waiting caller.
    pub ticket: RequestId,
    /// The region as the proposer knows it.
    pub target: Target,
    /// The operations to apply.
    pub ops: Vec<wire::Op>,
    /// The encoded size of `ops`.
    pub bytes: usize,
    /// See [`proto::Batch::fullest_disk`].
    pub fullest_disk: wire::DiskRoom,
}

/// A request to split or merge a region, change its membership, or transfer its leadership.
#[derive(Debug)]
pub struct AdminRequest {
    /// The request's id, which routes the answer to the waiting caller.
    pub ticket: RequestId,
    /// The region as the caller knows it.
    pub target: Target,
    /// The split, merge, membership change or leader transfer to perform.
    pub change: AdminChange,
}

/// The changes that can be requested from a region's leader.
#[derive(Debug)]
pub enum AdminChange {
    /// Split the region, creating these new regions. They must be in key order.
    Split(Vec<NewRegion>),
    /// Change the region's membership.
    Peers(Vec<PeerChange>),
    /// Transfer the region's leadership to its peer on the given store.
    Transfer(StoreId),
    /// Merge the region into the given adjacent region, which takes over its range.
    Merge(Box<Region>),
}

/// How a leader's message contradicts the local log of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogConflict {
    /// The leader has an acknowledgement from this store for entries that its log lacks.
    Lost(RegionId),
    /// The leader contradicts entries that this store knows to be committed.
    Diverged(RegionId),
}

/// The I/O that the store's state machine asks for after a batch of events (one `StoreCore::turn`). The caller must
/// handle the fields in the order in which they are declared.
#[derive(Debug, Default)]
pub struct Effects {
    /// The replicas' current state, to publish to readers of the `StoreHandle`.
    pub seen: Vec<ReplicaObservation>,
    /// The regions whose replica was removed from this store.
    pub gone: Vec<RegionId>,
    /// The (source, target) pairs of the regions in `gone` that were merged away.
    pub merged: Vec<(RegionId, RegionId)>,
    /// The resolved timestamps that have advanced for local replicas. Follower reads may be served up to them.
    pub resolved: Vec<(RegionId, ResolvedTsMark)>,
    /// Answers to requests.
    pub replies: Vec<(RequestId, RequestOutcome)>,
    /// The messages that may be sent now, by destination store.
    pub sends: BTreeMap<StoreId, Vec<wire::RaftMessage>>,
    /// The Raft log write to perform, if any. Log writes must be performed in the order in which they are issued.
    pub log: Option<LogWrite>,
    /// The tasks that apply committed entries or destroy replicas. [`crate::apply::ApplyRouter`] keeps their order.
    pub apply: Vec<ApplyTask>,
    /// Whether `apply` has entries of a region that this store leads, so that proposers may be waiting for them.
    pub leader_applies: bool,
    /// Whether to sync the state engine and then purge the log, in the background. Only one such round runs at a time.
    pub maintenance: bool,
    /// The snapshot tasks, to run in the background.
    pub snapshots: Vec<SnapshotTask>,
    /// How slow the log or the state engine is, from 0 (healthy) to 100, if that was recomputed.
    pub slow_score: Option<u32>,
    /// The debts of this store and its peers, if they have changed.
    pub debts: Option<StoreDebts>,
    /// The disk space level of this store, to publish through the `StoreHandle`.
    pub room: wire::DiskRoom,
    /// A sign that this store or a quorum of others has lost acknowledged entries.
    pub log_conflict: Option<LogConflict>,
}

/// The result of a request that a caller made through `StoreHandle`.
#[derive(Clone, Debug, PartialEq)]
pub enum RequestOutcome {
    /// The result of a proposal.
    Proposed(Result<(), ProposeError>),
    /// The result of a read. On `Ok`, the engine has everything that was committed before the request.
    Readable(Result<(), wire::RegionError>),
    /// The answer to `Event::Look`: the current state of all replicas has been published to the `StoreHandle`.
    Seen,
    /// The result of a split, merge, membership change or leader transfer. `Ok` lists the resulting regions in key
    /// order, and is empty for a leader transfer.
    Admin(Result<Vec<Region>, AdminError>),
}

/// One write to the Raft log, for all regions that have something to write.
#[derive(Debug, PartialEq)]
pub struct LogWrite {
    /// The write's sequence number, which grows by one per write.
    pub sequence: u64,
    /// The entries, hard states and truncations to write, by region.
    pub batch: LogBatch,
    /// Whether the write must be durable before [`Event::LogWritten`].
    pub sync: bool,
}

/// Work for the applier on one region's state. A region's tasks run in order.
#[derive(Clone, Debug)]
pub struct ApplyTask {
    /// The region's metadata as `StoreCore` knows it. The applier may have newer metadata from an earlier entry.
    pub region: Arc<Region>,
    /// What the applier must do for the region: apply entries, or destroy the replica.
    pub work: ApplyWork,
}

/// The kinds of work that the applier does.
#[derive(Clone, Debug)]
pub enum ApplyWork {
    /// Apply these consecutive committed entries.
    Entries(Vec<Entry>),
    /// Destroy the local replica: delete its data, region state and apply state, and write a synced tombstone.
    Destroy(Tombstone),
}

/// The result of an [`ApplyTask`].
#[derive(Clone, Debug, PartialEq)]
pub enum ApplyResult {
    /// A region's committed entries were applied.
    Entries {
        /// The region whose entries were applied.
        region: RegionId,
        /// The last applied entry.
        position: Position,
        /// The outcome of each applied entry, in log order.
        outcomes: Vec<EntryOutcome>,
    },
    /// The replica's state is deleted and its tombstone is durable, so its log may be deleted.
    Destroyed(RegionId),
}

/// The outcome of applying one entry.
#[derive(Clone, Debug, PartialEq)]
pub struct EntryOutcome {
    /// The index and term of the applied entry.
    pub position: Position,
    /// The result of each proposal batched in the entry, in order. `Err` means that the proposal was rejected when it
    /// was applied, and had no effect.
    pub proposals: Vec<Result<(), wire::RegionError>>,
    /// The split, merge or membership change that the entry made, if it is such an entry. `Err` means that the change
    /// was rejected when it was applied, and had no effect.
    pub change: Option<Result<RegionChange, wire::RegionError>>,
}

/// A change that an applied entry made to a region.
#[derive(Clone, Debug, PartialEq)]
pub enum RegionChange {
    /// The region was split.
    Split {
        /// All resulting regions in key order; the first is the parent itself.
        regions: Vec<Arc<Region>>,
        /// The new regions of which this store now has a replica.
        born: Vec<RegionId>,
    },
    /// The region's membership changed. This store may no longer be a member.
    Peers {
        /// The region's new metadata.
        region: Arc<Region>,
        /// The membership change, to be passed to raft-rs.
        change: ConfChangeV2,
    },
    /// The entry was a step of a region merge: it prepared, committed, rolled back or abandoned the merge.
    Merge {
        /// The region's new metadata.
        region: Arc<Region>,
        /// The merge step that was applied.
        step: MergeStep,
    },
}

/// The step of a region merge that an applied log entry performed.
#[derive(Clone, Debug, PartialEq)]
pub enum MergeStep {
    /// The region has applied PrepareMerge: it serves no requests, and waits for its neighbour to take it over.
    Prepared {
        /// The metadata of the neighbour that takes this region over. It must be unchanged when the merge commits.
        into: Region,
    },
    /// The merge of this region into its neighbour was rolled back, so the region serves requests again.
    RolledBack,
    /// The region has taken over its neighbour (the merge's source), whose local replica is destroyed.
    Absorbed {
        /// The id of the neighbour that was merged into this region.
        source: RegionId,
    },
    /// The merge's target region has advanced its epoch, so that no merge into it that was prepared earlier can commit.
    Abandoned,
}

/// A replica's state after a batch of events, as published to readers of the `StoreHandle`.
#[derive(Clone, Debug)]
pub struct ReplicaObservation {
    /// The replica's region metadata, Raft role, term and lease.
    pub view: ReplicaView,
    /// The index of the last log entry that the replica has applied.
    pub applied: LogIndex,
    /// The highest index known to be committed.
    pub committed: LogIndex,
    /// Every peer's progress, if the replica is the leader.
    pub progress: Vec<PeerProgress>,
    /// See [`crate::Tenure::previous_term`].
    pub previous_term: proto::Term,
}

/// Identifies an outgoing snapshot, uniquely within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId {
    /// The region that the snapshot is of.
    pub region: RegionId,
    /// A serial number that distinguishes the snapshots that this process builds.
    pub number: u64,
}

/// A received snapshot whose files are stored in a folder.
#[derive(Clone, Debug)]
pub struct ArrivedSnapshot {
    /// The MsgSnapshot message, to pass to the receiving replica.
    pub message: wire::RaftMessage,
    /// The folder with the snapshot's files.
    pub folder: String,
}

/// A task to send one built snapshot to one peer.
#[derive(Clone, Debug, PartialEq)]
pub struct SendTask {
    /// The id of the built snapshot to send.
    pub id: SnapshotId,
    /// The store that receives the snapshot.
    pub to: StoreId,
    /// The peer that receives the snapshot.
    pub peer: PeerId,
    /// The Raft message that accompanies the snapshot.
    pub message: wire::RaftMessage,
}

/// Background work on a Raft snapshot. Building, sending and installing report their completion as an event.
#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotTask {
    /// Build a snapshot; completes with [`Event::SnapshotMade`].
    Make(SnapshotId),
    /// Send a built snapshot; completes with [`Event::SnapshotSent`].
    Send(Box<SendTask>),
    /// Delete a built snapshot that is no longer being sent.
    Discard(SnapshotId),
    /// Install a received snapshot as the region's state; completes with [`Event::SnapshotTaken`]. Until then the store
    /// writes nothing else for the region.
    Take(Box<InstallTask>),
    /// Delete the folder of a received snapshot that is not needed.
    Refuse(String),
}
