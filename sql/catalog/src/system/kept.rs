//! Rows of system tables that were made of a catalog, kept as long as statements use it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use super::table::SystemTable;
use crate::{CatalogSnapshot, error::SqlResult};

/// Catalogs whose rows are kept at most: sessions with a search path or temporary tables of their own have one each.
const MAX_CATALOGS: usize = 8;

struct Kept {
    catalog: Weak<CatalogSnapshot>,
    tables: BTreeMap<String, Arc<SystemTable>>,
}

/// The last used ones last.
static KEPT: Mutex<Vec<Kept>> = Mutex::new(Vec::new());

/// The table of this name, made now if it is not there.
pub fn table(
    catalog: &Arc<CatalogSnapshot>,
    name: &str,
    make: impl FnOnce() -> SqlResult<Option<SystemTable>>,
) -> SqlResult<Option<Arc<SystemTable>>> {
    let is_it = |kept: &Kept| std::ptr::eq(kept.catalog.as_ptr(), Arc::as_ptr(catalog));
    if let Some(known) = KEPT.lock().iter().find(|kept| is_it(kept)).and_then(|kept| kept.tables.get(name)) {
        return Ok(Some(Arc::clone(known)));
    }
    let Some(made) = make()?.map(Arc::new) else { return Ok(None) };
    let mut all = KEPT.lock();
    all.retain(|kept| kept.catalog.strong_count() > 0);
    let place = all.iter().position(is_it);
    let mut kept = place
        .map_or_else(|| Kept { catalog: Arc::downgrade(catalog), tables: BTreeMap::new() }, |place| all.remove(place));
    kept.tables.insert(name.to_owned(), Arc::clone(&made));
    if all.len() == MAX_CATALOGS {
        all.remove(0);
    }
    all.push(kept);
    Ok(Some(made))
}
