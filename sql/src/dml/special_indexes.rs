//! The compiled special indexes of tables. Each descriptor's expressions are compiled once.

use std::{
    num::NonZeroUsize,
    sync::{Arc, LazyLock, Weak},
};

use catalog::{Table, TableDescriptor, descriptor::Entries};
use lru::LruCache;
use parking_lot::Mutex;

use crate::codec::IndexCodec;

/// Tables whose special indexes stay compiled.
const COMPILED_TABLES: NonZeroUsize = NonZeroUsize::new(1024).expect("not zero");

/// The weak pointer keeps the descriptor's address from being used again.
type Compiled = (Weak<TableDescriptor>, Vec<Arc<IndexCodec>>);

/// By the addresses of the descriptors.
static COMPILED: LazyLock<Mutex<LruCache<usize, Compiled>>> =
    LazyLock::new(|| Mutex::new(LruCache::new(COMPILED_TABLES)));

/// The special indexes of a table that have entries.
pub fn of(table: &Table) -> Vec<Arc<IndexCodec>> {
    if table.special_indexes.is_empty() {
        return Vec::new();
    }
    let address = Arc::as_ptr(table).addr();
    if let Some((_, known)) = COMPILED.lock().get(&address) {
        return known.clone();
    }
    let stored = table.special_indexes.iter().filter(|index| index.entries != Entries::None);
    let all: Vec<_> = stored.map(|index| Arc::new(IndexCodec::special(table, index))).collect();
    if all.iter().all(|index| index.check().is_ok()) {
        COMPILED.lock().put(address, (Arc::downgrade(table), all.clone()));
    }
    all
}
