//! A store's data keys.
//!
//! ```text
//!   content of KEYS := ring id, 16 bytes ‖ for each key: id, 4 bytes ‖ creation time in Unix ms, 8 ‖ key, 32
//! ```

use std::{collections::BTreeMap, fmt, io, sync::Arc};

use arc_swap::ArcSwap;
use zeroize::Zeroizing;

use super::key::{Key, random_bytes};

/// The most data keys that a store holds at once, so that `KEYS` stays small.
pub const MAX_DATA_KEYS: usize = 1024;

const RECORD_BYTES: usize = 4 + 8 + Key::BYTES;

/// Tells the keys of one data directory from those of another.
pub(super) type RingId = [u8; 16];

/// The number of a data key. The first is 1, and a newer key has a higher one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyId(pub u32);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Why a file or a log entry cannot be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyLookupError {
    /// It is damaged, belongs to another store, or is so outdated that its key was retired.
    #[error("its encryption header is damaged, or names a key that the store has not")]
    Damaged,
    /// It may be sound, but the keys are outdated.
    #[error("it needs data key {0}, which is newer than the file KEYS: put the newest copy of that file back")]
    NewerKey(KeyId),
}

#[derive(Clone, Debug)]
struct DataKey {
    created_unix_ms: u64,
    key: Key,
}

/// One version of a store's data keys. It has at least one key, and the newest is the current one.
#[derive(Clone, Debug)]
pub struct DataKeys {
    pub(super) ring_id: RingId,
    keys: BTreeMap<KeyId, DataKey>,
}

impl DataKeys {
    /// Returns the one key of a new store. Fails if the system gives no random bytes.
    pub fn generate(now_unix_ms: u64) -> io::Result<DataKeys> {
        let first = DataKey { created_unix_ms: now_unix_ms, key: Key::random()? };
        Ok(DataKeys { ring_id: random_bytes()?, keys: [(KeyId(1), first)].into() })
    }

    /// Makes `key` the current key, and returns its id. Returns `None` if there are [`MAX_DATA_KEYS`] already.
    pub fn add(&mut self, key: Key, now_unix_ms: u64) -> Option<KeyId> {
        if self.keys.len() >= MAX_DATA_KEYS {
            return None;
        }
        let id = KeyId(self.current_id().0.checked_add(1)?);
        self.keys.insert(id, DataKey { created_unix_ms: now_unix_ms, key });
        Some(id)
    }

    /// Removes the keys for which `is_unused` holds, but never the current one.
    pub fn retire(&mut self, is_unused: impl Fn(KeyId) -> bool) {
        let current = self.current_id();
        self.keys.retain(|id, _| *id == current || !is_unused(*id));
    }

    /// Returns the id of the key for new files and log entries.
    pub fn current_id(&self) -> KeyId {
        self.current().0
    }

    /// Returns each key's id and its creation time in Unix ms, oldest first.
    pub fn list(&self) -> impl Iterator<Item = (KeyId, u64)> {
        self.keys.iter().map(|(id, key)| (*id, key.created_unix_ms))
    }

    pub(crate) fn current(&self) -> (KeyId, &Key) {
        let (id, newest) = self.keys.last_key_value().expect("there is at least one key");
        (*id, &newest.key)
    }

    pub(crate) fn get(&self, id: KeyId) -> Result<&Key, KeyLookupError> {
        match self.keys.get(&id) {
            Some(data_key) => Ok(&data_key.key),
            None if id > self.current_id() => Err(KeyLookupError::NewerKey(id)),
            None => Err(KeyLookupError::Damaged),
        }
    }

    /// Returns the keys as they are sealed in the file `KEYS`.
    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        // A vector that grows would leave copies of the keys behind.
        let mut bytes = Zeroizing::new(Vec::with_capacity(self.ring_id.len() + self.keys.len() * RECORD_BYTES));
        bytes.extend(self.ring_id);
        for (id, data_key) in &self.keys {
            bytes.extend(id.0.to_be_bytes());
            bytes.extend(data_key.created_unix_ms.to_be_bytes());
            bytes.extend(data_key.key.as_bytes());
        }
        bytes
    }

    /// Parses what [`DataKeys::encode`] has returned; `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<DataKeys> {
        let (ring_id, records) = bytes.split_first_chunk()?;
        let mut keys = BTreeMap::new();
        for record in records.chunks(RECORD_BYTES) {
            let (id, rest) = record.split_first_chunk()?;
            let (created, key) = rest.split_first_chunk()?;
            let key = DataKey { created_unix_ms: u64::from_be_bytes(*created), key: Key::new(key.try_into().ok()?) };
            keys.insert(KeyId(u32::from_be_bytes(*id)), key);
        }

        if keys.is_empty() {
            return None;
        }
        Some(DataKeys { ring_id: *ring_id, keys })
    }
}

/// The data keys that a running store uses. Clones share them.
#[derive(Clone, Debug)]
pub struct KeyRing(Arc<ArcSwap<DataKeys>>);

impl KeyRing {
    /// Begins to use `keys`, which must be durable.
    pub fn new(keys: DataKeys) -> KeyRing {
        KeyRing(Arc::new(ArcSwap::from_pointee(keys)))
    }

    /// Returns the keys of this moment.
    pub fn keys(&self) -> Arc<DataKeys> {
        self.0.load_full()
    }

    /// Changes to `keys`. They must be durable, because files are encrypted with them at once.
    pub fn replace(&self, keys: DataKeys) {
        self.0.store(Arc::new(keys));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retired_key_is_damage_and_a_newer_one_is_not() {
        let mut keys = DataKeys::generate(10).unwrap();
        for now in [20, 30] {
            keys.add(Key::random().unwrap(), now).unwrap();
        }
        keys.retire(|id| id != KeyId(2));

        let decoded = DataKeys::decode(&keys.encode()).unwrap();
        assert_eq!(Vec::from_iter(decoded.list()), [(KeyId(2), 20), (KeyId(3), 30)]);
        assert_eq!(decoded.current().1.as_bytes(), keys.current().1.as_bytes());
        assert_eq!(decoded.get(KeyId(1)).err(), Some(KeyLookupError::Damaged));
        assert_eq!(decoded.get(KeyId(4)).err(), Some(KeyLookupError::NewerKey(KeyId(4))));
    }

    #[test]
    fn the_number_of_keys_is_bounded() {
        let mut keys = DataKeys::generate(0).unwrap();
        while keys.add(Key::new(&[1; Key::BYTES]), 0).is_some() {}
        assert_eq!(keys.list().count(), MAX_DATA_KEYS);
    }
}
