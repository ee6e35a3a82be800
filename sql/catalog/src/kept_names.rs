//! Names that were made, kept under the descriptors that they were made of. Making them takes longer than planning a small statement.
//!
//! A change of the catalog leaves all names valid that have none of the changed descriptors.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{Hash, Hasher},
    num::NonZeroUsize,
    sync::{Arc, LazyLock},
};

use lru::LruCache;
use parking_lot::Mutex;
use pg::Names;

use crate::{Object, Sequence, Table, error::SqlResult};

/// One entry has some 100 KiB.
const MAX_KEPT: NonZeroUsize = NonZeroUsize::new(1024).expect("not zero");
/// An entry with the names of all relations grows with the catalog, and every change of the catalog outdates it.
const MAX_WIDE: NonZeroUsize = NonZeroUsize::new(32).expect("not zero");

/// All that names depend on. Shared descriptors are compared by their addresses first.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Sources {
    /// Each table, and whether more than its rows counts.
    pub tables: Vec<(Table, bool)>,
    /// The ids of the tables that count as having no parents.
    pub detached: Vec<u32>,
    pub objects: Vec<Object>,
    pub sequences: Vec<Sequence>,
    pub system: BTreeSet<(&'static str, String)>,
    pub constraints: bool,
    /// All relations of the catalog, where `regclass` may mean any of them.
    pub relations: Option<(Vec<Table>, Vec<Sequence>, Vec<Object>)>,
}

impl Hash for Sources {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.tables.iter().for_each(|(table, _)| (table.id, table.version).hash(state));
        self.objects.iter().for_each(|object| (object.id, object.version).hash(state));
        self.sequences.iter().for_each(|sequence| sequence.id.hash(state));
        self.system.hash(state);
    }
}

/// Names, and the rows of system tables that were read from them.
pub struct Kept {
    /// The names.
    pub names: Arc<Names>,
    rows: Mutex<BTreeMap<String, Arc<pg::Rows>>>,
}

impl Kept {
    /// The rows of a system table, read now if they are not there.
    pub fn rows(&self, table: &str, read: impl FnOnce() -> SqlResult<pg::Rows>) -> SqlResult<Arc<pg::Rows>> {
        if let Some(known) = self.rows.lock().get(table) {
            return Ok(Arc::clone(known));
        }
        let rows = Arc::new(read()?);
        self.rows.lock().insert(table.to_owned(), Arc::clone(&rows));
        Ok(rows)
    }
}

type Cache = LazyLock<Mutex<LruCache<Sources, Arc<Kept>>>>;
static KEPT: Cache = LazyLock::new(|| Mutex::new(LruCache::new(MAX_KEPT)));
static WIDE: Cache = LazyLock::new(|| Mutex::new(LruCache::new(MAX_WIDE)));

/// The names of these sources, made now if they are not there.
pub(super) fn of(sources: Sources, make: impl FnOnce() -> SqlResult<Names>) -> SqlResult<Arc<Kept>> {
    let cache = if sources.relations.is_some() { &WIDE } else { &KEPT };
    if let Some(known) = cache.lock().get(&sources) {
        return Ok(Arc::clone(known));
    }
    let kept = Arc::new(Kept { names: Arc::new(make()?), rows: Mutex::default() });
    // The displaced entry is freed outside of the lock.
    let _displaced = cache.lock().push(sources, Arc::clone(&kept));
    Ok(kept)
}
