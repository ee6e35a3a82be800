//! The rows that recent large scans of system tables have built. Pure logic, without I/O.
//!
//! Tools and migrations ask the same questions many times while nothing changes. The rows follow from a session's
//! snapshot alone, with its user and search path, so they are kept by that snapshot's address.

use std::sync::{Arc, LazyLock, Weak};

use parking_lot::Mutex;

use super::SystemTable;
use crate::{CatalogSnapshot, aging_cache::AgingCache, error::SqlResult};

/// The most bytes of rows that a node keeps: `pg_class` and `pg_attribute` of about 500 tables.
const MAX_BYTES: usize = 12 << 20;
/// The most batches that a node keeps. Each new one looks at all others.
const MAX_BATCHES: usize = 256;

/// The address of a snapshot, the name of a system table, and the ids of the descriptors whose rows are in a batch.
type Key = (usize, &'static str, Vec<u32>);

struct Entry {
    /// Keeps the snapshot's address from being reused.
    snapshot: Weak<CatalogSnapshot>,
    rows: Arc<SystemTable>,
    bytes: usize,
}

struct Batches {
    entries: AgingCache<Key, Entry>,
    bytes: usize,
}

static BATCHES: LazyLock<Mutex<Batches>> =
    LazyLock::new(|| Mutex::new(Batches { entries: AgingCache::new(MAX_BATCHES), bytes: 0 }));

impl Batches {
    /// Adds an entry, and returns those that have made room for it.
    fn insert(&mut self, key: Key, entry: Entry) -> Vec<(Key, Entry)> {
        let mut evicted = self.entries.evict_where(|_, old| old.snapshot.strong_count() == 0);
        self.bytes += entry.bytes;
        evicted.extend(self.entries.push(key, entry));
        self.bytes -= bytes_of(&evicted);

        while self.bytes > MAX_BYTES
            && let Some(oldest) = self.entries.pop_lru()
        {
            self.bytes -= oldest.1.bytes;
            evicted.push(oldest);
        }
        evicted
    }
}

fn bytes_of(entries: &[(Key, Entry)]) -> usize {
    entries.iter().map(|(_, entry)| entry.bytes).sum()
}

/// Returns the rows that the descriptors `ids` have in the system table `name`. Unless they are kept, `build` makes them.
pub fn get_or_build(
    snapshot: &Arc<CatalogSnapshot>,
    name: &'static str,
    ids: &[u32],
    build: impl FnOnce() -> SqlResult<SystemTable>,
) -> SqlResult<Arc<SystemTable>> {
    let key = (Arc::as_ptr(snapshot).addr(), name, ids.to_vec());
    if let Some(entry) = BATCHES.lock().entries.get(&key) {
        return Ok(Arc::clone(&entry.rows));
    }

    let rows = Arc::new(build()?);
    let entry = Entry { snapshot: Arc::downgrade(snapshot), rows: Arc::clone(&rows), bytes: rows.bytes() };
    // The variable frees the rows after the mutex is released.
    let _evicted = BATCHES.lock().insert(key, entry);
    Ok(rows)
}

/// Frees the batches that were not used since the previous call.
pub fn evict_unused() {
    let mut batches = BATCHES.lock();
    let evicted = batches.entries.evict_unused();
    batches.bytes -= bytes_of(&evicted);
    drop(batches);
}
