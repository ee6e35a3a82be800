//! The cache of a store's graphs. It tracks the keys that each graph has not taken in yet, and decides which graphs to
//! build and to drop.

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use bytes::Bytes;
use proto::{Cf, KeyRange, keyspace::PREFIX_LEN};
use raftstore::{
    Instant,
    engine::{WriteOp, run::Run},
};

use super::MAX_KEYS_READ_OUTSIDE_GRAPH;
use crate::{
    caches::blocks::BlockLimits,
    storage::{codec, mvcc::lock},
};

/// A graph with more changed keys than this is dropped. It is about the number of vectors in a region.
pub(crate) const MAX_CHANGED_KEYS: usize = 65_536;
/// The maximum number of graphs that are built at the same time. Each build occupies a thread.
const MAX_CONCURRENT_BUILDS: usize = 4;
/// A graph that was searched within this time is not evicted, because building it again takes seconds.
const EVICTION_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// The minimum age of a graph that is replaced by another for the same range, so that failing builds do not loop.
const MIN_REBUILD_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum time between the starts of two updates of a graph. Locked keys stay changed, so some may always remain.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(50);
/// Memory overhead of a changed key, in addition to its bytes.
const KEY_OVERHEAD_BYTES: usize = 80;

/// Identifies a graph: the key prefix of its index, and a number that is higher for a newer graph.
pub(crate) type VectorGraphId = ([u8; PREFIX_LEN], u64);

/// Whether a range needs a new graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GraphBuildDecision {
    /// It has a graph, or there is no memory for one.
    Nothing,
    /// Its graph is being built, or must wait for other builds.
    Wait,
    /// A graph should be built now.
    Build,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum GraphPhase {
    Building,
    Ready,
    /// Ready, while a task takes in the changed keys.
    Updating,
}

struct GraphEntry<G> {
    graph: G,
    /// The description of the index, as in `NearestSearch.index`.
    index_spec: Bytes,
    /// The range that the graph was built for. A split during the build may shorten it.
    build_target_range: KeyRange,
    /// The range whose writes are tracked. Once the build has ended, it ends at `built_end_key`.
    write_tracking_range: KeyRange,
    /// The key below which the build has added all entries.
    built_end_key: Bytes,
    phase: GraphPhase,
    /// The changed keys, each with the number of its last write.
    changed_keys: BTreeMap<Bytes, u64>,
    changed_bytes: usize,
    graph_bytes: usize,
    needs_rebuild: bool,
    created_at: Instant,
    last_used: Instant,
    last_updated: Instant,
}

/// A store's graphs. Their ranges may overlap: after a split, the old graph answers until the new ones are ready.
pub(crate) struct VectorGraphCache<G> {
    memory_limit_bytes: usize,
    entries: BTreeMap<VectorGraphId, GraphEntry<G>>,
    /// Numbers the graphs and the writes.
    last_graph_or_write_number: u64,
}

impl<G> Default for VectorGraphCache<G> {
    fn default() -> Self {
        VectorGraphCache::new(BlockLimits::default().memory_bytes)
    }
}

/// Returns the ids that the graphs of the index with this key can have.
fn graph_ids_of_index(key: &[u8]) -> RangeInclusive<VectorGraphId> {
    let prefix = key.first_chunk().copied().unwrap_or_default();
    (prefix, 0)..=(prefix, u64::MAX)
}

impl<G> GraphEntry<G> {
    fn bytes(&self) -> usize {
        self.graph_bytes + self.changed_bytes
    }

    fn mark_changed(&mut self, key: &[u8], write: u64) {
        if self.changed_keys.insert(Bytes::copy_from_slice(key), write).is_none() {
            self.changed_bytes += key.len() + KEY_OVERHEAD_BYTES;
        }
    }

    fn changed_keys_in<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = (&'a Bytes, &'a u64)> {
        self.changed_keys.range(range.start.clone()..).take_while(move |(key, _)| range.contains(key))
    }

    fn is_idle(&self, now: Instant) -> bool {
        self.phase == GraphPhase::Ready && now.since(self.last_used) >= EVICTION_GRACE_PERIOD
    }
}

