//! Answers whether a store may stop, and keeps the promise that a yes makes.
//!
//! A store may stop if each of its regions keeps a quorum of *current* voters without it. [`StopCheck`] decides that
//! from the reports, and assumes the worst wherever they leave room:
//!
//! - A store that died a second ago still looks alive. So only a heartbeat that is younger than the question counts,
//!   and the caller repeats its question until those have arrived. That also covers a hibernating region, whose leader
//!   does not notice a dead follower.
//! - A region's report counts only with such a heartbeat of its leader's store, which would have carried any change.
//! - A joint configuration needs both of its quorums. So does a membership change that PD has sent, and not yet seen.
//! - A new PD says no until it knows all regions. It does not know the steps that its predecessor has sent. A leader
//!   executes a step within milliseconds, so the heartbeats after the question show it unless that leader was stalled.
//!
//! A region that is meant to have fewer than three replicas cannot outlast any stop, and no wait would change that. It
//! is named in the answer, and is no obstacle.
//!
//! # The stop lease
//!
//! ```text
//!            a yes with `reserve`                   it is back and current, or replaced or removed
//!   store ─────────────────────────► promised ───────────────────────────────────────────────────► store
//!                                     ▲    │        or nobody has renewed the lease for a minute
//!                                     └────┘ its stopping process renews the lease
//! ```
//!
//! A promised store counts for no other stop, and PD changes no membership so that a quorum would need it. The lease
//! only has to last until the process ends, because a silent store does not count either.
//!
//! The lease is stored, because PD's own node is one of those that stop. It holds no time. Each new PD counts the
//! minute anew on its monotonic clock, so no wrong clock shortens a lease, and a renewal costs no write.

mod answer;
mod check;
mod leases;

pub use self::{
    check::{StopCheck, lagging_stores},
    leases::{LEASE_MS, RENEW_EVERY_MS, StopLeases},
};

/// How long a question waits for the heartbeats that are younger than itself, in ms. That is two heartbeats.
pub const PATIENCE_MS: u64 = 2_500;
