//! The record of a store's damaged files. Whoever finds damage reports it here, and the node acts on it.
//!
//! A store does not repair its files: it is replaced by an empty store, which gets its replicas from the others. The
//! severity decides what it may do until then. `docs/reference/fault-model.md` has the policy for each file.

use parking_lot::Mutex;

/// How far a store with damaged files can still be trusted. Later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Some data cannot be read, but the store still knows what it has promised. It votes and appends, and leads only
    /// where no other store can.
    BadChecksum,
    /// Like `BadChecksum`, and PD has confirmed that every region keeps a quorum without the store.
    Replaceable,
    /// The store may have lost entries that it has acknowledged, or votes that it has cast. It must not vote again
    /// (Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018).
    LostWrites,
}

/// What is wrong with a store's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// How far the store can still be trusted.
    pub severity: Severity,
    /// The file and its defect, for people.
    pub reason: String,
    /// Whether the store has failed to apply its log at a bad checksum.
    pub blocks_apply: bool,
}

/// Holds the worst damage that this process has found in its store. The store's engines share one slot.
#[derive(Debug, Default)]
pub struct DamageSlot(Mutex<Option<Damage>>);

impl DamageSlot {
    /// Records and logs damage, unless damage of this severity or a worse one is known.
    pub fn report(&self, severity: Severity, reason: &str) {
        let mut recorded = self.0.lock();
        if recorded.as_ref().is_none_or(|recorded| recorded.severity < severity) {
            tracing::error!(?severity, reason, "A FILE OF THE STORE IS DAMAGED");
            *recorded = Some(Damage { severity, reason: reason.into(), blocks_apply: false });
        }
    }

    /// Records PD's permission to replace the store. Does nothing if the store has no damage.
    pub fn allow_replacement(&self) {
        if let Some(damage) = &mut *self.0.lock() {
            damage.severity = damage.severity.max(Severity::Replaceable);
        }
    }

    /// Records that the known damage keeps the store from applying its log.
    pub(crate) fn mark_apply_blocked(&self) {
        if let Some(damage) = &mut *self.0.lock() {
            damage.blocks_apply = true;
        }
    }

    /// Returns the worst known damage.
    pub fn get(&self) -> Option<Damage> {
        self.0.lock().clone()
    }

    /// Returns whether any damage is known.
    pub fn is_set(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Returns the reason if the store must now stop and be replaced.
    pub fn reason_to_replace(&self) -> Option<String> {
        self.get().filter(|damage| damage.severity >= Severity::Replaceable).map(|damage| damage.reason)
    }
}