impl<G> VectorGraphCache<G> {
    /// Creates an empty cache that may use `memory_bytes`.
    pub fn new(memory_bytes: usize) -> Self {
        VectorGraphCache { memory_limit_bytes: memory_bytes, entries: BTreeMap::new(), last_graph_or_write_number: 0 }
    }

    /// Memory of all graphs, in bytes.
    pub fn bytes(&self) -> usize {
        self.entries.values().map(GraphEntry::bytes).sum()
    }

    /// Marks the keys of a written batch as changed. Removing a lock marks nothing: a locked key is always marked.
    pub fn written(&mut self, ops: &[WriteOp]) {
        if self.entries.is_empty() {
            return;
        }
        for op in ops {
            match op {
                // A new version: its engine key is the user key and a timestamp.
                WriteOp::Put(Cf::Data, key, _) => self.mark_changed(&key[..key.len().saturating_sub(codec::TS_LEN)]),
                // A run: the locks of many keys, packed into one record.
                _ if let Some(run) = Run::written_by(op) => {
                    for key in run.keys() {
                        self.mark_changed(&key);
                    }
                }
                WriteOp::Put(Cf::Lock, key, record) if !lock::is_rollback(record) => self.mark_changed(key),
                WriteOp::DeleteRange(Cf::Data | Cf::Lock, start, end) => {
                    self.forget(&KeyRange::new(start.clone(), end.clone()));
                }
                WriteOp::Put(..) | WriteOp::Delete(..) | WriteOp::DeleteRange(Cf::Meta, ..) => {}
            }
        }
    }

    /// Records a write of `key` in each graph whose range contains it. Searches then read the key from the row store.
    fn mark_changed(&mut self, key: &[u8]) {
        self.last_graph_or_write_number += 1;
        let mut has_overflow = false;
        for (_, entry) in self
            .entries
            .range_mut(graph_ids_of_index(key))
            .filter(|(_, entry)| entry.write_tracking_range.contains(key))
        {
            entry.mark_changed(key, self.last_graph_or_write_number);
            has_overflow |= entry.changed_keys.len() > MAX_CHANGED_KEYS;
        }
        // A graph that is this far behind is dropped, which bounds the memory for changed keys.
        if has_overflow {
            self.entries.retain(|_, entry| entry.changed_keys.len() <= MAX_CHANGED_KEYS);
        }
    }

    /// Drops the graphs that overlap `range`, including those being built, because any of its keys may have changed.
    pub fn forget(&mut self, range: &KeyRange) {
        self.entries.retain(|_, entry| entry.write_tracking_range.intersect(range).is_none());
    }

    /// Drops one graph.
    pub fn remove(&mut self, id: VectorGraphId) {
        self.entries.remove(&id);
    }

    /// Returns the newest ready graph that contains `key`, with its range. Drops the idle graphs that it supersedes.
    pub fn find(&mut self, index: &[u8], key: &[u8], now: Instant) -> Option<(VectorGraphId, &G, &KeyRange)> {
        let serves =
            |entry: &GraphEntry<G>| entry.phase != GraphPhase::Building && entry.write_tracking_range.contains(key);
        let mut serving_graphs = self.entries.range(graph_ids_of_index(key)).rev().filter(|(_, entry)| serves(entry));
        let id = *serving_graphs.find(|(_, entry)| *entry.index_spec == *index)?.0;

        for older_id in Vec::from_iter(serving_graphs.filter(|(_, entry)| entry.is_idle(now)).map(|(id, _)| *id)) {
            self.remove(older_id);
        }

        let entry = self.entries.get_mut(&id)?;
        entry.last_used = now;
        Some((id, &entry.graph, &entry.write_tracking_range))
    }

    /// Returns a graph's changed keys in `range`. `None` if the graph was dropped, or if they are too many to read.
    pub fn changed(&self, id: VectorGraphId, range: &KeyRange) -> Option<Vec<Bytes>> {
        let keys = self.entries.get(&id)?.changed_keys_in(range).map(|(key, _)| key.clone());
        let keys = Vec::from_iter(keys.take(MAX_KEYS_READ_OUTSIDE_GRAPH + 1));
        (keys.len() <= MAX_KEYS_READ_OUTSIDE_GRAPH).then_some(keys)
    }

