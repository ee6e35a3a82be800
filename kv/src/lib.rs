//! Transactions over a replicated byte map: MVCC, locks, the commit protocol, routing.
//!
//! ```text
//!   gateway                                        store that leads a region
//!   ───────                                        ─────────────────────────
//!   Client ─ begin ─► Txn                          Service
//!     │      snapshot at a timestamp of PD           │ latches      one writer of a key at a time
//!     │      writes buffered                         │ memory locks one-round commits above all reads
//!     │                                              ▼
//!   region_map ─ committer ─ resolver ══ Rpc ══►  txn, mvcc        (snapshot, request) → (batch, response)
//!     where       how          what others           │
//!                              left behind           ▼
//!                                                  RegionStore      snapshot, propose: `raftstore`
//! ```
//!
//! # The folders
//!
//! Each imports only from the rows below it. Its `mod.rs` says what is inside, and is the way in.
//!
//! | Folder | Subject |
//! |---|---|
//! | [`space`], [`local`] | The namespaces of the public KV service; a whole kv layer in one process, for tests |
//! | [`service`] | The store's half: answers the requests about the regions that it leads |
//! | [`client`] | The gateway's half: [`Client`] routes requests, and [`Txn`] reads, writes, locks and commits |
//! | [`caches`] | Rows, column blocks and vector graphs in a store's memory |
//! | [`feed`], [`sequence`] | The logic of the change feed, and of sequences |
//! | [`runtime`] | The traits of drivers, supervision, background jobs, and the accounts of tenants |
//! | [`storage`] | The formats of versions and locks, the commands that write them, and garbage collection |
//! | [`concurrency`] | Latches, row locks, deadlocks, and the order of reads and commits |
//!
//! Only the client, the service and what is above them send requests or write. Each of the two has three layers of
//! files: plain state, then the structs that hold it, then the operations.
//!
//! # The protocol
//!
//! The protocol is Percolator with later optimizations. A transaction reads a snapshot and commits its writes
//! atomically, unless another transaction has committed one of the same keys since that snapshot. This is snapshot
//! isolation: lost updates are refused, write skew is allowed.
//!
//! - **Row locks** make other writers wait instead of conflict. They are held in the leader's memory and granted in
//!   request order, together with the row's newest version, which the commit checks again ([`row_locks`]). With a fresh
//!   snapshot for every statement, this gives READ COMMITTED. Waits are reported to PD's node, which detects deadlocks
//!   ([`deadlock`]).
//! - **All keys in one region**: one round trip. The leader checks for conflicts, chooses the commit timestamp and
//!   replicates the versions (1PC). `memory_locks.rs` keeps that timestamp above every snapshot read on the store.
//! - **Several regions**: each region gets locks that carry the new values. With up to 256 keys, the transaction is
//!   committed once all locks are written (async commit, [`storage::txn`]): each leader returns a timestamp above all
//!   reads it has served, and the highest is the commit timestamp. With more keys, the commit point is the primary
//!   lock, which is turned into a version at a timestamp from PD. In both cases the other locks are committed in the
//!   background. A long value passes through the Raft log once: the commit copies it from its lock.
//! - **Transactions too large for the gateway's memory** spill writes to the stores as locks, in numbered parts, and
//!   read them from there. Writes carry generations, so that ROLLBACK TO can drop some. The client remembers ranges
//!   instead of keys, and resolves the locks by range. Readers do not wait for such locks: they push the commit
//!   timestamp above their snapshot ([`client`], `commit/spill`; [`mvcc::spilled`]).
//! - **Run locks**: the locks of a large transaction are packed, a thousand in one record, and each replica unpacks them
//!   into versions ([`storage::txn`], `runs.rs`). Sorted writes skip the buffer and the row locks too
//!   (`sorted_writes.rs`).
//! - **Prepared transactions** are spilled ones whose primary lock never expires, so that any client can finish them
//!   ([`client`], `prepared.rs`). Their row locks without writes are stored too ([`mvcc::durable_row_lock`]).
//! - **Serializable transactions** record their reads (`read_set.rs`). At COMMIT they take a timestamp from
//!   PD, the leaders validate that the reads are unchanged at that timestamp ([`storage::txn`], `validate.rs`), and the
//!   writes commit at exactly that timestamp. So each transaction appears to happen at one instant between its start
//!   and its end. If reads and writes are in one region, the 1PC also validates. Read-only transactions need no
//!   validation. If its reads have changed, a transaction may still take an earlier position in the serial order
//!   (`reorder.rs`).
//! - **A single read by key** needs no timestamp: the leader returns the newest version, and keeps the read ordered
//!   with transactions (`newest.rs`).
//! - **Index lookups**: on a node without replicas, a read of index entries also brings the rows that the same store
//!   leads ([`client`], `index_lookup.rs`).
//! - **Sequences** are handed out by their key's leader, from a reserve that it commits ahead ([`sequence`]).
//! - **Bulk loads** fill a range that is not in use yet, such as a new index, without transactions: sorted rows become
//!   versions at one timestamp, without locks or conflict checks ([`client`], `load.rs`).
//! - **Lock resolution**: a client that finds a lock checks its primary. It applies the outcome if there is one, and
//!   otherwise waits. After the TTL (by PD's time) it ends the transaction: it rolls it back, or commits it if it is an
//!   async commit with all locks written ([`storage::txn`]).
//! - **Historical reads** are served by any replica that has all commits up to the read's timestamp. Leaders publish
//!   such a timestamp every half second, one second behind PD's time ([`service`], `follower_read.rs`), and clients ask
//!   their own node's store first ([`client`], `follower_read.rs`).
//! - **The change feed** returns what was committed between two timestamps, and keeps later commits above them. Each
//!   store indexes its recent writes for it ([`feed`]).
//! - **Garbage collection**: every store refuses reads and prewrites below PD's safe point. Then the locks below it are
//!   resolved, and obsolete versions are deleted through the Raft log ([`gc`]). Each client reports its oldest
//!   transaction, which holds the safe point back.
//! - **Overload**: writes are delayed while compaction or a follower is behind (`flow_control.rs`), and a node's
//!   background jobs take turns in batches ([`JobScheduler`]). Each tenant waits only for its own share
//!   ([`resource_group`]).
//! - **Lost responses**: requests are idempotent, so the client sends them again. If the outcome of a commit can't be
//!   learnt before the deadline, it is reported as unknown, never as a failure ([`client::commit::committer`]).
//!
//! This crate knows nothing of SQL rows or tables, and opens no sockets.

