//! The traits through which `kv` reaches other nodes, PD, clocks and tasks. Each has a real and a simulated
//! implementation.

use std::{any::Any, ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use proto::{
    KeyRange, LogIndex, StoreId, Timestamp,
    clock_history::ClockHistory,
    wire::{
        CatalogLeaseResponse, FollowerProgress, GatewayRequest, GatewayResponse, KvRequest, KvResponse, OperatorStatus,
        PlacementRules, RegionStatus, SafePointGrant, ServiceSafePointsRequest, ServiceSafePointsResponse, StoreStatus,
    },
};
use raftstore::{MonotonicClock, Target};

use super::supervisor::Supervisor;
use crate::{
    concurrency::{deadlock::Deadlock, row_locks::WaitEdge},
    error::Error,
    storage::PackedRows,
};

/// The failure of a call that got no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// The request was never sent, so it is always safe to retry.
    #[error("store {0} is unreachable: {1}")]
    Unreachable(StoreId, String),
    /// The request was sent but the response was lost. It may have been executed.
    #[error("no answer from store {0}: {1}")]
    Lost(StoreId, String),
}

/// A store's response. The result of a pushed-down scan is kept separate, so that a local call need not encode it.
#[derive(Clone, Default)]
pub struct Reply {
    /// The store's response as it goes over the wire, except for `ScanResponse.chunk`.
    pub response: KvResponse,
    /// The columnar result of a pushed-down scan, already decoded. It is used instead of `ScanResponse.chunk`.
    pub chunk: Option<ScanChunk>,
}

/// A read that this node's own store may answer from its row cache, without a request and without waiting.
#[derive(Clone, Copy, Debug)]
pub struct CachedRead {
    /// The region of the first key.
    pub target: Target,
    /// The timestamp of the snapshot.
    pub ts: Timestamp,
    /// The index that the store must have applied to answer as a follower. With `None` it must lead the region.
    pub read_index: Option<LogIndex>,
}

/// The first rows of a span, and the part of the span that is still to be scanned, if any.
pub type CachedPage = (PackedRows, Option<KeyRange>);

/// Sends requests to the kv service of any store. Calls to this node's own store skip serialization.
#[async_trait]
pub trait Rpc: Send + Sync + 'static {
    /// Sends `request` to `store` and waits for its answer, at most the header's deadline.
    async fn call(&self, store: StoreId, request: KvRequest) -> Result<Reply, RpcError>;
    /// Returns this node's own store, if it has one. It is preferred where any store will do.
    fn local_store(&self) -> Option<StoreId>;
    /// Describes this node's replica for a read barrier; see `Service::follower_progress`.
    fn follower_progress(&self, _target: &Target) -> Option<FollowerProgress> {
        None
    }
    /// Wakes a hibernating region that this node leads; see `Service::wake`.
    fn wake(&self, _target: &Target) {}
    /// Reads keys from the row cache of this node's store; see `Service::get_cached`.
    fn get_cached(&self, _read: CachedRead, _keys: &[Bytes]) -> Option<Vec<Option<Bytes>>> {
        None
    }
    /// Reads the newest version of a key from this node's follower; see `Service::get_under_lease`.
    fn get_under_lease(&self, _target: &Target, _read_index: LogIndex, _key: &[u8]) -> Option<Option<Bytes>> {
        None
    }
    /// Scans a span in the row cache of this node's store; see `Service::scan_cached`.
    fn scan_cached(&self, _read: CachedRead, _span: &KeyRange, _limit: usize, _reverse: bool) -> Option<CachedPage> {
        None
    }
}

/// The failure of a request to PD.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PdError {
    /// No PD leader answered before the deadline.
    #[error("PD is not available: {0}")]
    Unavailable(String),
    /// PD rejected the request.
    #[error("PD refused: {0}")]
    Refused(String),
}

impl From<PdError> for Error {
    fn from(error: PdError) -> Self {
        Error::Unavailable(error.to_string())
    }
}

