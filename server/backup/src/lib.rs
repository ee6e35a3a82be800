//! Backup and restore, as run by the command line or by the node that has the cluster's schedule. The nodes export and
//! ingest sorted runs of keys ([`cluster`]). The other modules move them between the nodes and the backup storage.
//!
//! ```text
//!   nodes ── Export ──► take ──► storage: DIR, s3://, gs://, az:// ──► restore ── RestoreRows ──► nodes of a new cluster
//! ```
//!
//! Only the machine that runs the command needs access to the storage. When a node dies, the command repeats the call
//! on another node. The manifest is written last, so an interrupted backup is never listed or restored.
//!
//! Backups in one location share files. A backup splits its key ranges where the previous one did, and stores only the
//! files that have changed. No file is ever replaced (`location`), and a schedule reads its files back (`upkeep`).
//!
//! A schedule also stores the change log ([`Scheduler`]). A restore applies it to a backup's rows on their way to the
//! nodes ([`RestorePoint`]). A [`standby`] goes on applying it.

pub mod cluster;
mod create;
pub mod database;
mod encryption;
pub mod format;
mod local_node;
mod location;
mod log_writer;
mod net_changes;
mod nodes;
pub mod promotion;
mod proof;
pub mod restore;
mod restore_point;
mod retention;
mod scheduler;
mod sealed_key;
pub mod standby;
mod storage;
mod timeline;
mod upkeep;

pub use self::create::{Trigger, take};
pub use self::local_node::LocalNode;
pub use self::location::absolute_place;
pub use self::nodes::Nodes;
pub use self::restore::restore;
pub use self::restore_point::{RestorePlan, RestorePoint};
pub use self::scheduler::Scheduler;
pub use self::storage::Storage;