    /// Returns the part of `range` that the newest ready graph of each index covers, with the index's description.
    pub fn ready_in(&self, range: &KeyRange) -> Vec<(KeyRange, Bytes)> {
        let ready_graphs = self.entries.iter().filter(|(_, entry)| entry.phase != GraphPhase::Building);
        let parts = ready_graphs.filter_map(|(id, entry)| {
            Some((id.0, (entry.write_tracking_range.intersect(range)?, entry.index_spec.clone())))
        });
        // Of the graphs of one index, the newest comes last and replaces the others.
        BTreeMap::from_iter(parts).into_values().collect()
    }

    /// Lets the builds that have not reached the region boundary `key` yet end there, so that a split wastes no work.
    fn truncate_builds_at_split(&mut self, key: &Bytes) {
        for (_, entry) in
            self.entries.range_mut(graph_ids_of_index(key)).filter(|(_, entry)| entry.phase == GraphPhase::Building)
        {
            if entry.built_end_key < *key && entry.build_target_range.contains(key) {
                entry.build_target_range.end = key.clone();
            }
        }
    }

    /// Decides whether to build a graph for `range`, which is one region's part of an index.
    pub fn need(&mut self, index: &[u8], range: &KeyRange, now: Instant) -> GraphBuildDecision {
        // The region may have been split since a build of a larger range began.
        self.truncate_builds_at_split(&range.start);
        self.truncate_builds_at_split(&range.end);

        let is_own = |entry: &&GraphEntry<G>| entry.build_target_range == *range && *entry.index_spec == *index;
        if let Some(entry) =
            self.entries.range(graph_ids_of_index(&range.start)).rev().map(|(_, entry)| entry).find(is_own)
        {
            if entry.phase == GraphPhase::Building {
                return GraphBuildDecision::Wait;
            }
            // A partial graph is replaced only if the new one can be at least twice as large.
            let can_grow = entry.built_end_key < entry.build_target_range.end
                && self.bytes() + 2 * entry.bytes() <= self.build_memory_limit();
            if !(entry.needs_rebuild || can_grow) || now.since(entry.created_at) < MIN_REBUILD_INTERVAL {
                return GraphBuildDecision::Nothing;
            }
        }

        // Each build occupies a thread, and starts only if a quarter of the memory is free.
        if self.entries.values().filter(|entry| entry.phase == GraphPhase::Building).count() >= MAX_CONCURRENT_BUILDS {
            return GraphBuildDecision::Wait;
        }
        if self.evict_idle_graphs(self.memory_limit_bytes / 4 * 3, now) {
            GraphBuildDecision::Build
        } else {
            GraphBuildDecision::Nothing
        }
    }

    /// The memory that builds may fill. The rest is left for updates.
    fn build_memory_limit(&self) -> usize {
        self.memory_limit_bytes / 8 * 7
    }

    /// Registers an empty graph for `range`, and ends the builds that overlap it. Call it before taking the snapshot
    /// that the graph is built from.
    pub fn begin_build(&mut self, graph: G, index: &[u8], range: &KeyRange, now: Instant) -> VectorGraphId {
        self.entries.retain(|_, entry| {
            entry.phase != GraphPhase::Building || entry.build_target_range.intersect(range).is_none()
        });

        self.last_graph_or_write_number += 1;
        let id = (graph_ids_of_index(&range.start).start().0, self.last_graph_or_write_number);
        let entry = GraphEntry {
            graph,
            index_spec: Bytes::copy_from_slice(index),
            build_target_range: range.clone(),
            write_tracking_range: range.clone(),
            built_end_key: range.start.clone(),
            phase: GraphPhase::Building,
            changed_keys: BTreeMap::new(),
            changed_bytes: 0,
            graph_bytes: 0,
            needs_rebuild: false,
            created_at: now,
            last_used: now,
            last_updated: now,
        };
        self.entries.insert(id, entry);
        id
    }

