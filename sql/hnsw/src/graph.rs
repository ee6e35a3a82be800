//! One HNSW graph, with the keys of the index entries at its nodes.
//!
//! HNSW drops a link if another neighbour is nearer to its target. Two kinds of data then cut nodes off, so both are
//! kept out of USearch's index:
//!
//! - Equal vectors fill each other's neighbour lists. Here they share one node.
//! - In many dimensions, a vector near the centre of the data, such as a placeholder of zeros, is nearer to all others
//!   than they are to each other, and becomes their only neighbour. Here the most central nodes stay unlinked, and
//!   every search compares them with the query.

use std::{collections::HashMap, hash::BuildHasher};

use bytes::Bytes;
use kv::VectorGraph;
use proto::wire::NearestSearch;
use usearch::{Index, IndexOptions, MetricKind, ScalarKind};

use crate::space::{Space, squared_distance};

/// The number of central nodes that stay unlinked. Comparing them costs a few percent of a search.
const UNLINKED_NODES: usize = 32;
/// The number of searches that can run on one graph at once. USearch refuses more, and `kv` then compares every entry.
const MAX_SEARCHES: usize = 64;
/// The number of nodes for which a new graph has room.
const FIRST_CAPACITY: usize = 1024;
/// The memory of a node besides its vector and its lowest layer of links, in bytes.
const NODE_OVERHEAD_BYTES: usize = 128;
/// The memory of an entry besides its key, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 160;

/// The graph of one key range of a vector index. Nodes are never deleted: one without entries still guides searches.
pub(crate) struct Graph {
    space: Space,
    /// The linked nodes, by their numbers.
    linked: Index,
    /// The number and the point of each unlinked node.
    unlinked: Vec<(usize, Vec<f32>)>,
    /// The mean of the points of all nodes.
    centre: Vec<f32>,
    /// For each node, the keys of the entries with its point.
    keys: Vec<Vec<Bytes>>,
    /// The node of each point, by a keyed hash of the point.
    nodes: HashMap<u64, usize>,
    /// For each entry, its node and its position among that node's keys.
    places: HashMap<Bytes, (usize, usize)>,
    key_bytes: usize,
    /// The number of nodes that have entries.
    live_nodes: usize,
}

impl Graph {
    /// Creates an empty graph.
    pub fn new(space: Space) -> Result<Self, String> {
        let dimensions = space.dimensions();
        let options = IndexOptions {
            dimensions,
            metric: MetricKind::L2sq,
            quantization: ScalarKind::F32,
            connectivity: space.index.links as usize,
            expansion_add: space.index.build_breadth as usize,
            // A search keeps at least as many candidates as it asks for, so each one can choose its own breadth.
            expansion_search: 1,
            multi: false,
        };
        let mut linked = Index::new(&options).map_err(|error| error.to_string())?;
        #[allow(unsafe_code)]
        // SAFETY: USearch passes two vectors of the index's dimensions and scalar kind, valid during the call.
        let distance = move |left: *const f32, right: *const f32| unsafe {
            space.distance(std::slice::from_raw_parts(left, dimensions), std::slice::from_raw_parts(right, dimensions))
        };
        linked.change_metric::<f32>(Box::new(distance));
        linked.reserve_capacity_and_threads(FIRST_CAPACITY, MAX_SEARCHES).map_err(|error| error.to_string())?;
        let (unlinked, keys, nodes, places) = Default::default();
        let centre = vec![0.0; dimensions];
        Ok(Graph { space, linked, unlinked, centre, keys, nodes, places, key_bytes: 0, live_nodes: 0 })
    }

    /// Returns the node with this point, and adds it if there is none.
    fn node_at(&mut self, point: Vec<f32>) -> Result<usize, String> {
        // Adding zero turns -0 into 0.
        let hash = self.nodes.hasher().hash_one(Vec::from_iter(point.iter().map(|element| (*element + 0.0).to_bits())));
        let new = self.keys.len();
        let node = *self.nodes.entry(hash).or_insert(new);
        if node == new {
            self.keys.push(Vec::with_capacity(1));
            let weight = 1.0 / self.keys.len() as f32;
            self.centre.iter_mut().zip(&point).for_each(|(mean, element)| *mean += (element - *mean) * weight);
            self.unlinked.push((node, point));
            self.link_least_central()?;
        }
        Ok(node)
    }

    fn link_least_central(&mut self) -> Result<(), String> {
        if self.unlinked.len() <= UNLINKED_NODES {
            return Ok(());
        }
        // Zero counts as central in any case, because the mean is misleading while sorted data is loaded.
        let is_zero = |point: &[f32]| point.iter().all(|element| *element == 0.0);
        let offset = |point: &[f32]| if is_zero(point) { 0.0 } else { squared_distance(point, &self.centre) };
        let offsets = self.unlinked.iter().map(|(_, point)| offset(point)).enumerate();
        let farthest = offsets.max_by(|left, right| left.1.total_cmp(&right.1)).map_or(0, |(at, _)| at);
        let (node, point) = self.unlinked.swap_remove(farthest);
        if self.linked.size() >= self.linked.capacity() {
            let capacity = 2 * self.linked.capacity();
            self.linked.reserve_capacity_and_threads(capacity, MAX_SEARCHES).map_err(|error| error.to_string())?;
        }
        self.linked.add(node as u64, &point).map_err(|error| error.to_string())
    }

