//! Caches values compiled from a table's descriptor, for as long as that descriptor and the user-defined types are
//! unchanged.

use std::{
    num::NonZeroUsize,
    sync::{Arc, Weak},
};

use catalog::{Table, TableDescriptor};
use lru::LruCache;
use parking_lot::Mutex;

/// Maximum number of tables in one cache.
const MAX_TABLES: NonZeroUsize = NonZeroUsize::new(1024).expect("not zero");

struct Entry<T> {
    /// A weak reference to the table descriptor. It keeps the descriptor's address, which is the cache key, from being
    /// reused.
    _descriptor: Weak<TableDescriptor>,
    /// The version counter of the user-defined types ([`pg::types::generation`]) from just before `value` was compiled.
    /// The entry is stale once that counter has changed.
    generation: u64,
    value: Arc<T>,
}

/// An LRU cache of compiled values, keyed by the address of the table's descriptor.
pub struct DescriptorCache<T>(Mutex<LruCache<usize, Entry<T>>>);

impl<T> Default for DescriptorCache<T> {
    fn default() -> Self {
        DescriptorCache(Mutex::new(LruCache::new(MAX_TABLES)))
    }
}

impl<T> DescriptorCache<T> {
    /// Returns the cached value for a descriptor, or compiles and caches it.
    pub fn get(&self, table: &Table, compile: impl FnOnce() -> T) -> Arc<T> {
        let (address, generation) = (Arc::as_ptr(table).addr(), pg::types::generation());
        if let Some(entry) = self.0.lock().get(&address).filter(|entry| entry.generation == generation) {
            return Arc::clone(&entry.value);
        }
        let value = Arc::new(compile());
        self.0.lock().put(address, Entry { _descriptor: Arc::downgrade(table), generation, value: Arc::clone(&value) });
        value
    }
}