/// The client of the placement driver, for transactions and gateways. Finds PD's leader and retries by itself, within a
/// deadline.
#[async_trait]
pub trait Pd: Send + Sync + 'static {
    /// Returns a timestamp above every one issued before the call. Concurrent callers share one request.
    async fn timestamp(&self) -> Result<Timestamp, PdError>;
    /// Returns a unique timestamp that PD issued a few milliseconds ago, if one is cached.
    fn spare_timestamp(&self) -> Option<Timestamp> {
        None
    }
    /// Whether [`Pd::timestamp`] has to ask another node.
    fn is_remote(&self) -> bool {
        false
    }
    /// Returns a new timestamp, and the history as of then that turns timestamps into Unix time.
    async fn cluster_time(&self) -> Result<(Timestamp, ClockHistory), PdError> {
        Ok((self.timestamp().await?, ClockHistory::default()))
    }
    /// The latest clock history that this node has received, which may lag behind PD's. Sends no request.
    fn clock_history(&self) -> Arc<ClockHistory> {
        Arc::default()
    }
    /// This node's wall clock minus cluster time, in ms, or 0 unless it has been far off for some seconds. For
    /// reports only: to tell the time, use [`Pd::cluster_time_us`].
    fn clock_skew_ms(&self) -> i64 {
        0
    }
    /// Turns a reading of this node's wall clock, just taken, into cluster time. Both are in µs since 1970. The reading
    /// stays as it is unless it is far off, which shows at once after a jump. Sends no request and takes no lock.
    fn cluster_time_us(&self, wall_us: u64) -> u64 {
        wall_us
    }
    /// Allocates `count` consecutive unique ids, and returns the first.
    async fn alloc_ids(&self, count: u32) -> Result<u64, PdError>;
    /// Returns the region that holds `key`, with its leader as far as PD knows it.
    async fn region_of(&self, key: &[u8]) -> Result<RegionStatus, PdError>;
    /// Up to `limit` regions that touch `range`, in key order.
    async fn regions(&self, range: &KeyRange, limit: u32) -> Result<Vec<RegionStatus>, PdError>;
    /// Returns the status of all stores that PD knows.
    async fn stores(&self) -> Result<Vec<StoreStatus>, PdError>;
    /// The current cluster version, which says which formats may be written.
    async fn cluster_version(&self) -> Result<proto::wire::ClusterVersion, PdError>;
    /// The latest cluster version that this node has learned, which may lag behind PD's. Sends no request.
    fn known_cluster_version(&self) -> proto::wire::ClusterVersion;
    /// The cluster's settings without those of ALTER SYSTEM, as this node has last heard them. Sends no request.
    fn base_settings(&self) -> proto::settings::ClusterSettings {
        proto::settings::ClusterSettings::default()
    }
    /// Returns whether each region keeps a quorum if `store` stops. Reserves nothing, and may take a few seconds.
    async fn ask_may_stop(&self, _store: StoreId) -> Result<proto::wire::MayStopResponse, PdError> {
        Err(PdError::Refused("this node has no cluster".to_owned()))
    }
    /// Returns PD's running operators (changes to regions), and with `finished` also the recently finished ones.
    async fn operators(&self, finished: bool) -> Result<Vec<OperatorStatus>, PdError>;
    /// Asks PD to split regions at `keys`. Returns the ids of the split operations that PD has started; none if all
    /// keys are already region boundaries. Each must be a whole key or a prefix of one, never a key plus further bytes.
    async fn split_at(&self, keys: Vec<Bytes>) -> Result<Vec<u64>, PdError>;
    /// Stores the replica placement rules durably at PD, unless PD has newer ones.
    async fn set_placement_rules(&self, rules: PlacementRules) -> Result<(), PdError>;
    /// Tells PD how much this node's gateway uses its busiest tables. Retries only briefly, because reports recur.
    async fn report_loads(&self, _tables: Vec<proto::wire::TableLoad>) -> Result<(), PdError> {
        Ok(())
    }
    /// Returns the store that PD has chosen to lead a database, or its busiest part. `None` if the database has too
    /// little load to be placed, or if that store cannot lead at present.
    async fn database_leader(&self, _database: u32) -> Result<Option<StoreId>, PdError> {
        Ok(None)
    }
    /// Returns the operator (a change to a region) with this id, if PD still remembers it.
    async fn operator(&self, id: u64) -> Result<Option<OperatorStatus>, PdError>;
    /// Reports all row lock waits of this node's store, and returns the deadlocks whose victim waits there. Retries
    /// only briefly, because lasting waits are reported again.
    async fn report_waits(&self, waits: Vec<WaitEdge>) -> Result<Vec<Deadlock>, PdError>;
    /// Tells PD that the SQL node `gateway` uses the catalog version `acknowledged`, and renews its lease on the
    /// catalog. PD holds back the response for up to `wait`, until there is a newer version.
    async fn catalog_lease(
        &self,
        gateway: u64,
        acknowledged: u64,
        wait: Duration,
    ) -> Result<CatalogLeaseResponse, PdError>;
    /// Ends the catalog lease of `gateway` for good. None of its commits may be in flight, and it must begin no other.
    /// By default the lease just expires.
    async fn release_catalog_lease(&self, _gateway: u64) -> Result<(), PdError> {
        Ok(())
    }
    /// Returns the GC safe point for this node's store.
    async fn safe_point(&self) -> Result<SafePointGrant, PdError>;
    /// Tells how far garbage collection has come, and begins the purge that the request may ask for.
    async fn gc_status(&self, request: proto::wire::GcStatusRequest) -> Result<proto::wire::GcStatus, PdError>;
    /// Changes or lists the service safe points, which hold garbage collection back.
    async fn service_safe_points(
        &self,
        request: ServiceSafePointsRequest,
    ) -> Result<ServiceSafePointsResponse, PdError>;
    /// Returns whether a gateway (a SQL node) may still hold a lease on the catalog. Once this returns `false`, the
    /// gateway itself also considers its lease expired.
    async fn gateway_alive(&self, gateway: u64) -> Result<bool, PdError>;
    /// Returns the ids of the gateways (SQL nodes) that may still hold a catalog lease. A gateway that is not listed
    /// can no longer commit or return results under its past leases. The id 0 stands for unknown gateways that got a
    /// lease from an earlier PD leader.
    async fn live_gateways(&self) -> Result<Vec<u64>, PdError>;
    /// Publishes a catalog version, and returns once no live gateway uses an older one. `entry` describes the version's
    /// changes; PD may forward it to gateways unless it is empty.
    async fn publish_catalog(&self, version: u64, entry: Bytes) -> Result<(), PdError>;
}

