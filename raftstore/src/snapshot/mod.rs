//! Raft snapshots: how a new replica, or one that lags behind the truncated log, gets a region's state.
//!
//! ```text
//! leader   raft-rs wants one ─► Make: engine snapshot ─► parts (SST files), off the loop ─► SnapshotMade
//!          raft-rs asks again ─► MsgSnapshot ─► Send: message and parts, on a stream of their own ─► SnapshotSent
//! follower Receiving: blocks ─► checksums ─► synced folder ─► SnapshotArrived ─► raft-rs accepts it
//!          ─► Take: marker, log reset, old data deleted, parts ingested, apply state ─► SnapshotTaken
//! ```
//!
//! - raft-rs gets the message only when every file has arrived with the right checksum. A broken transfer leaves no
//!   files, even across a restart; the leader is told (`report_snapshot`) and retries with the next heartbeat.
//! - While a snapshot is being installed, its replica sends nothing and nothing else writes its log or state. Earlier
//!   log writes and apply tasks must finish first ([`crate::region`], [`crate::store`]).
//! - After a crash, the replica either keeps its old state or finishes the installation at startup (see `install`).
//! - A store limits its outgoing snapshots (`MAX_OUTGOING_SNAPSHOTS`), its incoming transfers, and each transfer's
//!   bandwidth.
//!
//! [`SnapshotDriver`] does this work both in production and in the simulator. `region::snapshot` decides when a
//! snapshot is needed, and [`crate::Transport`] does the networking.

mod content;
mod driver;
mod incoming;
pub(crate) mod install;
mod outgoing;
#[cfg(test)]
mod tests;

pub use content::SnapshotMeta;
pub use driver::SnapshotDriver;
pub(crate) use incoming::MAX_INCOMING_SNAPSHOTS;
pub use incoming::SnapshotReceiver;
pub use install::{InstallError, InstallTask, MergedSource, SnapshotInstaller};
pub use outgoing::{Outcome, OutgoingSnapshot};

/// The maximum number of outgoing snapshots that a store builds or keeps at once, since each costs disk space and
/// bandwidth. A region that needs another one retries at its leader's next heartbeat.
pub(crate) const MAX_OUTGOING_SNAPSHOTS: usize = 4;
