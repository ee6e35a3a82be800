//! Remembers facts that follow from a stored text alone. Pure logic, without I/O.
//!
//! Each change of a table makes a new descriptor, and several snapshots with it. Without this memory, a statement that
//! adds one index or column would parse all the others again, many times.

use std::sync::LazyLock;

use parking_lot::Mutex;

use crate::aging_cache::AgingCache;

/// The number of texts in a memo. It exceeds the columns of a table, so that a pass over them evicts none of its own.
const MAX_TEXTS: usize = 2048;
/// The longest text that is remembered, in bytes. So the texts of a memo take at most 1 MiB.
const MAX_TEXT_BYTES: usize = 512;

/// The recent results of one function of a text.
pub(crate) struct TextMemo<T> {
    derive: fn(&str) -> T,
    results: LazyLock<Mutex<AgingCache<String, T>>>,
}

impl<T: Clone> TextMemo<T> {
    pub(crate) const fn new(derive: fn(&str) -> T) -> Self {
        TextMemo { derive, results: LazyLock::new(|| Mutex::new(AgingCache::new(MAX_TEXTS))) }
    }

    pub(crate) fn get(&self, text: &str) -> T {
        if text.len() > MAX_TEXT_BYTES {
            return (self.derive)(text);
        }

        let key = text.to_owned();
        if let Some(known) = self.results.lock().get(&key) {
            return known.clone();
        }

        let result = (self.derive)(text);
        self.results.lock().push(key, result.clone());
        result
    }
}
