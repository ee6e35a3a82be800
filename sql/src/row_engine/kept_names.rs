//! What names mean, kept for other statements that speak of the same things: to make it takes longer than to plan a small statement.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pg::Names;

use super::names::{self, Spoken};
use crate::{catalog::CatalogSnapshot, error::SqlResult};

/// Catalogs whose names are kept at most: each user and search path has one, and each session with temporary tables.
const MAX_CATALOGS: usize = 32;
/// Of each catalog; one has some 100 KiB.
const MAX_NAMES: usize = 32;

struct Kept {
    catalog: Weak<CatalogSnapshot>,
    /// The last used ones last.
    names: Vec<(Spoken, Arc<Names>)>,
}

/// The last used ones last.
static KEPT: Mutex<Vec<Kept>> = Mutex::new(Vec::new());

/// The last element that is it, taken out.
fn taken<T>(all: &mut Vec<T>, is_it: impl Fn(&T) -> bool) -> Option<T> {
    all.iter().rposition(is_it).map(|place| all.remove(place))
}

fn push<T>(all: &mut Vec<T>, new: T, most: usize) {
    if all.len() == most {
        all.remove(0);
    }
    all.push(new);
}

/// What the names of a statement mean.
pub fn of(sql: &str, catalog: &Arc<CatalogSnapshot>) -> SqlResult<Arc<Names>> {
    let (spoken, make) = names::spoken(sql, catalog);
    let is_it = |kept: &Kept| std::ptr::eq(kept.catalog.as_ptr(), Arc::as_ptr(catalog));
    {
        let mut all = KEPT.lock();
        if let Some(mut kept) = taken(&mut all, is_it) {
            let known = taken(&mut kept.names, |(known, _)| *known == spoken);
            let names = known.as_ref().map(|(_, names)| Arc::clone(names));
            kept.names.extend(known);
            push(&mut all, kept, MAX_CATALOGS);
            if let Some(names) = names {
                return Ok(names);
            }
        }
    }
    let names = Arc::new(make()?);
    let mut all = KEPT.lock();
    all.retain(|kept| kept.catalog.strong_count() > 0);
    let kept = taken(&mut all, is_it);
    let mut kept = kept.unwrap_or_else(|| Kept { catalog: Arc::downgrade(catalog), names: Vec::new() });
    push(&mut kept.names, (spoken, Arc::clone(&names)), MAX_NAMES);
    push(&mut all, kept, MAX_CATALOGS);
    Ok(names)
}
