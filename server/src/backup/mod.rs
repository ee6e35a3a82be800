//! Backup and restore as the command line drives them. The nodes read and load sorted runs (`session::backup`); this side moves the files.
//!
//! ```text
//!   nodes ── Export ──► take ──► storage: DIR, s3://, gs://, az:// ──► restore ── RestoreRows ──► nodes of a new cluster
//! ```
//!
//! Only the command's machine needs the storage and its credentials. When a node dies, the command repeats the call on another node.
//! The manifest is written last, so a backup that was interrupted does not exist.
//!
//! Backups in one location share files. A backup splits its ranges where the last one did, and stores only changed
//! files.

mod create;
pub mod format;
mod nodes;
mod restore;
mod storage;

pub use create::take;
pub use nodes::Nodes;
pub use restore::{restore, verify};
pub use storage::Storage;
