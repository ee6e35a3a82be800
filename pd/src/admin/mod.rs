//! The long operations of administrators. Pure logic; `service::operations` drives it.
//!
//! ```text
//!   start ─► stored goal ─► next step: is it reached? ─► no: plan operators, wait ─┐
//!                                ▲                  └─► yes: store the end, hold the region
//!                                └─────────────────────────────────────────────────┘
//! ```
//!
//! An *operator* is one attempt at one region, and dies with its PD. An *operation* is a stored goal, such as "region 7
//! has left store 1" or "store 4 is empty". Each step is derived from the goal and the cluster's reports ([`progress`]).
//! So a new PD goes on by itself, and no step is done twice: even a split in half knows the epoch from which it began.
//!
//! The caller chooses an operation's id. So a call whose answer was lost can be repeated, or asked for, at any node.
//!
//! Operations live in PD, not in a table, because an administrator needs them most while other regions are in trouble.
//! Until an upgrade from cluster version 8 is finalized, they and the [`holds`] are only in its memory.

pub mod holds;
pub(crate) mod progress;
pub(crate) mod region_change;

use std::collections::BTreeMap;

use proto::{
    RegionId,
    wire::{Operation, Refusal, RefusalCode},
};

/// The number of ended operations that PD remembers.
const HISTORY: usize = 1_000;
/// The maximum number of running operations. Each costs a look a few times a second.
const RUNNING_MAX: usize = 1_000;
/// The outcome of an operator or an operation that an administrator has stopped.
pub(crate) const CANCELLED_BY_HAND: &str = "a person cancelled it";

pub(crate) fn refusal(code: RefusalCode, reason: impl Into<String>) -> Refusal {
    Refusal { code: code.into(), reason: reason.into() }
}

/// The request is wrong in any state of the cluster.
pub(crate) fn invalid(reason: impl Into<String>) -> Refusal {
    refusal(RefusalCode::InvalidArgument, reason)
}

pub(crate) fn not_found(reason: impl Into<String>) -> Refusal {
    refusal(RefusalCode::NotFound, reason)
}

/// The same request may succeed in a moment.
pub(crate) fn busy(reason: impl Into<String>) -> Refusal {
    refusal(RefusalCode::Unavailable, reason)
}

/// Somebody must change the cluster first.
pub(crate) fn refused(reason: impl Into<String>) -> Refusal {
    refusal(RefusalCode::FailedPrecondition, reason)
}

/// The running operations, and those that have ended recently.
#[derive(Debug, Default)]
pub(crate) struct Operations {
    by_sequence: BTreeMap<u64, Operation>,
    sequences_by_id: BTreeMap<String, u64>,
    /// Whether some operations or holds are only in memory, because the cluster version has had no records for them.
    pub has_unstored: bool,
}

impl Operations {
    pub fn get(&self, id: &str) -> Option<&Operation> {
        self.by_sequence.get(self.sequences_by_id.get(id)?)
    }

    /// Returns all operations, the oldest first.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &Operation> {
        self.by_sequence.values()
    }

    pub fn running(&self) -> impl Iterator<Item = &Operation> {
        self.all().filter(|operation| operation.ended_unix_ms == 0)
    }

    /// Returns the sequence number of the next operation, unless too many run.
    pub fn next_sequence(&self) -> Result<u64, Refusal> {
        if self.running().count() >= RUNNING_MAX {
            return Err(refusal(RefusalCode::ResourceExhausted, format!("{RUNNING_MAX} operations run already")));
        }
        Ok(self.by_sequence.last_key_value().map_or(1, |(last, _)| last + 1))
    }

    /// Adds an operation, or replaces it.
    pub fn put(&mut self, operation: Operation) {
        self.sequences_by_id.insert(operation.id.clone(), operation.sequence);
        self.by_sequence.insert(operation.sequence, operation);
    }

    /// Returns the operation that is forgotten when another one ends. It is never the newest, whose number no other
    /// may get: a hold may still bear it.
    pub fn next_to_forget(&self) -> Option<u64> {
        let ended = || self.all().filter(|operation| operation.ended_unix_ms != 0);
        let oldest = ended().take(HISTORY - 1).min_by_key(|operation| operation.ended_unix_ms)?;
        (ended().count() >= HISTORY).then_some(oldest.sequence)
    }

    pub fn forget(&mut self, sequence: u64) {
        if let Some(operation) = self.by_sequence.remove(&sequence) {
            self.sequences_by_id.remove(&operation.id);
        }
    }

    /// Returns whether an operation is moving `region`, and will then hold it.
    pub fn will_hold(&self, region: RegionId) -> bool {
        let mut moves = self.running().filter(|operation| operation.hold_ms.is_some());
        moves.any(|operation| operation.region.as_ref().is_some_and(|moved| moved.id == region.0))
    }
}
