//! Serves nearest-neighbour searches: from a cached graph if one can answer, and otherwise by comparing every entry.
//! [`crate::caches::graphs`] has the logic without I/O.

use std::{collections::BinaryHeap, sync::Arc};

use bytes::Bytes;
use parking_lot::RwLock;
use proto::{
    KeyRange, Timestamp, keyspace,
    wire::{KeyValue, NearestSearch, RegionError, ScanRequest},
};
use raftstore::RegionSnapshot;

use super::state::CachedVectorGraph;
use crate::{
    DistanceToQuery, KeyTest, Reply, VectorSearch,
    caches::graphs::{GraphBuildDecision, RecentVersions},
    service::{
        read::get::{MAX_PAGE_BYTES, page_reply, scan_error_reply, scan_spec_of},
        request::RequestContext,
    },
    storage::mvcc::{
        MvccError, Reader,
        scan::{PageEnd, scan_page},
    },
};

/// A range with fewer entries gets no graph, because comparing all of them is about as fast.
const MIN_VECTORS_FOR_GRAPH: usize = 256;
/// A search for more entries than this reads all of them instead of using a graph.
const MAX_GRAPH_SEARCH_RESULTS: u32 = 8192;

/// The `max_entries` nearest of the entries that were offered.
struct TopKNearestEntries {
    max_entries: usize,
    distance_to_query: DistanceToQuery,
    /// The rank of the distance, the key and the value of each entry. The farthest is on top.
    heap: BinaryHeap<(u32, Bytes, Bytes)>,
}

impl TopKNearestEntries {
    fn new(vectors: &dyn VectorSearch, search: &NearestSearch) -> Result<Self, MvccError> {
        let distance = vectors.distance_to(search).map_err(MvccError::Pushdown)?;
        Ok(TopKNearestEntries {
            max_entries: search.count as usize,
            distance_to_query: distance,
            heap: BinaryHeap::new(),
        })
    }

