//! Caches values compiled from a table's descriptor, for as long as that descriptor and the user-defined types are
//! unchanged.

use std::sync::{Arc, Once, Weak};

use catalog::{LeasedCatalog, Table, TableDescriptor, aging_cache::AgingCache};
use parking_lot::Mutex;

/// Maximum number of tables in one cache.
const MAX_TABLES: usize = 1024;

/// All caches that have an entry or have had one.
static CACHES: Mutex<Vec<&'static dyn Evict>> = Mutex::new(Vec::new());

/// A [`DescriptorCache`] of any type of value.
trait Evict: Sync {
    fn evict_unused(&self);
    fn evict_dropped(&self, catalog: &LeasedCatalog);
}

/// Evicts from all caches the values that were not used since the previous call.
pub fn evict_unused() {
    CACHES.lock().iter().for_each(|cache| cache.evict_unused());
}

/// Evicts from all caches the values of tables that are in none of the loaded databases of `catalog`.
pub fn evict_dropped(catalog: &LeasedCatalog) {
    CACHES.lock().iter().for_each(|cache| cache.evict_dropped(catalog));
}

struct Entry<T> {
    /// A weak reference to the table descriptor. It keeps the descriptor's address, which is the cache key, from being
    /// reused.
    descriptor: Weak<TableDescriptor>,
    /// The database of the task that compiled `value`. Without one, the entry stays until it is unused.
    database: Option<u32>,
    /// The version counter of the user-defined types ([`pg::types::generation`]) from just before `value` was compiled.
    /// The entry is stale once that counter has changed.
    generation: u64,
    value: Arc<T>,
}

/// An LRU cache of compiled values, keyed by the address of the table's descriptor.
pub struct DescriptorCache<T> {
    entries: Mutex<AgingCache<usize, Entry<T>>>,
    registration: Once,
}

impl<T> Default for DescriptorCache<T> {
    fn default() -> Self {
        DescriptorCache { entries: Mutex::new(AgingCache::new(MAX_TABLES)), registration: Once::new() }
    }
}

impl<T: Send + Sync> Evict for DescriptorCache<T> {
    fn evict_unused(&self) {
        // The variable frees the values after the mutex is released.
        let _evicted = self.entries.lock().evict_unused();
    }

    fn evict_dropped(&self, catalog: &LeasedCatalog) {
        let is_dropped = |entry: &Entry<T>| {
            let Some(table) = entry.descriptor.upgrade() else { return true };
            let Some(database) = entry.database else { return false };
            // A session's temporary tables are not in its database's catalog.
            catalog.loaded(database).is_none_or(|catalog| !table.is_temporary() && catalog.by_id(table.id).is_none())
        };
        let _evicted = self.entries.lock().evict_where(|_, entry| is_dropped(entry));
    }
}

impl<T: Send + Sync> DescriptorCache<T> {
    /// Returns the cached value for a descriptor, or compiles and caches it.
    pub fn get(&'static self, table: &Table, compile: impl FnOnce() -> T) -> Arc<T> {
        let address = Arc::as_ptr(table).addr();
        let generation = pg::types::generation();
        if let Some(entry) = self.entries.lock().get(&address)
            && entry.generation == generation
        {
            return Arc::clone(&entry.value);
        }

        let value = Arc::new(compile());
        self.registration.call_once(|| CACHES.lock().push(self));
        let database = catalog::user_types::current_database();
        let entry = Entry { descriptor: Arc::downgrade(table), database, generation, value: Arc::clone(&value) };
        self.entries.lock().push(address, entry);
        value
    }
}
