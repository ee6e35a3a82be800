//! A store's configuration.

use std::time::Duration;

use proto::StoreId;

/// The default of [`StoreConfig::disk_reserve`], in bytes.
pub const DEFAULT_DISK_RESERVE: u64 = 512 << 20;
/// The most bytes above the reserve at which work that can wait, such as the fill of a branch, waits for room. Below
/// that, deleted ranges are compacted at once, so that such work sees what a DROP has freed.
pub const TIGHT_DISK_MARGIN: u64 = 4 << 30;

/// The most workers of an apply pool. More would only wait for each other at RocksDB's write-ahead log.
const MAX_APPLY_WORKERS: usize = 8;

/// The settings of a store's Raft state machine.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// The store's id.
    pub store: StoreId,
    /// The interval between Raft ticks. Ticks that are missed during a stall are not made up for.
    pub tick: Duration,
    /// The election timeout in ticks; must exceed `heartbeat_ticks`. When the leader falls silent, the voters'
    /// campaigns are staggered over 1 to 1.6 timeouts (up to 1.9 with five voters).
    pub election_ticks: u32,
    /// The interval between a leader's heartbeats, in ticks.
    pub heartbeat_ticks: u32,
    /// The maximum drift between two stores' clocks during one election timeout. It is subtracted from the lease.
    pub clock_drift: Duration,
    /// The process's boot id: a counter that grows with every start of the store, so that other stores can detect a
    /// restart.
    pub boot_id: u64,
    /// Whether idle regions hibernate, that is, stop their Raft ticks and heartbeats.
    pub hibernates: bool,
    /// How long a leader may delay and batch the appends for a follower that it does not need for a quorum. Zero sends
    /// each append at once.
    pub spare_pause: Duration,
    /// The limits on how much of each region's Raft log is kept for lagging peers.
    pub log: LogBounds,
    /// How long applied writes may stay unsynced in the state engine. A restart replays them from the log, which is not
    /// truncated past the last sync.
    pub sync_every: Duration,
    /// The number of workers in the apply pool. A store with a pool also writes its log on a thread of its own.
    pub apply_workers: usize,
    /// The bytes of entries below which the store loop applies them itself, because a thread switch would cost more.
    pub min_pooled_bytes: usize,
    /// The seed of this store's election jitter. Equal seeds give equal runs.
    pub seed: u64,
    /// The free disk space, in bytes, below which the store transfers its leaders away. The remaining space lets it
    /// keep appending as a follower, and flush its memtables.
    pub disk_reserve: u64,
    /// The limits on the store's queues.
    pub limits: Limits,
    /// A bug to inject on purpose, to check that the simulator finds it. It has no effect without the `planted-bugs`
    /// feature.
    pub planted: Planted,
}

impl StoreConfig {
    /// Returns the default settings for a store. With them, a region elects a new leader 1.1 to 1.8 s after a failure.
    pub fn new(store: StoreId, seed: u64) -> Self {
        StoreConfig {
            store,
            tick: Duration::from_millis(100),
            election_ticks: 10,
            heartbeat_ticks: 2,
            clock_drift: Duration::from_millis(50),
            boot_id: seed,
            hibernates: true,
            spare_pause: Duration::from_millis(20),
            log: LogBounds::default(),
            sync_every: Duration::from_secs(10),
            apply_workers: 0,
            min_pooled_bytes: 512,
            seed,
            disk_reserve: DEFAULT_DISK_RESERVE,
            limits: Limits::default(),
            planted: Planted::Nothing,
        }
    }

    /// Sizes the apply pool for a node with so many cores. Applying takes about a quarter of a node's CPU, and with
    /// fewer than four cores a pool costs more than it saves.
    pub fn for_cores(self, cores: f64) -> Self {
        StoreConfig { apply_workers: (cores as usize / 4).min(MAX_APPLY_WORKERS), ..self }
    }

    /// Returns the duration of the leader lease, counted from when a heartbeat was sent. It is one tick less than the
    /// election timeout, because a follower's first tick may come at once. `clock_drift` is subtracted too.
    pub fn lease(&self) -> Duration {
        (self.tick * self.election_ticks.saturating_sub(1)).saturating_sub(self.clock_drift)
    }

    /// One election timeout.
    pub fn election_timeout(&self) -> Duration {
        self.tick * self.election_ticks
    }

    pub(crate) fn has_planted_bug(&self, bug: Planted) -> bool {
        cfg!(feature = "planted-bugs") && self.planted == bug
    }
}

/// Limits on how much of a region's log is kept for lagging peers.
#[derive(Clone, Copy, Debug)]
pub struct LogBounds {
    /// A Raft log with more entries than this is truncated even if a lagging peer still needs them. This bounds memory
    /// use, because raft-engine indexes every entry in memory.
    pub entries: u64,
    /// A Raft log larger than this many bytes is truncated even if a lagging peer still needs it. Once the log is about
    /// as large as the region, a snapshot is the cheaper way to catch up.
    pub bytes: u64,
    /// A truncation costs a log write, so it waits until it frees this many entries, or 1/64 of `bytes`.
    pub cut_entries: u64,
}