    /// Records a step of a build: the key that it has reached, the graph's size, and the keys that are locked. Returns
    /// the range that is left; `None` if the build must end.
    pub fn built(
        &mut self,
        id: VectorGraphId,
        (built_up_to, graph_bytes): (Bytes, usize),
        locked_keys: &[Bytes],
        now: Instant,
    ) -> Option<KeyRange> {
        self.last_graph_or_write_number += 1;
        let entry = self.entries.get_mut(&id)?;
        entry.built_end_key = built_up_to;
        entry.graph_bytes = graph_bytes;
        entry.last_used = now;
        // A locked key may get a new version, so searches must read it from the row store.
        for key in locked_keys {
            entry.mark_changed(key, self.last_graph_or_write_number);
        }

        let rest = KeyRange::new(entry.built_end_key.clone(), entry.build_target_range.end.clone());
        let has_room = self.evict_idle_graphs(self.build_memory_limit(), now);
        (has_room && rest.start < rest.end).then_some(rest)
    }

    /// Records that a build has failed. Its graph serves no key, and delays the next build of its range.
    pub fn abandon(&mut self, id: VectorGraphId) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.built_end_key = entry.write_tracking_range.start.clone();
        }
    }

    /// Makes a graph ready for the keys that its build has reached, and drops the older graphs that it covers.
    pub fn end_build(&mut self, id: VectorGraphId) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        entry.phase = GraphPhase::Ready;
        entry.write_tracking_range.end = entry.built_end_key.clone();

        let planned_range = entry.build_target_range.clone();
        let range = entry.write_tracking_range.clone();
        // An older graph is replaced if the new one covers its range, or if it is left from a failed build of that
        // range.
        let is_replaced = |old: &GraphEntry<G>| {
            range.covers(&old.write_tracking_range)
                || (old.write_tracking_range.is_empty() && old.build_target_range == planned_range)
        };
        self.entries.retain(|other, old| other.1 >= id.1 || !is_replaced(old));
    }

    /// Returns whether a task should now take the changed keys in `range` into a graph. It must call `end_update`.
    pub fn begin_update(&mut self, id: VectorGraphId, range: &KeyRange, now: Instant) -> bool {
        let Some(entry) = self.entries.get_mut(&id) else { return false };
        let is_due = entry.phase == GraphPhase::Ready
            && now.since(entry.last_updated) >= MIN_UPDATE_INTERVAL
            && entry.changed_keys_in(range).next().is_some();
        if is_due {
            entry.phase = GraphPhase::Updating;
            entry.last_updated = now;
        }
        is_due
    }

    /// Returns the first `count` changed keys in `range`, each with the number of its last write. Call it before taking
    /// the snapshot that they are read from.
    pub fn next_changes(&self, id: VectorGraphId, range: &KeyRange, count: usize) -> Vec<(Bytes, u64)> {
        let changes = self.entries.get(&id).into_iter().flat_map(|entry| entry.changed_keys_in(range));
        changes.take(count).map(|(key, write)| (key.clone(), *write)).collect()
    }

    /// Records that a graph has taken in these changes. A key that was written again stays changed. Drops the graph if
    /// it no longer fits in memory.
    pub fn updated(
        &mut self,
        id: VectorGraphId,
        changes: &[(Bytes, u64)],
        (graph_bytes, needs_rebuild): (usize, bool),
        now: Instant,
    ) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        entry.graph_bytes = graph_bytes;
        entry.needs_rebuild = needs_rebuild;

        for (key, write) in changes {
            if entry.changed_keys.get(key) == Some(write) {
                entry.changed_keys.remove(key);
                entry.changed_bytes -= key.len() + KEY_OVERHEAD_BYTES;
            }
        }

        if !self.evict_idle_graphs(self.memory_limit_bytes, now) {
            self.remove(id);
        }
    }

    /// Records that the task of `begin_update` has ended.
    pub fn end_update(&mut self, id: VectorGraphId) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.phase = GraphPhase::Ready;
        }
    }

    /// Evicts idle graphs, the least recently used first, until less than `bytes` are used. Returns whether it could.
    fn evict_idle_graphs(&mut self, bytes: usize, now: Instant) -> bool {
        while self.bytes() >= bytes {
            let idle_graphs = self.entries.iter().filter(|(_, entry)| entry.is_idle(now));
            let Some(oldest) = idle_graphs.min_by_key(|(_, entry)| entry.last_used).map(|(id, _)| *id) else {
                return false;
            };
            self.remove(oldest);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use proto::Timestamp;

    use super::*;

    fn key(suffix: &str) -> Bytes {
        Bytes::from(format!("index prefix{suffix}"))
    }

    fn range(start: &str, end: &str) -> KeyRange {
        KeyRange::new(key(start), key(end))
    }

    fn write(cache: &mut VectorGraphCache<char>, suffix: &str) {
        cache.written(&[WriteOp::Put(Cf::Data, codec::versioned(&key(suffix), Timestamp(1)), Bytes::new())]);
    }

    fn end_build(cache: &mut VectorGraphCache<char>, id: VectorGraphId, end: &str) {
        cache.built(id, (key(end), 0), &[], Instant::default());
        cache.end_build(id);
    }

    fn graph_at(cache: &mut VectorGraphCache<char>, suffix: &str) -> Option<char> {
        cache.find(b"", &key(suffix), Instant::default()).map(|(_, graph, _)| *graph)
    }

    #[test]
    fn a_key_that_is_written_during_an_update_stays_changed() {
        let mut cache = VectorGraphCache::new(1 << 20);
        let all = range("a", "z");
        let now = Instant::default();
        let id = cache.begin_build('g', b"", &all, now);
        for suffix in ["b", "c", "zz"] {
            write(&mut cache, suffix);
        }
        end_build(&mut cache, id, "z");

        assert!(cache.begin_update(id, &all, now + MIN_UPDATE_INTERVAL));
        let changes = cache.next_changes(id, &all, 10);
        write(&mut cache, "c");
        cache.updated(id, &changes, (100, false), now);
        assert_eq!((changes.len(), cache.changed(id, &all)), (2, Some(vec![key("c")])));

        cache.forget(&range("m", "n"));
        assert_eq!((cache.changed(id, &all), cache.bytes()), (None, 0));
    }

    #[test]
    fn the_old_graph_answers_after_a_split_until_the_new_one_is_ready() {
        let mut cache = VectorGraphCache::new(1 << 20);
        let left = range("a", "m");
        let now = Instant::default();
        let old = cache.begin_build('o', b"", &range("a", "z"), now);
        end_build(&mut cache, old, "z");

        assert_eq!(cache.need(b"", &left, now), GraphBuildDecision::Build);
        let new = cache.begin_build('n', b"", &left, now);
        assert_eq!((cache.need(b"", &left, now), graph_at(&mut cache, "a")), (GraphBuildDecision::Wait, Some('o')));

        end_build(&mut cache, new, "m");
        assert_eq!((graph_at(&mut cache, "a"), graph_at(&mut cache, "m")), (Some('n'), Some('o')));
        assert_eq!(cache.need(b"", &left, now), GraphBuildDecision::Nothing);
    }

    #[test]
    fn a_split_during_a_build_keeps_the_work_for_the_left_part() {
        let mut cache = VectorGraphCache::new(1 << 20);
        let now = Instant::default();
        let left = cache.begin_build('l', b"", &range("a", "z"), now);
        assert_eq!(cache.need(b"", &range("m", "z"), now), GraphBuildDecision::Build);
        cache.begin_build('r', b"", &range("m", "z"), now);
        assert_eq!(cache.need(b"", &range("a", "m"), now), GraphBuildDecision::Wait);
        assert_eq!(cache.built(left, (key("c"), 0), &[], now), Some(range("c", "m")));
    }

    #[test]
    fn a_build_ends_when_memory_is_full_and_is_not_repeated() {
        let mut cache = VectorGraphCache::new(800);
        let all = range("a", "z");
        let now = Instant::default();
        let id = cache.begin_build('g', b"", &all, now);

        assert_eq!(cache.built(id, (key("k"), 600), &[], now), Some(range("k", "z")));
        assert_eq!(cache.built(id, (key("m"), 700), &[], now), None);
        cache.end_build(id);

        assert_eq!((graph_at(&mut cache, "a"), graph_at(&mut cache, "m")), (Some('g'), None));
        assert_eq!(cache.need(b"", &all, now + MIN_REBUILD_INTERVAL), GraphBuildDecision::Nothing);
        assert_eq!(cache.need(b"", &range("z", "zz"), now), GraphBuildDecision::Nothing);
        assert_eq!(cache.need(b"", &range("z", "zz"), now + EVICTION_GRACE_PERIOD), GraphBuildDecision::Build);
    }
}
