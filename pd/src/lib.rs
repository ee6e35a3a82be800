//! The placement driver (PD): cluster metadata, timestamps, ids, and the gateways' catalog leases.
//!
//! PD is not a separate process and has no consensus of its own. It is a *role* of the leader of region 1, which stores
//! PD's durable state:
//!
//! ```text
//!   stores ──heartbeats──▶ ┌───────────────────────── Service (while leading) ────────┐
//!   clients ──PdRequest──▶ │ Cluster          Tso            Ids       CatalogLeases  │
//!                          │ who holds what   timestamps     ids       DDL waits      │
//!                          │ (from reports)   (window)       (next)    (bounded)      │
//!                          └───────┬──────────────┬────────────┬────────────┬─────────┘
//!                                  └── MetaStore: read, and write fenced by the term ──▶ region 1
//! ```
//!
//! PD's logic consists of pure state machines: time comes in as [`ClockReading`], and state to persist goes out as a
//! value that [`Service`] writes before it responds. Only a few things are durable: the stores, the upper bound of
//! issued timestamps, the clock history, the next ids, the published catalog version, the GC safe point, the disabled
//! schedulers, the placement rules, the leases of [`stops`], and the operations and holds of administrators
//! ([`admin`]). A new PD rebuilds everything else from the reports of stores and gateways.
//!
//! # Placement
//!
//! Every second, PD examines the cluster and decides what should change:
//!
//! ```text
//!   Cluster + Operators + Rules ──▶ view ────▶ checkers (fix), schedulers (optimize) ──▶ Plans
//!     reported     under way         counted                                              │ admitted, ids durable
//!                                                                                         ▼
//!   leader's store ◀── steps, in the heartbeat's answer ──────────────────────────── Operators
//!        └──────────── the region as it is now, in the next heartbeat ────────────────────▲
//! ```
//!
//! A *checker* finds faults in one region, such as a missing replica. A *scheduler* optimizes the whole cluster, for
//! example by balancing leaders. Both propose plans, and an *operator* is a plan that PD is executing step by step.
//!
//! - [`planner`] runs the [`checker`]s and [`scheduler`]s.
//! - [`scheduling_view`] is their input. It counts running operators as done, so that nothing is moved twice.
//! - [`groups`] decides which tables lie together, and on which store.
//! - [`operator`] sends a plan's steps, and judges from the region's reports whether a step is done.
//! - [`placement_rules`] give each key's replica count, and the stores that may hold and lead it.
//!
//! Operators are not persisted. A new PD plans from scratch once the stores have reported.
//!
//! Two simultaneous PDs do no harm. PD confirms its leadership of region 1 *after* computing each response
//! ([`MetaStore::confirm`]), and its writes succeed only in its own Raft term. A deposed PD can therefore neither
//! respond nor write.
//!
//! PD opens no connections (stores and clients call it) and executes nothing on stores. It knows neither Raft nor how
//! region 1 is reached; `node` provides that as a [`MetaStore`].

pub mod admin;
pub mod base_settings;
pub mod catalog_lease;
pub mod checker;
pub mod cluster;
pub mod encryption;
pub mod gateways;
pub mod groups;
pub mod ids;
pub mod keys;
pub mod meta;
pub mod operator;
pub mod placement;
pub mod placement_rules;
pub mod planner;
pub mod replacement;
pub mod rules;
pub mod safe_point;
pub mod scheduler;
pub mod scheduling_view;
pub mod service;
pub mod service_safe_points;
pub mod stops;
pub mod succession;
pub mod tso;
pub mod unsafe_recovery;
pub mod upgrade;
pub mod violations;

pub use catalog_lease::CatalogLeases;
pub use cluster::Cluster;
pub use gateways::Gateways;
pub use groups::PlacementGroups;
pub use meta::{MetaError, MetaStore, MetaWrite, Records};
pub use operator::Operators;
pub use rules::{GcRules, Rules};
pub use safe_point::SafePoint;
pub use scheduling_view::SchedulingView;
pub use service::{CallOutcome, Counts, Service, Settings};
pub use tso::Tso;

/// A reading of the monotonic and wall clocks of PD's node. Callers pass it in, because PD's logic reads no clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockReading {
    /// The node's monotonic clock, in ms. Only differences between two readings are meaningful.
    pub monotonic_ms: u64,
    /// Milliseconds since the Unix epoch by the node's wall clock. It may be wrong.
    pub wall_ms: u64,
    /// The microseconds that the wall clock shows beyond `wall_ms`, below 1,000.
    pub wall_fraction_us: u64,
}

/// Bugs that a test can inject into PD on purpose, to check that they are detected. Each breaks one invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// Injected bug: timestamps are issued before their upper bound is persisted, so a new PD may issue lower ones.
    TsoWindowNotPersisted,
    /// Injected bug: while one voter is silent, another one is demoted and removed without checking that a quorum
    /// remains.
    RemovalBelowQuorum,
    /// Injected bug: timestamps follow the wall clock of PD's node, however wrong it is.
    TimestampsFollowWallClock,
    /// Injected bug: a store that was promised a stop still counts for the stop of another.
    StopLeaseForgotten,
}

#[cfg(test)]
mod golden;
