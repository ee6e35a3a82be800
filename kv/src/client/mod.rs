//! The transaction client. It finds the regions and leaders of keys by itself.
//!
//! ```text
//!   Client ── begin ──► Txn ── get, scan ──► read.rs, scan.rs ─┐
//!                        │ put, insert, …  (buffer.rs)          ├─► route.rs ──► Rpc ──► a store
//!                        └─ commit ──► committer.rs (decides) ──┘      │
//!                                       commit.rs (does)               └─ region_map.rs (where), PD asked last
//!                  blocking locks: resolver.rs                historical reads from followers: follower_read.rs
//!                  tables of a branch: fill_sources
//! ```
//!
//! Every operation retries until its deadline. All requests of the kv service are idempotent, so a request whose
//! response was lost is sent again.

mod active_timestamps;
mod backoff;
mod buffer;
mod cleanup;
pub mod commit;
mod feed;
mod fill_sources;
mod gateways;
mod hibernated_regions;
mod load;
mod locks;
mod read;
pub mod region_map;
mod reinsert;
mod retry;
mod round_trips;
mod route;
mod sequence;
pub(crate) mod serializable;
mod service_safe_points;
mod size;
mod speculation;
mod statement;
mod txn;
mod undo_marks;
mod write_quota;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use proto::{KeyRange, StoreId, Timestamp, wire};
use raftstore::Instant;

use self::{
    locks::lock_heartbeat::LockHeartbeat, read::follower_read::ReadSource, serializable::conflicts::ConflictTracker,
    speculation::single_row::ContendedRows,
};
use crate::{
    Clock, Error, JobScheduler, Pd, Rpc, ShortcutSet, Shortcuts, Spawn,
    planted::{Planted, PlantedSlot},
};
use active_timestamps::ActiveTimestamps;
use backoff::Jitter;
use region_map::RegionMap;

pub use self::locks::row_locks::{LockRelease, LockedRow, OnLocked, RowLock, RowStatus};
pub use self::read::barrier::ReadBarrier;
pub use self::read::index_lookup::IndexLayout;
pub use self::read::scan::{Page, Scan, ScanOptions};
pub use self::read::spans::{SpanOptions, SpanPage};
pub use self::read::substitute::SubstituteSnapshot;
pub(crate) use buffer::set_index_conflict_check_ts;
pub use commit::spill::prepared::{PreparedState, PreparedTxn, PreparingTxn};
pub use commit::spill::sorted::{LockOrder, SortedPart};
pub use feed::ChangeScan;
pub use fill_sources::{FillKind, FillSource};
pub use region_map::Route;
pub use reinsert::ReinsertedKey;
pub use round_trips::RoundTrips;
pub(crate) use serializable::read_set::prefix_range;
pub use speculation::{ChildScan, EntryLocks, PrefetchPlan, Speculation};
pub(crate) use speculation::{span_of_key, spans_read};
pub use statement::OwnChange;
pub use txn::{CommitBound, CommitOptions, CommitTsFloor, DetachedRows, LockPlace, PairedTxnId, Savepoint, Txn};
pub use write_quota::WriteQuota;

/// How long after the start of a commit the client may still ask whether it has succeeded. Later, the outcome is
/// reported as unknown. Garbage collection must retain the primary key's commit record at least this long.
///
/// An undecided commit starts anew whenever flow control refuses it within its catalog lease.
///
/// It exceeds the sum of the default `operation_timeout` and `outcome_grace`.
pub const COMMIT_MEMORY: Duration = Duration::from_secs(22);

