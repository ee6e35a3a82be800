//! The interface between a store's pure state machine (the core) and the code that does its I/O (the driver): events go
//! in, effects come out.
//!
//! Storage is asynchronous: a [`LogWrite`] or [`ApplyTask`] goes out as an effect, and its completion comes back as an
//! event. Whatever had to wait for it (acknowledgements, votes, replies) is sent in that turn. The core therefore
//! enforces "durable before acknowledged" itself and does not rely on the driver for it.

use std::{collections::BTreeMap, sync::Arc};

use proto::{Epoch, LogIndex, PeerId, Region, RegionId, StoreId, Timestamp, wire};
use raft::eraftpb::{ConfChangeV2, Entry};

use crate::{
    api::{AdminError, NewRegion, PeerChange, PeerProgress, ProposeError, Target},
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
    /// A caller proposes operations for replication.
    Propose(ProposeRequest),
    /// A read without a lease (ReadIndex). It is answered once everything committed before it is applied.
    Read(RequestId, Target),
    /// A caller wants the current state of all replicas published, so that it can read it through a `StoreHandle`.
    Look(RequestId),
    /// A caller requests a split, merge, membership change or leader transfer.
    Admin(AdminRequest),
    /// Start an election in the region now.
    Campaign(RegionId),
    /// Messages to a store were lost, as far as the transport knows.
    Unreachable(StoreId),
    /// The [`LogWrite`]s up to this sequence number are done, and synced if they asked for it.
    LogWritten(u64),
    /// [`ApplyTask`]s are done.
    Applied(Vec<ApplyResult>),
    /// The state engine sync and log purge requested by [`Effects::maintenance`] are done.
    MaintenanceDone,
    /// A snapshot has been built, or building it failed for this reason.
    SnapshotMade(SnapshotId, Result<SnapshotMeta, String>),
    /// A transfer of a snapshot has ended.
    SnapshotSent {
        /// The snapshot that was sent.
        id: SnapshotId,
        /// The receiving peer.
        peer: PeerId,
        /// `Ok` if the whole snapshot is on the receiver's disk.
        outcome: Outcome,
    },
    /// All parts of a snapshot have arrived and are durable.
    SnapshotArrived(Box<ArrivedSnapshot>),
    /// A received snapshot has been durably installed as the region's state.
    SnapshotTaken(RegionId),
    /// The number of free bytes on the disk.
    DiskFree(u64),
    /// No later proposal to these regions will be visible at this timestamp; see [`crate::region::resolved_ts`].
    Resolve(Timestamp, Vec<(RegionId, Epoch)>),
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
}

/// A request to change a region.
#[derive(Debug)]
pub struct AdminRequest {
    /// The request's id, which routes the answer to the waiting caller.
    pub ticket: RequestId,
    /// The region as the caller knows it.
    pub target: Target,
    /// The requested change.
    pub change: AdminChange,
}

/// The changes that can be requested from a region's leader.
#[derive(Debug)]
pub enum AdminChange {
    /// Split these new regions off, which are in key order.
    Split(Vec<NewRegion>),
    /// Change the region's membership.
    Peers(Vec<PeerChange>),
    /// Transfer the leadership to the peer on this store.
    Transfer(StoreId),
    /// Merge the region into this neighbour.
    Merge(Box<Region>),
}

/// The output of one call of `StoreCore::turn`. The caller executes the fields in their order of declaration.
#[derive(Debug, Default)]
pub struct Effects {
    /// The replicas' current state, to publish to readers of the `StoreHandle`.
    pub seen: Vec<ReplicaObservation>,
    /// The regions whose replica was removed from this store.
    pub gone: Vec<RegionId>,
    /// The (source, target) pairs of the regions in `gone` that were merged away.
    pub merged: Vec<(RegionId, RegionId)>,
    /// New resolved timestamps of local replicas, for follower reads.
    pub resolved: Vec<(RegionId, ResolvedTsMark)>,
    /// Answers to requests.
    pub replies: Vec<(RequestId, RequestOutcome)>,
    /// The messages that may be sent now, by destination store.
    pub sends: BTreeMap<StoreId, Vec<wire::RaftMessage>>,
    /// At most one log write; writes are done in order.
    pub log: Option<LogWrite>,
    /// The tasks for the applier, to run in order.
    pub apply: Vec<ApplyTask>,
    /// Whether `apply` has entries of a region that this store leads, so that proposers may be waiting for them.
    pub leader_applies: bool,
    /// Whether to sync the state engine and then purge the log, in the background. Only one such round runs at a time.
    pub maintenance: bool,
    /// The snapshot tasks, to run in the background.
    pub snapshots: Vec<SnapshotTask>,
    /// How slow the log's disk is, from 0 (healthy) to 100, if that was recomputed.
    pub slow_score: Option<u32>,
    /// The free space on the disk.
    pub room: wire::DiskRoom,
}

