//! Foreign keys, deferrable unique constraints and exclusion constraints. They share one queue with the AFTER triggers.
//!
//! ```text
//!   written row ── queue_row ─► EventQueue ── end of the statement ─► checks, in batches
//!                                   ▲            ├─► Deferred, until COMMIT or SET CONSTRAINTS
//!                                   │            ├─► a trigger, which the caller fires
//!                                   └────────────┴── an action changes the referencing rows
//! ```
//!
//! The events between two triggers run as one batch, because no user code can observe their order.

mod deferred;
mod event;
pub mod exclusion;
pub mod foreign;
mod queue;
pub mod unique;

use std::sync::Arc;

use catalog::{CatalogSnapshot, planted::PlantedSlot};
pub use deferred::{DeferredEvents, DeferredSavepoint};
pub use event::{Event, EventKind, TriggerEvent};
use parking_lot::Mutex;
pub use queue::{EventQueue, RowChange, Step};

use crate::{reader::Reader, spill::SpillSpace, write::RowLocking};

/// The session state that constraint enforcement needs.
#[derive(Clone)]
pub struct ConstraintState {
    /// The catalog snapshot with the definitions of the tables and their constraints.
    pub catalog: Arc<CatalogSnapshot>,
    /// The isolation level and lock timeout with which the checks lock rows.
    pub locking: RowLocking,
    /// The transaction's constraint checks and triggers that are deferred until COMMIT.
    pub deferred: Arc<Mutex<DeferredEvents>>,
    /// True if `session_replication_role` is `replica`, which turns off foreign keys and ordinary triggers.
    pub replica: bool,
    /// The session's `TimeZone`, in which a foreign key compares a `timestamptz` with a `timestamp` or a `date`.
    pub time_zone: pg::Zone,
    /// The memory pool and temporary files that hold queued events.
    pub spill: SpillSpace,
    /// The bug that a test has injected into the SQL layer, if any, to check that the simulator finds it.
    pub plant: PlantedSlot,
}

/// Enforces foreign keys, deferrable unique constraints and exclusion constraints, for one statement or at COMMIT.
pub struct ConstraintEnforcer<'a> {
    /// The reader for the constraint checks. It sees all of the transaction's writes so far.
    pub reader: &'a Reader,
    /// The session's catalog, lock settings and deferred events.
    pub state: &'a ConstraintState,
}
