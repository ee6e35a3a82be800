//! Remembers what has been derived from a snapshot, for all who share it.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The results of a function that gives the same value each time for an object's id.
#[derive(Debug)]
pub(crate) struct Memo<T>(Mutex<BTreeMap<u32, T>>);

impl<T: Clone> Memo<T> {
    pub(crate) fn new() -> Self {
        Memo(Mutex::default())
    }

    /// Returns the value for `id`. `derive` runs without the lock, so it may ask for other ids.
    pub(crate) fn get_or_derive(&self, id: u32, derive: impl FnOnce() -> T) -> T {
        if let Some(known) = self.0.lock().get(&id) {
            return known.clone();
        }

        let value = derive();
        self.0.lock().insert(id, value.clone());
        value
    }
}
