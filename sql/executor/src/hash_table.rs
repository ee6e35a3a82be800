//! Hash tables of encoded keys. Keys are numbered in the order of their insertion, so no result depends on the hash function.

use std::hash::BuildHasher;

use catalog::error::SqlResult;
use hashbrown::{DefaultHashBuilder, HashTable};
use table::spill::{RecordCursor, RecordStore, SpillSpace};

/// An in-memory hash table that gives each distinct key an index, counting from 0 in insertion order. It reserves no
/// memory itself: the caller must account for [`KeyTable::bytes`].
#[derive(Default)]
pub(crate) struct KeyTable {
    /// The hash of each key, and its index in insertion order.
    hash_slots: HashTable<(u64, usize)>,
    hasher: DefaultHashBuilder,
    key_bytes: Vec<u8>,
    /// Where each key ends in `key_bytes`.
    key_end_offsets: Vec<usize>,
}

impl KeyTable {
    /// Returns the index of `key` in insertion order, if it is in the table.
    pub fn find(&self, key: &[u8]) -> Option<usize> {
        self.find_with_hash(self.hasher.hash_one(key), key)
    }

    /// Inserts `key` if it is absent. Returns its index in insertion order, and whether it is new.
    pub fn insert(&mut self, key: &[u8]) -> (usize, bool) {
        let hash = self.hasher.hash_one(key);
        if let Some(number) = self.find_with_hash(hash, key) {
            return (number, false);
        }

        let number = self.key_end_offsets.len();
        self.key_bytes.extend_from_slice(key);
        self.key_end_offsets.push(self.key_bytes.len());
        self.hash_slots.insert_unique(hash, (hash, number), |slot| slot.0);
        (number, true)
    }

    /// Returns the key whose index in insertion order is `number`.
    pub fn key(&self, number: usize) -> &[u8] {
        let start = if number == 0 { 0 } else { self.key_end_offsets[number - 1] };
        &self.key_bytes[start..self.key_end_offsets[number]]
    }

    /// Returns the allocated memory in bytes.
    pub fn bytes(&self) -> usize {
        self.hash_slots.allocation_size()
            + self.key_bytes.capacity()
            + self.key_end_offsets.capacity() * size_of::<usize>()
    }

    /// Returns the number of buckets. It is a power of two, of which the table fills at most seven eighths.
    pub fn buckets(&self) -> usize {
        self.hash_slots.capacity().next_power_of_two()
    }

    fn find_with_hash(&self, hash: u64, key: &[u8]) -> Option<usize> {
        let (_, number) =
            self.hash_slots.find(hash, |&(slot_hash, number)| slot_hash == hash && self.key(number) == key)?;
        Some(*number)
    }
}

/// A hash set whose keys can spill to disk, while their hashes stay in memory. It is for callers that need the answer
/// to each lookup immediately, and so cannot use an external sort.
pub(crate) struct KeySet {
    /// The hash of each key, and its index in `stored_keys`.
    hash_slots: HashTable<(u64, usize)>,
    hasher: DefaultHashBuilder,
    stored_keys: RecordStore,
}

impl KeySet {
    pub fn new(space: &SpillSpace) -> Self {
        KeySet {
            hash_slots: HashTable::new(),
            hasher: DefaultHashBuilder::default(),
            stored_keys: RecordStore::new(space),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.hash_slots.is_empty()
    }

    pub fn contains(&mut self, key: &[u8]) -> SqlResult<bool> {
        let hash = self.hasher.hash_one(key);
        for (_, number) in self.hash_slots.iter_hash(hash).filter(|slot| slot.0 == hash) {
            if self.stored_keys.get(*number)? == Some(key) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Inserts `key`, and returns `true` if it is new.
    pub fn insert(&mut self, key: &[u8]) -> SqlResult<bool> {
        if self.contains(key)? {
            return Ok(false);
        }

        let hash = self.hasher.hash_one(key);
        let number = self.hash_slots.len();
        self.stored_keys.push(key)?;
        self.hash_slots.insert_unique(hash, (hash, number), |slot| slot.0);
        Ok(true)
    }

    /// Whether some key passes a test. Reads the keys one by one.
    pub fn any(&mut self, test: impl Fn(&[u8]) -> bool) -> SqlResult<bool> {
        let mut position = RecordCursor::default();
        while let Some(key) = self.stored_keys.read(&mut position)? {
            if test(key) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
