#!/usr/bin/env bash
# immutable-chunkmap: a range of one key costs as much as a walk over all smaller keys.
#
# Behaviour: Map::range() enters every subtree to the left of its lower bound. The comparisons for the last key grow with the size of the map.
# Matters:   an ordered map with keys (heading, id) is the usual way to keep a multimap. Each lookup in it is then linear, while get() is logarithmic.
source "$(dirname "$0")/common.bash"
seen=$(run_rust immutable-chunkmap <<'RS'
use std::{cmp::Ordering, sync::atomic::{AtomicUsize, Ordering::Relaxed}};

static COMPARISONS: AtomicUsize = AtomicUsize::new(0);

#[derive(Clone, PartialEq, Eq)]
struct Key(u32);

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        COMPARISONS.fetch_add(1, Relaxed);
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

fn counted(found: impl FnOnce() -> usize) -> usize {
    COMPARISONS.store(0, Relaxed);
    assert_eq!(found(), 1);
    COMPARISONS.load(Relaxed)
}

fn main() {
    for size in [1_000, 100_000] {
        let mut map = immutable_chunkmap::map::Map::<Key, (), 32>::new();
        (0..size).for_each(|number| drop(map.insert_cow(Key(number), ())));
        let last = Key(size - 1);
        let range = counted(|| map.range(last.clone()..=last.clone()).count());
        print!("[{size} keys: get {}, range {range}]", counted(|| map.get(&last).iter().count()));
    }
}
RS
)
expect "$seen" "[1000 keys: get 16, range 72][100000 keys: get 32, range 5533]"
