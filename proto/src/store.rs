//! What follows from the records of stores, for PD and for the tools that show them.

use crate::wire::{Store, StoreEncryption, StoreState};

impl Store {
    /// Returns whether another data directory has taken this store's place, and its replicas are not all rebuilt yet.
    pub fn is_replaced(&self) -> bool {
        !self.replaced_at.is_empty() && self.address.is_empty() && self.state() != StoreState::Removed
    }

    /// Returns whether the store's files are encrypted; `None` if it has not told.
    pub fn is_encrypted(&self) -> Option<bool> {
        match self.encryption() {
            StoreEncryption::Unknown => None,
            StoreEncryption::On => Some(true),
            StoreEncryption::Off | StoreEncryption::Waived => Some(false),
        }
    }
}

/// How many of a cluster's stores are encrypted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EncryptionCounts {
    /// The stores with a key.
    pub on: u64,
    /// The stores without a key.
    pub off: u64,
    /// The stores that have not told.
    pub unknown: u64,
}

impl EncryptionCounts {
    /// Counts those of `stores` that are not removed.
    pub fn of<'a>(stores: impl IntoIterator<Item = &'a Store>) -> EncryptionCounts {
        let mut counts = EncryptionCounts::default();
        for store in stores.into_iter().filter(|store| store.state() != StoreState::Removed) {
            match store.is_encrypted() {
                Some(true) => counts.on += 1,
                Some(false) => counts.off += 1,
                None => counts.unknown += 1,
            }
        }
        counts
    }

    /// Returns whether some stores are known to be encrypted, and others known not to be.
    pub fn is_mixed(self) -> bool {
        self.on > 0 && self.off > 0
    }

    /// Returns the word for the whole cluster: `on`, `off`, `mixed` or `unknown`.
    pub fn name(self) -> &'static str {
        match self {
            _ if self.is_mixed() => "mixed",
            EncryptionCounts { unknown: 1.., .. } => "unknown",
            EncryptionCounts { on: 1.., .. } => "on",
            _ => "off",
        }
    }
}