impl Default for LogBounds {
    fn default() -> Self {
        LogBounds { entries: 64 << 10, bytes: 64 << 20, cut_entries: 1024 }
    }
}

/// Limits on a store's queues. Beyond them, callers get `ServerBusy`.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum bytes of one region's proposals that are accepted but not yet applied. It bounds the memory of a
    /// region whose quorum is slow.
    pub region_bytes: usize,
    /// The maximum number of one region's proposals that are accepted but not yet applied.
    pub region_proposals: usize,
    /// The maximum number of proposals, reads and admin requests that may wait in the store's inbox.
    pub inbox_requests: usize,
    /// The maximum number of Raft messages waiting for the store loop. Further ones are dropped, and Raft sends them
    /// again.
    pub inbox_messages: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            region_bytes: 64 << 20,
            region_proposals: 16 << 10,
            inbox_requests: 64 << 10,
            inbox_messages: 64 << 10,
        }
    }
}

/// The maximum size of one proposal's batch, in bytes: a quarter of the largest gRPC message.
pub const MAX_PROPOSAL_BYTES: usize = 16 << 20;
/// The target size of a Raft log entry, in bytes. Queued proposals are batched into one entry until it reaches this
/// size.
pub const TARGET_ENTRY_BYTES: usize = 1 << 20;
/// The maximum number of proposals that are batched into one Raft log entry.
pub const MAX_PROPOSALS_PER_ENTRY: usize = 512;

/// Bugs that can be injected (planted) on purpose, to check that the simulator finds them. Each breaks one invariant of
/// this crate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Planted {
    /// No bug is injected. This is the value in production.
    #[default]
    Nothing,
    /// Injected bug: append responses and votes are sent before the Raft log is synced.
    AckBeforeSync,
    /// Injected bug: a leader serves reads after its lease has expired.
    ServeExpiredLease,
    /// Injected bug: a vote is not persisted, so after a restart the replica can vote for a second candidate in the
    /// same term.
    ForgetVote,
    /// Injected bug: a restarted voter votes at once, although a leader's lease may rest on a heartbeat that it
    /// acknowledged before the restart.
    VoteAfterRestart,
    /// Injected bug: the Raft log is truncated up to the applied index, although the state engine is not synced that
    /// far.
    TruncateUnsynced,
    /// Injected bug: the applied index is written before the data, instead of atomically with it.
    TornApply,
    /// Injected bug: the store loop applies a region's light entries while the apply thread has earlier ones.
    ApplyOutOfOrder,
    /// Injected bug: a region's entries are applied while a worker of the apply pool has earlier ones.
    OvertakeApplyPool,
    /// Injected bug: the write-behind buffer drops the deletion of a lock that an earlier flush has stored.
    ForgetFlushedLock,
    /// Injected bug: requests are served and proposals applied although their region epoch is outdated.
    StaleEpoch,
    /// Injected bug: the replica of a newly split region sends messages before the split is durable. After a crash the
    /// split is applied again and resets that replica's log, so it forgets any vote that it has cast.
    SplitUnsynced,
    /// Injected bug: a leader keeps serving reads under its lease during a leader transfer.
    TransferKeepsLease,
    /// Injected bug: a leader changes the membership although too few of the resulting voters are alive to form a
    /// quorum.
    RemoveBelowQuorum,
    /// Injected bug: a snapshot is installed without first writing the marker record that resumes the installation
    /// after a crash.
    UnmarkedSnapshot,
    /// Injected bug: a merge's source region keeps serving reads although the target may have taken over its keys.
    MergeSourceStillRead,
    /// Injected bug: the log of a merge's source region is deleted before the merge is durable in the state engine.
    MergePurgesUnsynced,
    /// Injected bug: hibernating regions do not wake when their leader's store falls silent or restarts.
    SleepThroughRestart,
    /// Injected bug: a consistency check hashes a replica too early, before the batch of entries that requests the hash
    /// is written.
    EarlyChecksum,
    /// Injected bug: a follower read is served before the replica has applied all entries up to the read's timestamp.
    ReadUnapplied,
    /// Injected bug: a follower read is served while a snapshot is replacing the replica's state.
    ReadRestoring,
    /// Injected bug: a merge's source region keeps advancing its resolved timestamp and serving follower reads,
    /// although the target may have taken it over.
    ResolveMerging,
    /// Injected bug: a store that cannot reach PD keeps its leaderships.
    LeadWithoutPd,
    /// Injected bug: a store whose disk is full or hangs does not transfer its leaderships away.
    LeadOnFullDisk,
    /// Injected bug: a store starts and votes although its Raft log has lost synced records.
    CutLogVotes,
    /// Injected bug: a store is replaced after a read error that has passed.
    ReadErrorIsDamage,
    /// Injected bug: a second process of a store is admitted although the first is alive.
    AdmitTwin,
    /// Injected bug: a repair deletes unreadable data without a snapshot that replaces it.
    RepairWithoutSnapshot,
    /// Injected bug: a split does not cut the runs that cross its borders.
    UncutRun,
}
