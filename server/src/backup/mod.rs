//! Backup and restore as the command line drives them. The nodes read and load sorted runs (`session::backup`); this side moves the files.
//!
//! ```text
//!   nodes ── Export ──► take ──► storage: DIR, s3://, gs://, az:// ──► restore ── RestoreRows ──► nodes of a new cluster
//! ```
//!
//! Only the command's machine needs the storage and its credentials. When a node dies, the command repeats the call on another node.
//! The manifest is written last, so a backup that was interrupted does not exist.
//!
//! Backups in one place share their files. A backup cuts its ranges where the last backup did, and stores only the files that differ.

pub mod format;
mod nodes;
mod restore;
mod storage;
mod take;

pub use nodes::Nodes;
pub use restore::{restore, verify};
pub use storage::Storage;
pub use take::take;
