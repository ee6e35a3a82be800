//! An LRU cache that can also evict what has not been used for a while. Pure logic, without I/O.
//!
//! A cache of things that are derived from the catalog never gets another hit for a dropped table, database or
//! temporary schema. A limit on its length does not free such entries, and each may hold a large part of an old catalog.

use std::{hash::Hash, num::NonZeroUsize};

use lru::LruCache;

/// An LRU cache that knows which entries were used since the last [`AgingCache::evict_unused`].
pub struct AgingCache<K, V> {
    /// Each value with the period of its last use.
    entries: LruCache<K, (u64, V)>,
    period: u64,
    capacity: usize,
}

impl<K: Hash + Eq, V> AgingCache<K, V> {
    /// Creates a cache of at most `capacity` entries.
    pub fn new(capacity: usize) -> Self {
        AgingCache { entries: LruCache::unbounded(), period: 0, capacity }
    }

    /// Returns the value of a key, and marks it as used.
    pub fn get(&mut self, key: &K) -> Option<&V> {
        let (period, value) = self.entries.get_mut(key)?;
        *period = self.period;
        Some(value)
    }

    /// Returns the most recently used value that `is_wanted`, without marking it.
    pub fn find(&self, is_wanted: impl Fn(&V) -> bool) -> Option<&V> {
        self.entries.iter().map(|(_, (_, value))| value).find(|value| is_wanted(value))
    }

    /// Inserts an entry. Returns the entry that it has replaced or, if the cache was full, displaced.
    pub fn push(&mut self, key: K, value: V) -> Option<(K, V)> {
        match self.entries.push(key, (self.period, value)) {
            Some((key, (_, replaced))) => Some((key, replaced)),
            None if self.entries.len() > self.capacity => self.pop_lru(),
            None => None,
        }
    }

    /// Removes and returns the least recently used entry.
    pub fn pop_lru(&mut self) -> Option<(K, V)> {
        self.entries.pop_lru().map(|(key, (_, value))| (key, value))
    }

    /// Removes the entries that were not used since the previous call. Returns them, so that the caller can free them
    /// without holding a lock.
    pub fn evict_unused(&mut self) -> Vec<(K, V)> {
        let mut evicted = Vec::new();
        while self.entries.peek_lru().is_some_and(|(_, (period, _))| *period < self.period) {
            evicted.extend(self.pop_lru());
        }
        self.period += 1;
        shrink_to_fit(&mut self.entries);
        evicted
    }

    /// Removes and returns the entries for which `is_obsolete` holds. The others keep their order and age.
    pub fn evict_where(&mut self, is_obsolete: impl Fn(&K, &V) -> bool) -> Vec<(K, V)> {
        if !self.entries.iter().any(|(key, (_, value))| is_obsolete(key, value)) {
            return Vec::new();
        }

        let mut evicted = Vec::new();
        for _ in 0..self.entries.len() {
            let Some((key, entry)) = self.entries.pop_lru() else { break };
            if is_obsolete(&key, &entry.1) {
                evicted.push((key, entry.1));
            } else {
                self.entries.push(key, entry);
            }
        }
        evicted
    }
}

/// Frees the spare capacity of a cache's hash table.
pub fn shrink_to_fit<K: Hash + Eq, V>(cache: &mut LruCache<K, V>) {
    let capacity = cache.cap();
    cache.resize(NonZeroUsize::new(cache.len()).unwrap_or(NonZeroUsize::MIN));
    cache.resize(capacity);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_stays_while_it_is_used_in_each_period() {
        let mut cache = AgingCache::new(2);
        assert_eq!([1, 2, 2, 3].map(|key| cache.push(key, ())), [None, None, Some((2, ())), Some((1, ()))]);
        assert_eq!(cache.evict_unused(), []);
        assert!(cache.get(&2).is_some());
        assert_eq!(cache.evict_unused(), [(3, ())]);
        assert_eq!(cache.evict_unused(), [(2, ())]);
    }

    #[test]
    fn obsolete_entries_go_and_the_others_keep_their_order() {
        let mut cache = AgingCache::new(10);
        (1..=5).for_each(|key| assert_eq!(cache.push(key, ()), None));
        cache.get(&1);
        assert_eq!(cache.evict_where(|key, ()| key % 2 == 0), [(2, ()), (4, ())]);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| cache.pop_lru())), [(3, ()), (5, ()), (1, ())]);
    }
}