impl Effects {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.gone.is_empty()
            && self.resolved.is_empty()
            && self.replies.is_empty()
            && self.sends.is_empty()
            && self.log.is_none()
            && self.apply.is_empty()
            && !self.maintenance
            && self.snapshots.is_empty()
    }
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq)]
pub enum RequestOutcome {
    /// The result of a proposal.
    Proposed(Result<(), ProposeError>),
    /// The result of a read. On `Ok`, the engine has everything that was committed before the request.
    Readable(Result<(), wire::RegionError>),
    /// The answer to `Event::Look`: handles show the replicas' state as of the request, or later.
    Seen,
    /// The result of a region change: the resulting regions in key order (none for a leader transfer).
    Admin(Result<Vec<Region>, AdminError>),
}

/// One write to the Raft log, for all regions that have something to write.
#[derive(Debug, PartialEq)]
pub struct LogWrite {
    /// The write's sequence number, which grows by one per write.
    pub sequence: u64,
    /// What to write.
    pub batch: LogBatch,
    /// Whether the write must be durable before [`Event::LogWritten`].
    pub sync: bool,
}

/// Work for the applier on one region's state. Tasks run in order.
#[derive(Clone, Debug)]
pub struct ApplyTask {
    /// The region's metadata as `StoreCore` knows it. The applier may have newer metadata from an earlier entry.
    pub region: Arc<Region>,
    /// The work to do.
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
    /// Entries were applied.
    Entries {
        /// The entries' region.
        region: RegionId,
        /// The last applied entry.
        position: Position,
        /// The outcome of each entry.
        outcomes: Vec<EntryOutcome>,
    },
    /// The replica's state is deleted and its tombstone is durable, so its log may be deleted.
    Destroyed(RegionId),
}

/// The outcome of applying one entry.
#[derive(Clone, Debug, PartialEq)]
pub struct EntryOutcome {
    /// The entry's position in the log.
    pub position: Position,
    /// The results of the entry's proposals, in order. `Err` means refused at apply, without effect.
    pub proposals: Vec<Result<(), wire::RegionError>>,
    /// The result of the entry's region change, if it has one. `Err` means refused at apply, without effect.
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
        /// The change to pass to raft-rs.
        change: ConfChangeV2,
    },
    /// A merge advanced or was called off.
    Merge {
        /// The region's new metadata.
        region: Arc<Region>,
        /// The merge step that was applied.
        step: MergeStep,
    },
}

/// The step of a merge that an entry applied.
#[derive(Clone, Debug, PartialEq)]
pub enum MergeStep {
    /// The region has applied PrepareMerge: it serves no requests, and waits for its neighbour to take it over.
    Prepared {
        /// The target's metadata, which must be unchanged when the merge commits.
        into: Region,
    },
    /// The merge of this region into its neighbour was rolled back, so the region serves requests again.
    RolledBack,
    /// The region has taken over its neighbour (the merge's source), whose local replica is destroyed.
    Absorbed {
        /// The source region.
        source: RegionId,
    },
    /// The target has advanced its epoch, so no merge prepared earlier can commit.
    Abandoned,
}

/// A replica's state after a batch of events, as published to readers of the `StoreHandle`.
#[derive(Clone, Debug)]
pub struct ReplicaObservation {
    /// The state that readers and PD see.
    pub view: ReplicaView,
    /// The applied index.
    pub applied: LogIndex,
    /// The highest index known to be committed.
    pub committed: LogIndex,
    /// Every peer's progress, if the replica is the leader.
    pub progress: Vec<PeerProgress>,
}

/// Identifies an outgoing snapshot, uniquely within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId {
    /// The snapshot's region.
    pub region: RegionId,
    /// The snapshot's serial number.
    pub number: u64,
}

/// A received snapshot whose files are stored in a folder.
#[derive(Clone, Debug)]
pub struct ArrivedSnapshot {
    /// The Raft message to deliver to the replica.
    pub message: wire::RaftMessage,
    /// The folder with the snapshot's files.
    pub folder: String,
}

/// One transfer of a snapshot.
#[derive(Clone, Debug, PartialEq)]
pub struct SendTask {
    /// The snapshot to send.
    pub id: SnapshotId,
    /// The receiving store.
    pub to: StoreId,
    /// The receiving peer.
    pub peer: PeerId,
    /// The Raft message that accompanies the snapshot.
    pub message: wire::RaftMessage,
}

/// Background work on a snapshot. Its completion, where it matters, comes back as an event.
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