    /// Keeps the entry if it is among the `max_entries` nearest so far, and then drops the farthest if there are too
    /// many.
    fn insert_if_nearer(&mut self, key: &[u8], value: &[u8]) {
        let Some(distance) = (self.distance_to_query)(value) else { return };
        // These integers have the order of the floating-point numbers.
        let rank = if distance.is_sign_negative() { !distance.to_bits() } else { distance.to_bits() | (1 << 31) };

        if self.heap.len() >= self.max_entries {
            if self.heap.peek().is_none_or(|(farthest, ..)| *farthest <= rank) {
                return;
            }
            self.heap.pop();
        }
        self.heap.push((rank, Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
    }

    fn size_bytes(&self) -> u64 {
        self.heap.iter().map(|(_, key, value)| (key.len() + value.len()) as u64).sum()
    }

    /// Returns the entries as a page of a scan, which is in key order.
    fn into_page(self, end: PageEnd) -> Reply {
        let mut pairs = Vec::from_iter(self.heap.into_iter().map(|(_, key, value)| KeyValue { key, value }));
        pairs.sort_unstable_by(|left, right| left.key.cmp(&right.key));
        page_reply(end, pairs.len() as u64, pairs)
    }
}

impl RequestContext<'_> {
    /// Returns the nearest entries of the first part of `range`. A store without vector search returns all of them.
    pub(in crate::service) fn nearest_neighbour_page(
        &self,
        snapshot: &RegionSnapshot,
        range: &KeyRange,
        request: &ScanRequest,
        search: &NearestSearch,
    ) -> Reply {
        let page = match self.inner.vector_search.get() {
            Some(vectors) => self.search_nearest(&**vectors, snapshot, range, request, search),
            None => Ok(self.scan_engine_page(snapshot, range, request)),
        };
        page.unwrap_or_else(|fault| scan_error_reply(fault.into()))
    }

    /// Serves a request that only starts to build the graph for `range`. The reply has no entries, so any replica may
    /// do this, even a lagging one.
    pub(in crate::service) async fn warm_vector_graph(
        &self,
        range: &KeyRange,
        index: &[u8],
    ) -> Result<Reply, RegionError> {
        let snapshot = self.snapshot_for_cache_warming(range).await?;
        let is_building = match self.inner.vector_search.get() {
            Some(vectors) => self.start_graph_build_if_needed(&**vectors, &snapshot, range, index),
            None => Ok(false),
        };
        Ok(match is_building {
            Ok(is_building) => page_reply(PageEnd::Done, u64::from(is_building), Vec::new()),
            Err(fault) => scan_error_reply(fault.into()),
        })
    }

    /// Returns a page of the entries of `range` that are nearest to the query: from a graph if one can answer, and
    /// otherwise by comparing every entry.
    fn search_nearest(
        &self,
        vectors: &dyn VectorSearch,
        snapshot: &RegionSnapshot,
        range: &KeyRange,
        request: &ScanRequest,
        search: &NearestSearch,
    ) -> Result<Reply, MvccError> {
        self.start_graph_build_if_needed(vectors, snapshot, range, &search.index)?;

        let read_ts = Timestamp(request.read_ts);
        let bypass = self.locks_bypassed_by(request);
        let mut nearest = TopKNearestEntries::new(vectors, search)?;

        if let Some((part, keys)) = self.search_graph(range, read_ts, search, &mut nearest) {
            // The graph cannot answer for these keys, so they are read at the snapshot.
            let reader = Reader::for_keys(&*snapshot.engine, &keys);
            for key in &keys {
                match reader.read(key, read_ts, &bypass)? {
                    Ok(Some(value)) => nearest.insert_if_nearer(key, &value),
                    Ok(None) => {}
                    Err(lock) => return Ok(page_reply(PageEnd::Locked(lock), 0, Vec::new())),
                }
            }

            if nearest.size_bytes() <= MAX_PAGE_BYTES {
                let end = if part.end == range.end { PageEnd::Done } else { PageEnd::More(part.end) };
                return Ok(nearest.into_page(end));
            }
            nearest.heap.clear();
        }

        // No graph can answer, or its answer is too large for one page: compare every entry.
        let (end, _) = scan_page(&*snapshot.engine, range, scan_spec_of(request), &bypass, |key, value| {
            nearest.insert_if_nearer(key, value);
            Ok(())
        })?;
        Ok(nearest.into_page(end))
    }

    /// Searches the graph that covers the first part of `range`, for a read at `read_ts`. Returns that part, and its
    /// keys for which the graph cannot answer, in order. `None` if no graph can answer at all.
    fn search_graph(
        &self,
        range: &KeyRange,
        read_ts: Timestamp,
        search: &NearestSearch,
        nearest: &mut TopKNearestEntries,
    ) -> Option<(KeyRange, Vec<Bytes>)> {
        let cache = &self.inner.caches.vector_graphs;
        let now = self.inner.clock.now();
        let (id, graph, graph_range) = {
            let mut cache = cache.lock();
            let (id, graph, graph_range) = cache.find(&search.index, &range.start, now)?;
            (id, Arc::clone(graph), graph_range.clone())
        };
        let part = graph_range.intersect(range)?;

        // From time to time, a background task takes the changed keys into the graph. This search does not wait for it.
        let is_due = cache.lock().begin_update(id, &part, now);
        if is_due {
            self.start_graph_update(id, Arc::clone(&graph), part.clone());
        }
        if search.count > MAX_GRAPH_SEARCH_RESULTS {
            return None;
        }

        // Hold the graph while the changed keys are listed. A key that is written later then keeps its present version
        // in the graph until the search has ended.
        let graph = graph.read();
        let mut keys = cache.lock().changed(id, &part)?;
        keys.extend(graph.recently_written_keys.newer_than(read_ts, &part)?);
        keys.sort_unstable();
        keys.dedup();

        // The graph must skip the changed keys and those outside `part`. If there are none, it needs no filter.
        let is_current = |key: &[u8]| part.contains(key) && keys.binary_search_by(|other| other[..].cmp(key)).is_err();
        let accepts = (part != graph_range || !keys.is_empty()).then_some::<KeyTest<'_>>(&is_current);
        graph.vector_graph.search(search, accepts, &mut |key, value| nearest.insert_if_nearer(key, value)).ok()?;
        Some((part, keys))
    }

    /// Starts to build the graph for this region's part of the index that contains `range`, if it needs one. Returns
    /// whether that graph is still to come.
    fn start_graph_build_if_needed(
        &self,
        vectors: &dyn VectorSearch,
        snapshot: &RegionSnapshot,
        range: &KeyRange,
        index: &[u8],
    ) -> Result<bool, MvccError> {
        let index_range = keyspace::split_prefix(&range.start).and_then(|(space, table, id, _)| {
            keyspace::index_range(space, table, id).intersect(&snapshot.region.range)
        });
        let Some(index_range) = index_range.filter(|index_range| !index_range.end.is_empty()) else { return Ok(false) };

        let cache = &self.inner.caches.vector_graphs;
        let now = self.inner.clock.now();
        let need = cache.lock().need(index, &index_range, now);
        if need != GraphBuildDecision::Build {
            return Ok(need == GraphBuildDecision::Wait);
        }
        if !should_build_graph(snapshot, &index_range)? {
            return Ok(false);
        }

        let vectors = vectors.graph(index).map_err(MvccError::Pushdown)?;
        let graph = Arc::new(RwLock::new(CachedVectorGraph {
            vector_graph: vectors,
            recently_written_keys: RecentVersions::default(),
        }));
        let mut cache = cache.lock();
        // Another search may have started the build in the meantime.
        if cache.need(index, &index_range, now) == GraphBuildDecision::Build {
            let id = cache.begin_build(Arc::clone(&graph), index, &index_range, now);
            drop(cache);
            self.start_graph_build(id, graph, index_range);
        }
        Ok(true)
    }
}

/// Returns whether `range` has enough entries for a graph, or so many deleted ones that a scan is slow.
fn should_build_graph(snapshot: &RegionSnapshot, range: &KeyRange) -> Result<bool, MvccError> {
    let mut entries = 0;
    let walk = Reader::new(&*snapshot.engine).committed(range, Timestamp::MAX, 0, |_, _| {
        entries += 1;
        Ok(entries < MIN_VECTORS_FOR_GRAPH)
    })?;
    Ok(entries >= MIN_VECTORS_FOR_GRAPH || walk.is_some_and(|walk| walk.range != *range))
}
