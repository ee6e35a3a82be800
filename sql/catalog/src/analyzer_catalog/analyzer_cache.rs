//! A cache of analyser catalogs (`AnalyzerCatalog`), keyed by the descriptors that they were built from. Building one
//! takes longer than planning a small statement.
//!
//! A catalog change invalidates only the entries that contain a changed descriptor.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{Hash, Hasher},
    sync::{Arc, LazyLock},
};

use parking_lot::Mutex;
use pg::AnalyzerCatalog;

use crate::{CatalogSnapshot, Object, Sequence, Table, aging_cache::AgingCache, error::SqlResult};

/// The maximum number of analyser catalogs in the main cache. One takes about 100 KiB.
const MAX_KEPT: usize = 1024;
/// The capacity of the separate cache for analyser catalogs that list every relation of a database. It is small,
/// because such catalogs are large and go stale at every catalog change.
const MAX_WIDE: usize = 32;

/// The cache key: all descriptors and options from which an `AnalyzerCatalog` is built. Descriptors are compared by
/// pointer first, and by value only if the pointers differ.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct CacheKey {
    /// The tables to include. The flag is true if the SQL analyser needs the full definition, false for only the
    /// columns.
    pub tables: Vec<(Table, bool)>,
    /// The ids of the tables that are analysed as if they had no inheritance or partition parents.
    pub detached: Vec<u32>,
    pub objects: Vec<Object>,
    pub sequences: Vec<Sequence>,
    pub system: BTreeSet<(&'static str, String)>,
    pub constraints: bool,
    pub default_collation: pg::collation::Collation,
    /// Whether the catalog has the names of all collations, for `regcollation`.
    pub names_collations: bool,
    /// The [dialect](pg::dialect) in which the literals of the definitions are read.
    pub is_postgres15: bool,
    /// All relations of the catalog, if a `regclass` value may refer to any of them.
    pub relations: Option<(Vec<Table>, Vec<Sequence>, Vec<Object>)>,
}

impl Hash for CacheKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.tables.iter().for_each(|(table, _)| (table.id, table.version).hash(state));
        self.objects.iter().for_each(|object| (object.id, object.version).hash(state));
        self.sequences.iter().for_each(|sequence| sequence.id.hash(state));
        self.system.hash(state);
    }
}

/// A cache entry: an analyser catalog, and the system table rows that were derived from it.
pub struct CachedAnalyzerCatalog {
    /// The catalog in which the SQL analyser resolves names.
    pub names: Arc<AnalyzerCatalog>,
    rows: Mutex<BTreeMap<String, Arc<pg::Rows>>>,
}

impl CachedAnalyzerCatalog {
    /// Returns the cached rows of a system table, calling `read` on a miss.
    pub fn rows(&self, table: &str, read: impl FnOnce() -> SqlResult<pg::Rows>) -> SqlResult<Arc<pg::Rows>> {
        if let Some(row) = self.rows.lock().get(table) {
            return Ok(Arc::clone(row));
        }
        let rows = Arc::new(read()?);
        self.rows.lock().insert(table.to_owned(), Arc::clone(&rows));
        Ok(rows)
    }
}

type Cache = LazyLock<Mutex<AgingCache<CacheKey, Arc<CachedAnalyzerCatalog>>>>;
static KEPT: Cache = LazyLock::new(|| Mutex::new(AgingCache::new(MAX_KEPT)));
static WIDE: Cache = LazyLock::new(|| Mutex::new(AgingCache::new(MAX_WIDE)));

/// Returns the cached analyser catalog that was built from `sources`. On a miss, calls `make` and caches the result.
pub(crate) fn get_or_build(
    sources: CacheKey,
    make: impl FnOnce() -> SqlResult<AnalyzerCatalog>,
) -> SqlResult<Arc<CachedAnalyzerCatalog>> {
    let cache = if sources.relations.is_some() { &WIDE } else { &KEPT };
    if let Some(cached) = cache.lock().get(&sources) {
        return Ok(Arc::clone(cached));
    }
    let cached = Arc::new(CachedAnalyzerCatalog { names: Arc::new(make()?), rows: Mutex::default() });
    // Keep the evicted entry in a variable, so that it is freed after the cache's mutex is released.
    let _displaced = cache.lock().push(sources, Arc::clone(&cached));
    Ok(cached)
}

/// Evicts the analyser catalogs that no plan holds, and that describe something which is not in `catalog`, the newest
/// catalog of all databases.
pub fn evict_dropped(catalog: &CatalogSnapshot) {
    let is_obsolete = |key: &CacheKey, entry: &Arc<CachedAnalyzerCatalog>| {
        Arc::strong_count(&entry.names) == 1
            && (key.tables.iter().any(|(table, _)| catalog.by_id(table.id).is_none())
                || key.objects.iter().any(|object| catalog.object(object.id).is_none())
                || key.sequences.iter().any(|sequence| catalog.sequence(sequence.id).is_none()))
    };
    for cache in [&KEPT, &WIDE] {
        // The variable frees the entries after the mutex is released.
        let _evicted = cache.lock().evict_where(is_obsolete);
    }
}

/// Evicts the analyser catalogs that nobody has asked for since the previous call. One that a plan holds stays, because
/// the plan is valid only while the cache returns the same one.
pub fn evict_unused() {
    for cache in [&KEPT, &WIDE] {
        let mut evicted = Vec::new();
        let mut entries = cache.lock();
        for (sources, entry) in entries.evict_unused() {
            let is_held = Arc::strong_count(&entry.names) > 1;
            evicted.extend(if is_held { entries.push(sources, entry) } else { Some((sources, entry)) });
        }
    }
}
