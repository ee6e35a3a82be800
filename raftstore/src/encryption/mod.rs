//! Encryption at rest: the keys of a store, and the format of its encrypted files.
//!
//! ```text
//!   master key ── seals ──► data keys (the file KEYS) ──HKDF, random salt──► a key for each file of RocksDB: AES-256-CTR
//!                                                     └─HKDF, random salt──► a key for each start of the log: AES-256-GCM
//! ```
//!
//! The operator holds the master key, so a new one rewrites only `KEYS`. The newest data key serves new files and log
//! entries. An older one can be retired once they have all been written again.
//!
//! A stream cipher must never encrypt two texts at the same offset. RocksDB only appends, so its files are encrypted by
//! offset. raft-engine writes offsets again, after a torn tail and in a recycled file, so its entries are sealed one by
//! one instead. Counter mode hides data, and does not prove it unchanged: RocksDB's checksums find only accidents.
//!
//! Both engines take a wrong key for damage. So the data directory checks the keys before an engine opens.

mod data_keys;
mod file;
#[cfg(test)]
pub(crate) mod golden;
mod key;
mod master_keys;

use std::collections::BTreeMap;

pub use data_keys::{DataKeys, KeyId, KeyLookupError, KeyRing, MAX_DATA_KEYS};
pub use file::{Encryption, FileHeader};
pub(crate) use file::{FileCipher, HEADER_BYTES};
pub use key::Key;
pub(crate) use key::random_bytes;
pub use master_keys::{Fingerprint, MasterKeys, UnsealError, UnsealedFile};

/// How many stored bytes need each data key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyUsage {
    bytes_by_key: BTreeMap<KeyId, u64>,
    /// Whether the key of a file is unknown, because it is being created or is damaged. No key may then be retired.
    pub has_file_without_header: bool,
}

impl KeyUsage {
    /// Returns the bytes under a key; 0 if nothing needs it.
    pub fn bytes(&self, key: KeyId) -> u64 {
        self.bytes_by_key.get(&key).copied().unwrap_or(0)
    }

    pub(crate) fn add(&mut self, key: KeyId, bytes: u64) {
        *self.bytes_by_key.entry(key).or_default() += bytes;
    }
}
