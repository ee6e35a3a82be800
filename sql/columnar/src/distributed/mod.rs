//! Runs a physical plan on several nodes, with the library `datafusion-distributed`.
//!
//! ```text
//!   gateway   plan ── coordinator: which node leads each key range? ──► stages, each with one task or one for each node
//!   worker    task ── codec ──► operators ── RegionScan at the gateway's timestamp ──► its own column blocks
//!             tasks exchange Arrow batches: gathered, broadcast, or partitioned by a key
//! ```
//!
//! - **Snapshot.** Workers read at the gateway's timestamp. The gateway itself reads the key ranges that its transaction
//!   has written, and records all ranges for a serializable transaction.
//! - **Placement is only a hint.** A task reads its key ranges through the ordinary `kv` client, so a split or a move
//!   costs time and never rows.
//! - **Privileges** and row security are a part of the plan. A worker checks nothing, and so accepts only nodes.
//! - **Failure.** A task's stream either ends with its last row or fails. Dropping the gateway's stream ends all tasks.
//! - **Releases.** Plans go only to nodes of the same release, and a worker refuses others.
//!
//! A plan with a function that needs the catalog stays on the gateway (`binder::wire`).

mod cluster;
mod codec;
mod coordinator;
mod worker;

pub use self::{
    cluster::{Cluster, ExchangeChannel},
    coordinator::{Coordinator, Options, partitions_per_task, scan_of, scans},
    worker::{Admission, Workers, YIELDS_HEADER, share_of_request},
};