/// A node's clocks and timers, which the simulator can control.
pub trait Clock: MonotonicClock {
    /// Completes `duration` from now.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;
    /// Returns the milliseconds since the Unix epoch by this node's wall clock. It may be wrong, so it neither orders
    /// nor expires anything; see [`Pd::cluster_time`].
    fn wall_ms(&self) -> u64;
    /// Returns the wall clock in microseconds, for SQL's `now()`. A clock without that precision gives whole
    /// milliseconds.
    fn wall_us(&self) -> u64 {
        self.wall_ms() * 1000
    }
    /// Identifies the machine's current boot. Readings of the monotonic clock compare across processes with the same
    /// id. `None` if it is unknown.
    fn machine_boot_id(&self) -> Option<String> {
        None
    }
}

/// Starts this node's background tasks. They are dropped when the node stops or crashes.
pub trait Spawn: Send + Sync + 'static {
    /// Runs `task` to its end. A task that serves the whole node starts through [`crate::Supervise`] instead.
    fn spawn(&self, task: BoxFuture<'static, ()>);
    /// Like `spawn`, for the work of a large statement or a job. Uses separate threads, so that leases and short
    /// requests do not wait behind it.
    fn spawn_bulk(&self, task: BoxFuture<'static, ()>) {
        self.spawn(task);
    }
    /// Runs blocking work, such as computation or file reads, on a thread where it delays no task.
    fn offload(&self, work: Box<dyn FnOnce() + Send>) {
        self.spawn(Box::pin(async move { work() }));
    }
    /// Returns what watches this node's standing tasks. Without it, their panics are not caught.
    fn supervisor(&self) -> Option<Arc<Supervisor>> {
        None
    }
}

