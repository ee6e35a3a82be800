//! An ordered map whose copies share their entries. A copy costs O(1), a change O(log n). Pure logic, without I/O.

use std::borrow::Borrow;

/// The maximum number of entries in one node (chunk) of the tree. A change copies each node that it touches.
const CHUNK: usize = 32;
/// The most entries for one call of the library's `insert_many`, whose time grows with the square of their number (see
/// `tests/upstream/chunkmap_insert_many.sh`).
const INSERT_BATCH: usize = 32 * CHUNK;

/// A wrapper around the map of the crate `immutable-chunkmap`. Keys and values should be cheap to clone.
#[derive(Clone, Debug)]
pub struct SharedMap<K: Ord + Clone, V: Clone>(immutable_chunkmap::map::Map<K, V, CHUNK>);

impl<K: Ord + Clone, V: Clone> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap(Default::default())
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.0.get(key)
    }

    /// Inserts an entry, and returns the previous value of the key.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.0.insert_cow(key, value)
    }

    /// Inserts entries with distinct keys. In ascending order, that is much faster than inserting one after the other.
    pub(crate) fn extend(&mut self, entries: impl Iterator<Item = (K, V)>) {
        let mut entries = entries.peekable();
        while entries.peek().is_some() {
            self.0 = self.0.insert_many(entries.by_ref().take(INSERT_BATCH));
        }
    }

    /// Removes an entry, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.0.get(key)?;
        self.0.remove_cow(key)
    }

    /// Counts the entries, in O(1).
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The entries, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        // The library's iterator has kilobytes, which every adapter around it would copy.
        Box::new((&self.0).into_iter())
    }

    /// The values, in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Returns the keys in ascending order. `SharedMap` offers no range lookup, because `range` in `immutable-chunkmap`
    /// walks all keys below the range (see `tests/upstream/chunkmap_range.sh`).
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }
}

/// A map from keys to ordered sets of values, whose copies share their entries.
#[derive(Clone, Debug)]
pub(crate) struct SharedMultimap<K: Ord + Clone, V: Ord + Clone>(SharedMap<K, SharedMap<V, ()>>);

impl<K: Ord + Clone, V: Ord + Clone> Default for SharedMultimap<K, V> {
    fn default() -> Self {
        SharedMultimap(SharedMap::default())
    }
}

impl<K: Ord + Clone, V: Ord + Clone> SharedMultimap<K, V> {
    /// Returns the values of a key, in ascending order.
    pub(crate) fn get<'a>(&'a self, key: &K) -> impl Iterator<Item = &'a V> + use<'a, K, V> {
        self.0.get(key).into_iter().flat_map(SharedMap::keys)
    }

    /// Counts the values of a key, in O(log n).
    pub(crate) fn count(&self, key: &K) -> usize {
        self.0.get(key).map_or(0, SharedMap::len)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        // The values are taken out, so that they change in place unless a copy of the map shares them.
        let mut values = self.0.insert(key.clone(), SharedMap::default()).unwrap_or_default();
        values.insert(value, ());
        self.0.insert(key, values);
    }

    /// Adds distinct values to a key; see [`SharedMap::extend`].
    pub(crate) fn extend(&mut self, key: K, new_values: impl Iterator<Item = V>) {
        let mut values = self.0.get(&key).cloned().unwrap_or_default();
        values.extend(new_values.map(|value| (value, ())));
        self.0.insert(key, values);
    }

    pub(crate) fn remove(&mut self, key: &K, value: &V) {
        let Some(mut values) = self.0.get(key).cloned() else { return };
        values.remove(value);
        if values.keys().next().is_none() {
            self.0.remove(key);
        } else {
            self.0.insert(key.clone(), values);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_copy_is_like_a_btree_map(steps in prop::collection::vec((0..400u32, 0..40u32, any::<bool>()), 0..80)) {
            let mut copies = vec![(SharedMap::default(), BTreeMap::new())];
            for (first, count, inserts) in steps {
                let (mut map, mut model) = copies.last().unwrap().clone();
                for key in first..=first + count {
                    if inserts {
                        prop_assert_eq!(map.insert(key, first), model.insert(key, first));
                    } else {
                        prop_assert_eq!(map.remove(&key), model.remove(&key));
                    }
                }
                prop_assert!(map.keys().eq(model.keys()));
                copies.push((map, model));
            }
            for (map, model) in copies {
                prop_assert!(map.values().eq(model.values()));
            }
        }
    }
}
