//! The record of a store's damaged files. Whoever finds damage reports it here, and the node acts on it.
//!
//! A table file with user data is repaired (`crate::repair`). After other damage the store is replaced by an empty
//! one, which gets its replicas from the others. The severity decides what it may do until then.
//! `docs/reference/fault-model.md` has the policy for each file.

use parking_lot::Mutex;

use crate::read_errors::ReadErrors;

/// How far a store with damaged files can still be trusted. Later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// A table file of the state engine has a bad checksum, and is being repaired. The store serves what it can read.
    BadTable,
    /// No read needs that file any more. The store must restart, which drops it.
    RepairedTable,
    /// Another file has a bad checksum, but the store still knows what it has promised. It votes and appends, and leads
    /// only where no other store can.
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
pub struct DamageSlot {
    worst: Mutex<Option<Damage>>,
    read_errors: ReadErrors,
}

impl DamageSlot {
    /// Returns the record of reads that the disk has failed. They are no damage.
    pub fn read_errors(&self) -> &ReadErrors {
        &self.read_errors
    }

    /// Records and logs damage, unless damage of this severity or a worse one is known.
    pub fn report(&self, severity: Severity, reason: &str) {
        let mut recorded = self.worst.lock();
        if recorded.as_ref().is_none_or(|recorded| recorded.severity < severity) {
            tracing::error!(?severity, reason, "A FILE OF THE STORE IS DAMAGED");
            *recorded = Some(Damage { severity, reason: reason.into(), blocks_apply: false });
        }
    }

    /// Records PD's permission to replace the store. Does nothing if the store needs none.
    pub fn allow_replacement(&self) {
        self.advance(Severity::BadChecksum, Severity::Replaceable);
    }

    /// Records that the repair of the table file is complete.
    pub(crate) fn mark_table_repaired(&self) {
        self.advance(Severity::BadTable, Severity::RepairedTable);
    }

    fn advance(&self, from: Severity, to: Severity) {
        if let Some(damage) = &mut *self.worst.lock()
            && damage.severity == from
        {
            damage.severity = to;
        }
    }

    /// Returns the severity of the worst known damage.
    pub fn severity(&self) -> Option<Severity> {
        self.worst.lock().as_ref().map(|damage| damage.severity)
    }

    /// Returns whether the worst known damage is a table file whose repair is not complete.
    pub fn is_under_repair(&self) -> bool {
        self.severity() == Some(Severity::BadTable)
    }

    /// Returns whether the store has damage that no repair mends.
    pub fn needs_replacement(&self) -> bool {
        self.severity() >= Some(Severity::BadChecksum)
    }

    /// Records that the known damage keeps the store from applying its log.
    pub(crate) fn mark_apply_blocked(&self) {
        if let Some(damage) = &mut *self.worst.lock() {
            damage.blocks_apply = true;
        }
    }

    /// Returns the worst known damage.
    pub fn get(&self) -> Option<Damage> {
        self.worst.lock().clone()
    }

    /// Returns whether any damage is known.
    pub fn is_set(&self) -> bool {
        self.worst.lock().is_some()
    }

    /// Returns the reason if the store must now stop and be replaced.
    pub fn reason_to_replace(&self) -> Option<String> {
        self.get().filter(|damage| damage.severity >= Severity::Replaceable).map(|damage| damage.reason)
    }
}