/// The columnar result that a store computes from one batch of rows of a pushed-down scan. Opaque to `kv`.
pub type ScanChunk = Arc<dyn Any + Send + Sync>;

/// Tells whether a stored row passes a filter.
pub type RowTest = Box<dyn Fn(&proto::wire::KeyValue) -> bool + Send + Sync>;

/// Returns the keys that a statement deletes from a unique index, or adds to it, when it changes a stored row.
pub type EntryKeys = Box<dyn Fn(&proto::wire::KeyValue) -> Vec<Bytes> + Send + Sync>;

/// The part of a pushed-down scan that runs in the store. The SQL layer implements it, and `server` wires it up.
pub trait StoreScan: Send + Sync + 'static {
    /// Returns a builder that turns one batch of rows into a columnar result. `spec` describes the pushed-down scan, as
    /// in `ScanRequest.pushdown`. Fails with the reason if `spec` is invalid.
    fn start(&self, spec: &Bytes) -> Result<Box<dyn ScanSink>, String>;
    /// Checks whether a cached result of the pushed-down scan `held_spec` has everything that the scan `wanted_spec`
    /// needs. Returns `None` if it has. Otherwise returns the description of a wider scan, from which to rebuild the
    /// cache entry.
    fn widen(&self, held_spec: &Bytes, wanted_spec: &Bytes) -> Result<Option<Bytes>, String>;
    /// Extracts the columns that the pushed-down scan `wanted_spec` needs from `chunk`, a result of the scan
    /// `held_spec`.
    fn project(&self, chunk: &ScanChunk, held_spec: &Bytes, wanted_spec: &Bytes) -> Result<ScanChunk, String>;
    /// Builds a new columnar result from rows of `chunks`, which must be results of the same pushed-down scan. Each
    /// entry of `slices` selects a chunk by its index, and a range of its rows.
    fn splice(&self, chunks: &[ScanChunk], slices: &[(usize, Range<usize>)]) -> Result<ScanChunk, String>;
    /// Returns the rows of `chunk` in the form in which they are cached: compressed, and without references to other
    /// results.
    fn compress(&self, chunk: &ScanChunk) -> Result<ScanChunk, String>;
    /// Returns the minimum and maximum of each column of `chunk`, a scan result built for `spec`. Columns may be left
    /// out.
    fn statistics(&self, chunk: &ScanChunk, spec: &Bytes) -> Result<Vec<proto::wire::Interval>, String>;
    /// Returns the memory used by a columnar scan result, in bytes.
    fn bytes(&self, chunk: &ScanChunk) -> usize;
    /// Encodes a columnar scan result for the wire.
    fn encode(&self, chunk: &ScanChunk) -> Result<Bytes, String>;
    /// Decodes a chunk from the wire.
    fn decode(&self, bytes: Bytes) -> Result<ScanChunk, String>;
    /// Returns the test that the `conditions` of a `RowFilter` describe, or `None` if they are not understood.
    fn row_test(&self, _conditions: &Bytes) -> Option<RowTest> {
        None
    }
    /// Returns the function that an index change of an `EntryLockRule` describes, or `None` if it is not understood.
    fn entry_keys(&self, _index_change: &Bytes) -> Option<EntryKeys> {
        None
    }
}

/// Receives one batch of a pushed-down scan's visible rows, in key order, and builds a `ScanChunk` from them.
pub trait ScanSink: Send {
    /// Adds one row, or declines it with the reason. The scan's caller then gets the batch as keys and values.
    fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), String>;
    /// Returns the columnar result built from the rows passed to `push`.
    fn finish(self: Box<Self>) -> Result<ScanChunk, String>;
}

/// Handles requests to this node's SQL gateway. The SQL layer implements it, and `server` wires it up.
#[async_trait]
pub trait GatewayService: Send + Sync + 'static {
    /// Answers a request from any gateway, including this node's own.
    async fn call(&self, request: GatewayRequest) -> GatewayResponse;
}
