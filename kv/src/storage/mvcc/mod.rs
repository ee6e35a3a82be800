//! Multi-version concurrency control: the versions and locks of keys. It only reads an engine snapshot.
//!
//! A key's versions are stored next to each other, newest first. A read at a timestamp takes the first put or delete at
//! or below it. A lock announces a pending version: a read that might see that version has to wait for the
//! transaction's outcome.
//!
//! ```text
//!   key   lock            versions (commit_ts: what)
//!   a                     30: put a3   20: delete   10: put a1        read at 25: none;  at 30: a3
//!   b     start 27, put   20: put b2                                  read at 26: b2;    at 27 and later: locked
//!   c     start 27, lock  20: put c2                                  read at 28: c2 (the lock changes nothing)
//! ```
//!
//! Garbage collection is in [`crate::storage::gc`].

pub mod changes;
pub mod committed;
pub mod durable_row_lock;
mod error;
pub mod history;
pub mod lock;
#[cfg(test)]
mod property;
pub mod reader;
mod row_end;
pub mod scan;
pub mod spilled;
pub mod version;
pub(crate) mod version_cursor;

pub use error::MvccError;
pub use lock::{Lock, WriteKind};
pub use reader::{BypassedLocks, Reader};
pub use version::Version;
