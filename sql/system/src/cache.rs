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
    let is_it = |kept: &CachedSystemTables| std::ptr::eq(kept.catalog.as_ptr(), Arc::as_ptr(catalog));
    if let Some(known) = KEPT.lock().iter().find(|kept| is_it(kept)).and_then(|kept| kept.tables.get(name)) {
        return Ok(Some(Arc::clone(known)));
    }
    let Some(made) = make()?.map(Arc::new) else { return Ok(None) };
    evict_unused();
    let mut all = KEPT.lock();
    let place = all.iter().position(is_it);
    let mut kept = place.map_or_else(
        || CachedSystemTables { catalog: Arc::downgrade(catalog), tables: BTreeMap::new() },
        |place| all.remove(place),
    );
    kept.tables.insert(name.to_owned(), Arc::clone(&made));
    if all.len() == MAX_CATALOGS {
        all.remove(0);
    }
    all.push(kept);
    Ok(Some(made))
}

/// Frees the system tables of the catalog snapshots that are no longer in use.
pub fn evict_unused() {
    KEPT.lock().retain(|kept| kept.catalog.strong_count() > 0);
}