    fn remove(&mut self, key: &[u8]) {
        let Some((node, position)) = self.places.remove(key) else { return };
        let keys = &mut self.keys[node];
        keys.swap_remove(position);
        if let Some(moved) = keys.get(position) {
            self.places.insert(moved.clone(), (node, position));
        }
        self.live_nodes -= usize::from(keys.is_empty());
        self.key_bytes -= key.len();
    }
}

impl VectorGraph for Graph {
    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        self.remove(key);
        let Some(point) = value.and_then(|value| self.space.point_of_entry(value)) else { return Ok(()) };
        let (node, key) = (self.node_at(point)?, Bytes::copy_from_slice(key));
        let keys = &mut self.keys[node];
        self.live_nodes += usize::from(keys.is_empty());
        self.key_bytes += key.len();
        self.places.insert(key.clone(), (node, keys.len()));
        keys.push(key);
        Ok(())
    }

    fn search(&self, search: &NearestSearch, accepts: &dyn Fn(&[u8]) -> bool) -> Result<Vec<Bytes>, String> {
        let query = self.space.query(&search.query)?;
        let keys_at = |node: usize| self.keys.get(node).into_iter().flatten().filter(move |key| accepts(&key[..]));
        let breadth = search.breadth.max(search.count) as usize;
        let found = self.linked.filtered_search(&query, breadth, |node| keys_at(node as usize).next().is_some());
        let found = found.map_err(|error| error.to_string())?;
        let linked = found.distances.into_iter().zip(found.keys).map(|(distance, node)| (distance, node as usize));
        let unlinked = self.unlinked.iter().map(|(node, point)| (self.space.distance(point, &query), *node));
        let mut nodes = Vec::from_iter(linked.chain(unlinked));
        nodes.sort_by(|left, right| left.0.total_cmp(&right.0));
        Ok(nodes.into_iter().flat_map(|(_, node)| keys_at(node)).take(search.count as usize).cloned().collect())
    }

    fn bytes(&self) -> usize {
        let words = self.space.dimensions() + 2 * self.space.index.links as usize;
        let node_bytes = words * size_of::<f32>() + NODE_OVERHEAD_BYTES;
        self.keys.len() * node_bytes + self.places.len() * ENTRY_OVERHEAD_BYTES + self.key_bytes
    }

    fn needs_rebuild(&self) -> bool {
        self.keys.len() > FIRST_CAPACITY.max(2 * self.live_nodes)
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasherDefault, DefaultHasher};

    use pg::extensions::vector_index::{Metric, VectorIndex, VectorType};

    use super::*;

    const DIMENSIONS: u32 = 48;

    fn graph(metric: Metric) -> Graph {
        let index = VectorIndex {
            of: VectorType::Vector,
            metric,
            dimensions: DIMENSIONS,
            links: 16,
            build_breadth: 64,
            lists: 0,
        };
        Graph::new(Space { index }).unwrap()
    }

    /// The value of an index entry with these elements.
    fn entry(element: impl Fn(u32) -> f32) -> Vec<u8> {
        let elements = (0..DIMENSIONS).flat_map(|at| element(at).to_be_bytes());
        [50, 0, DIMENSIONS as u8, 0, 0].into_iter().chain(elements).collect()
    }

    /// An entry whose elements are spread evenly between 0 and 1.
    fn scattered(row: u32) -> Vec<u8> {
        entry(|at| (BuildHasherDefault::<DefaultHasher>::default().hash_one((row, at)) % 1000) as f32 / 1000.0)
    }

    fn nearest(graph: &Graph, entry: &[u8], count: u32) -> Vec<Bytes> {
        let search = NearestSearch { query: entry[1..].to_vec().into(), count, breadth: 40, ..Default::default() };
        graph.search(&search, &|_| true).unwrap()
    }

    #[test]
    fn duplicates_at_the_centre_hide_no_other_entry() {
        for (metric, filler) in [(Metric::L2, 0.0), (Metric::L2, 0.5), (Metric::L1, 0.5), (Metric::Cosine, 0.5)] {
            let (mut graph, duplicate) = (graph(metric), entry(|_| filler));
            for row in 0..2000_u32 {
                let value = if row < 1000 { duplicate.clone() } else { scattered(row) };
                graph.set(&row.to_be_bytes(), Some(&value[..])).unwrap();
            }
            let is_found = |row: &u32| nearest(&graph, &scattered(*row), 1)[0][..] == row.to_be_bytes();
            assert!((1000..2000).filter(is_found).count() >= 990, "{metric:?}");
            assert_eq!(nearest(&graph, &duplicate, 1000).len(), 1000);
        }
    }

    #[test]
    fn removed_entries_are_not_found() {
        let mut graph = graph(Metric::L2);
        (0..1500_u32).for_each(|row| graph.set(&row.to_be_bytes(), Some(&scattered(row / 2 * 2)[..])).unwrap());
        (0..1490_u32).for_each(|row| graph.set(&row.to_be_bytes(), None).unwrap());
        let found = nearest(&graph, &scattered(0), 20);
        assert!(found.len() == 10 && found.iter().all(|key| key[..] >= 1490_u32.to_be_bytes()[..]));
        assert!(!graph.needs_rebuild());
        (0..500_u32).for_each(|row| graph.set(b"one", Some(&scattered(row + 2000)[..])).unwrap());
        assert!(graph.needs_rebuild());
    }
}
