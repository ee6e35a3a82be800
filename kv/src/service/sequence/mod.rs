//! Serves the sequences whose keys this store leads, and does the writes of their allocators ([`crate::sequence`]).
//!
//! ```text
//!   request ─► snapshot ─► same version, enough reserve? ─► reply, and a refill in the background if one is due
//!                            └─ no: write lock ─► snapshot ─► load ─► 1PC ─► reply
//! ```
//!
//! Writes run in tasks of their own. If a cancelled request dropped one, the allocator would not learn of its commit,
//! and would leave a gap.

pub(super) mod serve;
pub(super) mod table;
