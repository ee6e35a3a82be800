//! The end of a transaction.
//!
//! ```text
//!   txn_end ── facts ──► plan        chooses the protocols, the timestamp and the protection of row locks (pure)
//!      │
//!      └── params ──► driver ◄──► committer    decides each next step (pure)
//!                       └──► requests, pauses, cleanup
//! ```
//!
//! `spill` sends the writes of a large transaction ahead of its commit, and `gate` lets another task interrupt a
//! commit. The book's page on the commit has a drawn example, and the crate `explorer` checks small cases exhaustively.

pub mod committer;
pub(super) mod driver;
pub mod gate;
pub(super) mod options;
mod params;
pub mod plan;
pub(super) mod spill;
mod txn_end;
