//! The leader's half of a speculative statement (`client/speculation`): takes its row locks, and validates its reads.
//!
//! ```text
//!   a row is busy, or a read is stale? refuse ─► take the locks ─► still the leader? ─► were the spans written since?
//! ```
//!
//! The caller names the log index that its replica had applied. So the leader reads no span again: it looks at the
//! writes in flight, and then at those that it has applied since that index. A write enters the second list before it
//! leaves the first. The first step only spares the caller the release of locks.

mod leader_read;
mod prefetch;
pub(super) mod recent_writes;
mod validate;