/// The settings of a transaction client. The defaults suit a node that serves SQL.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// Seeds the jitter of pauses between attempts, and the ids that must differ from those of other clusters.
    pub seed: u64,
    /// How long a read, a page of a scan or a commit is retried. Longer than an election plus a lock's TTL, so that the
    /// loss of one node causes no error.
    pub operation_timeout: Duration,
    /// The extra time that a timed-out commit gets to find out whether it has succeeded. Then the outcome is unknown.
    pub outcome_grace: Duration,
    /// How long a transaction's locks live without a heartbeat; up to five times longer for a large transaction.
    /// Together with the election timeout, this bounds how long a dead coordinator blocks other transactions.
    pub lock_ttl: Duration,
    /// Memory for the writes of one transaction, in bytes. Above it, `Txn::make_room` spills the writes to the stores
    /// as locks.
    pub spill_bytes: usize,
    /// The number of buffered keys at which `Txn::make_room` starts to send the writes to the stores in the background,
    /// while the transaction continues.
    pub flush_keys: usize,
    /// Maximum number of row locks that one transaction keeps in memory. Beyond it, they are written to the stores.
    pub spill_rows: usize,
    /// A two-phase prewrite of this many keys writes run locks, and larger statements send sorted writes.
    pub run_keys: usize,
    /// The size in bytes from which the replicas ingest a bulk load as an SST file. Smaller files would only make work
    /// for compactions.
    pub ingest_bytes: usize,
    /// The number of keys that a table with a [`FillSource`] copies at the first touch of a span. The spans of one
    /// request share them. The default is about 256 KiB of short rows.
    pub keys_per_fill: usize,
    /// The shortcuts that are off at first. [`Client::shortcuts`] can switch them at any time.
    pub disabled_shortcuts: ShortcutSet,
    /// The bug to inject, if any, to check that the tests detect it.
    pub plant: PlantedSlot,
}

impl ClientConfig {
    /// Returns the lock TTL for a transaction with `keys` keys. It is longer for a large transaction, whose heartbeats
    /// queue behind its own writes, and which has more work to lose.
    fn lock_ttl_for_key_count(&self, keys: usize) -> Duration {
        const KEYS_PER_LOCK_TTL_EXTENSION: usize = 500;
        self.lock_ttl * (keys / KEYS_PER_LOCK_TTL_EXTENSION).clamp(1, 5) as u32
    }
}

impl Default for ClientConfig {
    fn default() -> Self {
        ClientConfig {
            seed: 0x5EED,
            operation_timeout: Duration::from_secs(15),
            outcome_grace: Duration::from_secs(5),
            lock_ttl: Duration::from_millis(2000),
            spill_bytes: 32 << 20,
            // Less than half of `spill_rows`, because two batches of writes hold their row locks at once: one being
            // sent and one being filled.
            flush_keys: 48_000,
            spill_rows: 100_000,
            run_keys: 512,
            ingest_bytes: 256 << 10,
            keys_per_fill: 2048,
            disabled_shortcuts: ShortcutSet::default(),
            plant: PlantedSlot::default(),
        }
    }
}

/// For each store, how many latest-version reads it had served when it last responded. Such reads have no timestamp, so
/// the store uses this count to order a commit after them (`newest.rs`).
type UntimestampedReadCounts = BTreeMap<StoreId, wire::NewestReads>;

/// What the stores have last reported in their responses, for use in later prewrites and reads.
#[derive(Default)]
struct StoreReports {
    untimestamped_read_counts: Mutex<Arc<UntimestampedReadCounts>>,
    clock_readings: Mutex<locks::lock_leases::StoreClockReadings>,
    speculation_history: Mutex<speculation::SpeculationHistory>,
    read_leases: read::leases::ReadLeases,
    /// When flow control last refused a write.
    throttled_at: Mutex<Option<Instant>>,
}

/// Runs transactions. Cheap to clone; clones share the region map.
#[derive(Clone)]
pub struct Client {
    inner: Arc<SharedClientState>,
    /// If set, counts the requests sent through this clone of the client, for EXPLAIN ANALYZE.
    round_trips: Option<RoundTrips>,
}

struct SharedClientState {
    rpc: Arc<dyn Rpc>,
    pd: Arc<dyn Pd>,
    clock: Arc<dyn Clock>,
    spawner: Arc<dyn Spawn>,
    region_map: RwLock<RegionMap>,
    jitter: Jitter,
    lock_heartbeat: LockHeartbeat,
    active_timestamps: Arc<ActiveTimestamps>,
    serializable_conflicts: Arc<ConflictTracker>,
    last_replies: LastReplies,
    store_reports: StoreReports,
    contended_rows: ContendedRows,
    fill_sources: fill_sources::FillSources,
    maintenance_job_scheduler: Arc<JobScheduler>,
    shortcuts: Arc<Shortcuts>,
    config: ClientConfig,
}