pub mod caches;
pub mod client;
pub mod concurrency;
mod error;
pub mod feed;
#[cfg(test)]
mod golden;
pub mod local;
pub mod planted;
mod protocol;
pub mod runtime;
pub mod sequence;
pub mod service;
mod shortcut;
pub mod space;
pub mod storage;

pub use caches::{
    blocks::BlockLimits,
    graphs::{DistanceToQuery, EntrySink, KeyTest, VectorGraph, VectorSearch},
    row_cache::{RowCacheLimits, SHORT_SCAN_ROWS},
};
pub use client::{
    COMMIT_MEMORY, ChangeScan, ChildScan, Client, ClientConfig, CommitBound, CommitOptions, CommitTsFloor,
    DetachedRows, EntryLocks, FillKind, FillSource, IndexLayout, LockOrder, LockPlace, LockRelease, LockedRow,
    OnLocked, OwnChange, Page, PairedTxnId, PrefetchPlan, PreparedState, PreparedTxn, PreparingTxn, ReadBarrier,
    RegionRoute, ReinsertedKey, RoundTrips, RowLock, RowStatus, Savepoint, Scan, ScanOptions, SortedPart, SpanOptions,
    SpanPage, Speculation, SubstituteSnapshot, Txn, WriteQuota,
};
pub use concurrency::{deadlock, row_locks};
pub use error::Error;
pub use feed::{Change, FeedLimits, FeedOptions};
pub use proto::wire::RowLockMode;
pub use raftstore::Backoff;
pub use runtime::{
    CachedPage, CachedRead, Clock, EntryKeys, GatewayService, Job, JobKind, JobScheduler, Pd, PdError, Reply, RowTest,
    Rpc, RpcError, ScanChunk, ScanSink, Spawn, StoreScan, Supervise, critical_path, resource_group, supervisor, waits,
};
pub use service::{
    CacheLimits, CachedReadCounts, FollowerReads, LeaderMove, ReadLeaseLimits, RegionStore, Replication,
    SequenceFlushGuard, Service,
};
pub use shortcut::{Shortcut, ShortcutSet, Shortcuts};
pub use space::{Namespaces, SpaceError};
pub use storage::{PackedRows, SortedRun, SortedRunBuilder, SortedWrite, TableClaims, codec, gc, mvcc};

/// Monotonic time, with which the SQL layer measures its leases and timeouts.
pub use raftstore::{Instant, MonotonicClock};
