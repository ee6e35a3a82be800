//! Caches catalog snapshots by user and search path, so that the sessions of a node can share them.

use std::sync::Arc;

use catalog::{CatalogSnapshot, aging_cache::AgingCache, snapshot::SearchPathAndRole};
use parking_lot::Mutex;

/// Maximum number of cached combinations of user and search path. Each cached catalog holds a pointer per object.
const MAX_SHARED: usize = 64;

/// An LRU cache of catalog snapshots, one for each combination of user and search path. Sessions that share a snapshot
/// also share the data derived from it, such as name lookup tables and system table rows.
pub struct SeenCatalogs(Mutex<AgingCache<SearchPathAndRole, Arc<CatalogSnapshot>>>);

impl Default for SeenCatalogs {
    fn default() -> Self {
        SeenCatalogs(Mutex::new(AgingCache::new(MAX_SHARED)))
    }
}

impl SeenCatalogs {
    /// Returns `catalog` as it looks with the search path and role of `searched`. The result is shared with other
    /// sessions, unless it is private to a session or a transaction, or depends on its snapshot.
    pub fn of(&self, catalog: &Arc<CatalogSnapshot>, searched: SearchPathAndRole) -> Arc<CatalogSnapshot> {
        if *catalog.searched() == searched {
            return Arc::clone(catalog);
        }

        if catalog.private || !searched.snapshot_partitions.is_empty() {
            let mut view = catalog.seen_from(searched);
            view.private = true;
            return Arc::new(view);
        }

        if catalog.is_layered() {
            return Arc::new(catalog.seen_from(searched));
        }

        if let Some(cached) = self.0.lock().get(&searched).filter(|cached| cached.version == catalog.version) {
            return Arc::clone(cached);
        }
        let view = Arc::new(catalog.seen_from(searched.clone()));
        self.0.lock().push(searched, Arc::clone(&view));
        view
    }

    /// Evicts the snapshots of the databases for whose id `is_dropped` holds.
    pub fn evict_databases(&self, is_dropped: &dyn Fn(u32) -> bool) {
        let _evicted = self.0.lock().evict_where(|searched, _| is_dropped(searched.database));
    }

    /// Evicts the snapshots that no session has asked for since the previous call.
    pub fn evict_unused(&self) {
        // The variable frees the snapshots after the mutex is released.
        let _evicted = self.0.lock().evict_unused();
    }
}