/// What the client remembers of the newest replies to its requests.
#[derive(Default)]
struct LastReplies {
    /// The newest timestamp from PD, and when it was requested.
    pd_timestamp: Mutex<(Timestamp, Instant)>,
    /// The ids of the cluster's stores, and the time at which they were requested from PD.
    store_ids: Mutex<Option<(Vec<StoreId>, Instant)>>,
    /// The newest commit timestamp of a sequence's reserve from which values were drawn.
    sequence_ts: Mutex<Timestamp>,
}

/// The part of a requested key range that lies in one region, with that region and its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionRoute {
    /// A non-empty part of the requested range. The parts of one result are contiguous, even during merges and splits.
    pub part: KeyRange,
    /// The region's metadata: its whole key range, epoch and peers.
    pub region: Arc<proto::Region>,
    /// The leader's store, when known.
    pub leader: Option<StoreId>,
}

impl Client {
    /// Creates a client with the default settings.
    pub fn new(rpc: Arc<dyn Rpc>, pd: Arc<dyn Pd>, clock: Arc<dyn Clock>, spawner: Arc<dyn Spawn>) -> Self {
        Self::with_config(rpc, pd, clock, spawner, ClientConfig::default())
    }

    /// Creates a client with the given settings. `rpc` fills in the cluster id of the request header.
    pub fn with_config(
        rpc: Arc<dyn Rpc>,
        pd: Arc<dyn Pd>,
        clock: Arc<dyn Clock>,
        spawner: Arc<dyn Spawn>,
        config: ClientConfig,
    ) -> Self {
        let shortcuts = Arc::<Shortcuts>::default();
        shortcuts.set_disabled(config.disabled_shortcuts);

        let inner = SharedClientState {
            maintenance_job_scheduler: JobScheduler::new(Arc::clone(&clock)),
            rpc,
            pd,
            clock,
            spawner,
            region_map: RwLock::default(),
            jitter: Jitter::new(config.seed),
            lock_heartbeat: LockHeartbeat::default(),
            active_timestamps: Arc::default(),
            serializable_conflicts: Arc::default(),
            last_replies: LastReplies::default(),
            store_reports: StoreReports::default(),
            contended_rows: ContendedRows::default(),
            fill_sources: fill_sources::FillSources::default(),
            shortcuts,
            config,
        };
        Client { inner: Arc::new(inner), round_trips: None }
    }

    /// Returns [`ClientConfig::seed`], which each process of a server draws at random.
    pub fn seed(&self) -> u64 {
        self.inner.config.seed
    }

    /// Returns the switches and counters of this node's shortcuts.
    #[inline]
    pub fn shortcuts(&self) -> &Arc<Shortcuts> {
        &self.inner.shortcuts
    }

    pub(crate) fn conflict_tracker(&self) -> &Arc<ConflictTracker> {
        &self.inner.serializable_conflicts
    }

