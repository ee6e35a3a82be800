//! A cache of the system table rows built from a catalog snapshot, valid as long as the snapshot is in use.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use catalog::{CatalogSnapshot, error::SqlResult, system_table::SystemTable};
use parking_lot::Mutex;

/// The maximum number of catalog snapshots whose system tables are cached. Sessions with different search paths or
/// temporary tables use different snapshots.
const MAX_CATALOGS: usize = 8;

struct CachedSystemTables {
    catalog: Weak<CatalogSnapshot>,
    tables: BTreeMap<String, Arc<SystemTable>>,
}

/// The cached system tables, one entry per catalog snapshot. The least recently updated entry is first, and is evicted
/// first.
static KEPT: Mutex<Vec<CachedSystemTables>> = Mutex::new(Vec::new());

/// Returns the cached system table `name`, calling `make` on a miss.
pub fn table(
    catalog: &Arc<CatalogSnapshot>,
    name: &str,
    make: impl FnOnce() -> SqlResult<Option<SystemTable>>,
) -> SqlResult<Option<Arc<SystemTable>>> {
    let is_of_catalog = |entry: &CachedSystemTables| std::ptr::eq(entry.catalog.as_ptr(), Arc::as_ptr(catalog));
    if let Some(cached) = KEPT.lock().iter().find(|entry| is_of_catalog(entry)).and_then(|entry| entry.tables.get(name))
    {
        return Ok(Some(Arc::clone(cached)));
    }

    let Some(built) = make()?.map(Arc::new) else { return Ok(None) };
    evict_unused();

    let mut entries = KEPT.lock();
    let mut entry = match entries.iter().position(is_of_catalog) {
        Some(position) => entries.remove(position),
        None => CachedSystemTables { catalog: Arc::downgrade(catalog), tables: BTreeMap::new() },
    };
    entry.tables.insert(name.to_owned(), Arc::clone(&built));

    if entries.len() == MAX_CATALOGS {
        entries.remove(0);
    }
    entries.push(entry);
    Ok(Some(built))
}

/// Frees the system tables of the catalog snapshots that are no longer in use.
pub fn evict_unused() {
    KEPT.lock().retain(|entry| entry.catalog.strong_count() > 0);
}
