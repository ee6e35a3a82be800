//! The client side of backup and restore, as run by the command line. The nodes export and ingest sorted runs of keys
//! (`session::backup`). This module moves them between the nodes and the backup storage.
//!
//! ```text
//!   nodes ── Export ──► take ──► storage: DIR, s3://, gs://, az:// ──► restore ── RestoreRows ──► nodes of a new cluster
//! ```
//!
//! Only the machine that runs the command needs access to the storage. When a node dies, the command repeats the call
//! on another node. The manifest is written last, so an interrupted backup is never listed or restored.
//!
//! Backups in one location share files. A backup splits its key ranges where the previous one did, and stores only the
//! files that have changed.

mod create;
pub mod database;
pub mod format;
mod nodes;
mod restore;
mod storage;

pub use create::take;
pub use nodes::Nodes;
pub use restore::{restore, verify};
pub use storage::Storage;