    fn speculation_history(&self) -> parking_lot::MutexGuard<'_, speculation::SpeculationHistory> {
        self.inner.store_reports.speculation_history.lock()
    }

    pub(crate) fn has_planted_bug(&self, bug: Planted) -> bool {
        self.inner.config.plant.has(bug)
    }

    /// Begins a transaction with a current snapshot.
    pub async fn begin(&self) -> Result<Txn, Error> {
        // The counts come first: all reads that they include are then older than the start timestamp.
        let known_read_counts = self.untimestamped_read_counts_by_store();
        Ok(Txn::new(self.clone(), self.timestamp().await?, known_read_counts))
    }

    /// Begins a transaction without waiting for PD, by using a prefetched start timestamp ([`Pd::spare_timestamp`]).
    /// Returns `None` if none is cached. That timestamp is too old to read at, so the first read fetches a snapshot
    /// from PD, as with [`Txn::at_fresh_snapshot`].
    pub fn begin_with_spare_timestamp(&self) -> Option<Txn> {
        let start_ts = self.inner.pd.spare_timestamp()?;
        Some(Txn::new(self.clone(), start_ts, self.untimestamped_read_counts_by_store()).at_fresh_snapshot())
    }

    /// Like [`Client::begin`], but does not wait for a remote PD if a prefetched timestamp can identify the transaction.
    /// The snapshot is then fetched in the background, while the caller sends its lock requests. Only for READ
    /// COMMITTED, because [`Txn::first_snapshot`] is older than that snapshot.
    pub async fn begin_without_waiting(&self) -> Result<Txn, Error> {
        let pd = &self.inner.pd;
        let spare_ts = if pd.is_remote() { pd.spare_timestamp() } else { None };
        let Some(start_ts) = spare_ts else { return self.begin().await };

        let mut txn = Txn::new(self.clone(), start_ts, self.untimestamped_read_counts_by_store());
        txn.snapshot = read::snapshot::LazyReadTs::prefetch(self);
        txn.inner.state.lock().start_snapshot = Some(txn.snapshot.clone());
        Ok(txn)
    }

    /// Begins a serializable transaction with a current snapshot. If it commits, it appears to happen at one instant
    /// between its start and its end. If that is impossible, a read or the commit fails with [`Error::ReadConflict`].
    ///
    /// The client must be registered with a store: see [`crate::Service::serve_client`].
    pub async fn begin_serializable(&self) -> Result<Txn, Error> {
        loop {
            let txn = self.begin().await?;
            // The registration fails if the conflict tracker has already evicted concurrent writes. A newer start
            // timestamp avoids that.
            if let Some(reads) = serializable::tracked_reads::TrackedReads::register_txn(self.clone(), txn.start_ts()) {
                txn.inner.state.lock().tracked_reads = Some(reads);
                return Ok(txn);
            }
        }
    }

    /// Begins a transaction that imports the snapshot `ts` of another transaction. The snapshot is older than the start
    /// timestamp, so the caller must lock each row that it writes, to detect changes in between.
    pub async fn begin_with_snapshot(&self, ts: Timestamp) -> Result<Txn, Error> {
        Ok(self.begin().await?.with_imported_snapshot(ts))
    }

    /// A read-only transaction at a timestamp that PD has issued before.
    pub fn begin_at(&self, ts: Timestamp) -> Txn {
        Txn::read_only_at(self.clone(), ts, ReadSource::Leader)
    }

    /// Returns the newest committed value of a key without asking PD for a timestamp, for an autocommit read of one
    /// key. The read is ordered after all transactions that had ended before it. Several calls do not form a snapshot.
    pub async fn get_latest(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.read_latest(key, None).await
    }

    /// Returns the regions that overlap `range`, in key order, each with its part of `range`. The parts never overlap.
    /// The regions themselves may, if the cache is outdated after a merge.
    pub async fn regions(&self, range: &KeyRange) -> Result<Vec<RegionRoute>, Error> {
        let deadline = self.new_operation_deadline();
        let mut routes = Vec::new();
        let mut key = range.start.clone();
        loop {
            let route = self.locate(&key, deadline).await?;
            let end = route.region.range.end.clone();
            let leader = route.known_leader.then_some(route.store);
            let rest = KeyRange::new(key, range.end.clone());
            if let Some(part) = rest.intersect(&route.region.range) {
                routes.push(RegionRoute { part, leader, region: route.region });
            }

            if end.is_empty() || (!range.end.is_empty() && end >= range.end) {
                return Ok(routes);
            }
            key = end;
        }
    }

    /// Returns whether the cached route of `key` leads to another node's store.
    pub fn is_remote(&self, key: &[u8]) -> bool {
        self.inner.region_map.read().locate(key).is_some_and(|route| Some(route.store) != self.inner.rpc.local_store())
    }

    /// Returns whether one of the first few cached routes of `range` leads to another node's store.
    pub fn is_partly_remote(&self, range: &KeyRange) -> bool {
        self.any_first_route(range, |route| Some(route.store) != self.inner.rpc.local_store())
    }

    /// Returns whether the region of `key` is cached, and has no replica on this node.
    pub fn lacks_replica(&self, key: &[u8]) -> bool {
        self.inner.region_map.read().locate(key).is_some_and(|route| self.lacks_replica_of(&route))
    }

    /// Returns whether one of the first few cached regions of `range` has no replica on this node.
    pub fn lacks_replicas_in(&self, range: &KeyRange) -> bool {
        self.any_first_route(range, |route| self.lacks_replica_of(route))
    }

    /// Returns whether this node has no replica of the region. A client without a store has none.
    fn lacks_replica_of(&self, route: &Route) -> bool {
        self.inner.rpc.local_store().is_none_or(|store| route.region.peer_on(store).is_none())
    }

    /// Returns whether `predicate` accepts one of the first few cached routes of `range`.
    fn any_first_route(&self, range: &KeyRange, predicate: impl Fn(&Route) -> bool) -> bool {
        const MAX_ROUTES_TO_CHECK: usize = 16;
        let regions = self.inner.region_map.read();
        regions.routes_in(range).take(MAX_ROUTES_TO_CHECK).any(|route| predicate(&route))
    }

    /// The oldest timestamp that a transaction of this client reads or writes at.
    pub fn oldest_snapshot(&self) -> Option<Timestamp> {
        self.inner.active_timestamps.oldest().filter(|_| !self.has_planted_bug(Planted::GcUnderReader))
    }

    /// The scheduler of this node's background work.
    pub fn jobs(&self) -> &Arc<JobScheduler> {
        &self.inner.maintenance_job_scheduler
    }

    /// Returns how many latest-version reads each store has reported. The prewrites carry these counts, so that a store
    /// can order the commit after newer reads (`newest.rs`). Call this before fetching the commit's timestamp from PD.
    pub(crate) fn untimestamped_read_counts_by_store(&self) -> Arc<UntimestampedReadCounts> {
        self.inner.store_reports.untimestamped_read_counts.lock().clone()
    }

    /// Returns a timestamp above every one that PD issued before the call.
    pub async fn timestamp(&self) -> Result<Timestamp, Error> {
        let requested_at = self.inner.clock.now();
        let ts = self.inner.pd.timestamp().await?;

        let mut recent = self.inner.last_replies.pd_timestamp.lock();
        // After a restart, the first timestamp tells the conflict tracker how recent its forgotten reads can be.
        if recent.0 == Timestamp::ZERO {
            self.inner.serializable_conflicts.record_first_ts_since_start(ts);
        }
        if ts > recent.0 {
            *recent = (ts, requested_at);
        }
        Ok(ts)
    }

    /// The placement driver this client asks.
    pub fn pd(&self) -> &Arc<dyn Pd> {
        &self.inner.pd
    }
}

#[cfg(test)]
mod tests {
    use proto::{Epoch, Peer, PeerId, PeerRole, Region, RegionId, Term};

    use super::*;
    use crate::local::LocalKv;

    #[tokio::test]
    async fn the_parts_of_a_range_adjoin_though_the_map_is_older_than_a_merge() {
        let client = LocalKv::start(&[Bytes::from("d"), Bytes::from("m")], None).client;
        // Put an outdated region into the cache: one that has since been merged into region 2.
        let before = Region {
            id: RegionId(9),
            range: KeyRange::new("", "b"),
            epoch: Epoch { conf_ver: 1, version: 0 },
            peers: vec![Peer { id: PeerId(9), store: StoreId(1), role: PeerRole::Voter }],
        };
        client.inner.region_map.write().learn(before, None, Term(1));

        let parts = client.regions(&KeyRange::new("a", "n")).await.unwrap();
        let parts: Vec<_> = parts.into_iter().map(|route| (route.region.id.0, route.part)).collect();
        let expected = [(9, "a", "b"), (2, "b", "d"), (3, "d", "m"), (4, "m", "n")];
        assert_eq!(parts, expected.map(|(id, start, end)| (id, KeyRange::new(start, end))));
    }
}
