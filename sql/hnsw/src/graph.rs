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
use kv::{EntrySink, KeyTest, VectorGraph};
use proto::wire::NearestSearch;
use table::codec::vector::{value_with, vector_in};
use usearch::{Index, IndexOptions, MetricKind, ScalarKind};

use crate::{
    kernel::sum_of,
    space::{BAD_QUERY, Space},
};

/// The number of central nodes that stay unlinked. Comparing them costs a few percent of a search.
const UNLINKED_NODES: usize = 32;
/// The number of searches that can run on one graph at once. USearch refuses more, and `kv` then compares every entry.
const MAX_SEARCHES: usize = 64;
/// A search with more candidates than this compares all nodes instead of following links.
const MAX_BREADTH: usize = 4096;
/// The most nodes that a comparison of all nodes may rank. USearch takes quadratic time for that.
const MAX_RANKED: usize = 32_768;
/// A search returns twice the entries that it is asked for, and this many more, because it ranks them by their codes.
const SPARE_ENTRIES: usize = 8;
/// The number of nodes for which a new graph has room.
const FIRST_CAPACITY: usize = 1024;
/// The memory of a node besides its point and its lowest layer of links, in bytes.
const NODE_OVERHEAD_BYTES: usize = 128;
/// The memory of an entry besides its key, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 160;

/// A node that is not in USearch's index.
struct UnlinkedNode {
    number: usize,
    point: Vec<u8>,
    coordinates: Vec<f32>,
}

/// The distance of a node from the query, and the node's number.
type Neighbour = (f32, usize);

/// The graph of one key range of a vector index. Nodes are never deleted: one without entries still guides searches.
pub(crate) struct Graph {
    space: Space,
    /// The linked nodes, by their numbers.
    linked_index: Index,
    unlinked_nodes: Vec<UnlinkedNode>,
    /// The mean of the coordinates of all nodes.
    centre: Vec<f32>,
    /// For each node, the keys of the entries with its point.
    keys: Vec<Vec<Bytes>>,
    /// The node of each vector, by a hash with a secret key. Two vectors of a region practically never share one.
    node_by_hash: HashMap<u64, usize>,
    /// For each entry, its node and its position among that node's keys.
    entry_positions: HashMap<Bytes, (usize, usize)>,
    key_bytes: usize,
    /// The number of nodes that have entries.
    live_nodes: usize,
}

impl Graph {
    /// Creates an empty graph.
    pub fn new(space: Space) -> Result<Self, String> {
        // To USearch a point is a string of bytes, which only `distance` interprets.
        let dimensions = space.point_bytes();
        let options = IndexOptions {
            dimensions,
            metric: MetricKind::L2sq,
            quantization: ScalarKind::U8,
            connectivity: space.index.links as usize,
            expansion_add: space.index.build_breadth as usize,
            // A search keeps at least as many candidates as it asks for, so each one can choose its own breadth.
            expansion_search: 1,
            multi: false,
        };
        let mut linked = Index::new(&options).map_err(|error| error.to_string())?;

        #[allow(unsafe_code)]
        // SAFETY: USearch passes two vectors of the index's dimensions and scalar kind, valid during the call.
        let distance = move |left: *const u8, right: *const u8| unsafe {
            space.distance(std::slice::from_raw_parts(left, dimensions), std::slice::from_raw_parts(right, dimensions))
        };
        linked.change_metric::<u8>(Box::new(distance));
        linked.reserve_capacity_and_threads(FIRST_CAPACITY, MAX_SEARCHES).map_err(|error| error.to_string())?;

        Ok(Graph {
            space,
            linked_index: linked,
            unlinked_nodes: Vec::new(),
            centre: vec![0.0; space.index.dimensions as usize],
            keys: Vec::new(),
            node_by_hash: Default::default(),
            entry_positions: Default::default(),
            key_bytes: 0,
            live_nodes: 0,
        })
    }

    /// Returns the node with this vector, and adds it if there is none. `None` if the vector cannot be a point.
    fn find_or_add_node(&mut self, vector: &[u8]) -> Result<Option<usize>, String> {
        let hash = self.node_by_hash.hasher().hash_one(vector);
        if let Some(node) = self.node_by_hash.get(&hash) {
            return Ok(Some(*node));
        }
        let Some((point, coordinates)) = self.space.point(vector).zip(self.space.coordinates(vector)) else {
            return Ok(None);
        };

        let number = self.keys.len();
        self.node_by_hash.insert(hash, number);
        self.keys.push(Vec::with_capacity(1));

        let weight = 1.0 / self.keys.len() as f32;
        for (mean, coordinate) in self.centre.iter_mut().zip(&coordinates) {
            *mean += (coordinate - *mean) * weight;
        }

        self.unlinked_nodes.push(UnlinkedNode { number, point, coordinates });
        self.link_least_central()?;
        Ok(Some(number))
    }

    fn link_least_central(&mut self) -> Result<(), String> {
        if self.unlinked_nodes.len() <= UNLINKED_NODES {
            return Ok(());
        }

        // Zero counts as central in any case, because the mean is misleading while sorted data is loaded.
        let offset = |node: &UnlinkedNode| {
            if node.coordinates.iter().all(|coordinate| *coordinate == 0.0) {
                0.0
            } else {
                sum_of(&node.coordinates[..], &self.centre[..], |a, b| (a - b) * (a - b))
            }
        };
        let offsets = self.unlinked_nodes.iter().map(offset).enumerate();
        let farthest = offsets.max_by(|left, right| left.1.total_cmp(&right.1)).map_or(0, |(at, _)| at);
        let node = self.unlinked_nodes.swap_remove(farthest);

        if self.linked_index.size() >= self.linked_index.capacity() {
            let capacity = 2 * self.linked_index.capacity();
            self.linked_index
                .reserve_capacity_and_threads(capacity, MAX_SEARCHES)
                .map_err(|error| error.to_string())?;
        }
        self.linked_index.add(node.number as u64, &node.point[..]).map_err(|error| error.to_string())
    }

    /// Returns about the `breadth` nearest linked nodes that pass `test`, by following links.
    fn search_approximate(
        &self,
        query: &[u8],
        breadth: usize,
        test: Option<&dyn Fn(usize) -> bool>,
    ) -> Result<Vec<Neighbour>, String> {
        let matches = match test {
            Some(test) => self.linked_index.filtered_search(query, breadth, |node| test(node as usize)),
            None => self.linked_index.search(query, breadth),
        };
        matches.map(to_neighbours).map_err(|error| error.to_string())
    }

    /// Returns at least the `result_count` nearest linked nodes that pass `test`, by comparing all of them.
    fn search_exact(
        &self,
        query: &[u8],
        result_count: usize,
        test: &dyn Fn(usize) -> bool,
    ) -> Result<Vec<Neighbour>, String> {
        let mut ranked = result_count;
        while ranked <= MAX_RANKED {
            let mut neighbours =
                self.linked_index.exact_search(query, ranked).map(to_neighbours).map_err(|error| error.to_string())?;
            neighbours.retain(|(_, node)| test(*node));
            if neighbours.len() >= result_count || ranked >= self.linked_index.size() {
                return Ok(neighbours);
            }
            ranked *= 4;
        }
        Err("too few of the nearest nodes have entries".to_owned())
    }

    /// Returns the value of the entries at a node.
    fn value_at(&self, number: usize) -> Result<Vec<u8>, String> {
        if let Some(node) = self.unlinked_nodes.iter().find(|node| node.number == number) {
            return Ok(value_with(self.space.vector(&node.point)));
        }
        let mut point = vec![0_u8; self.space.point_bytes()];
        match self.linked_index.get(number as u64, &mut point[..]).map_err(|error| error.to_string())? {
            1 => Ok(value_with(self.space.vector(&point))),
            _ => Err("a node is missing from its graph".to_owned()),
        }
    }

    fn remove(&mut self, key: &[u8]) {
        let Some((node, position)) = self.entry_positions.remove(key) else { return };
        let keys = &mut self.keys[node];
        keys.swap_remove(position);
        if let Some(moved) = keys.get(position) {
            self.entry_positions.insert(moved.clone(), (node, position));
        }
        self.live_nodes -= usize::from(keys.is_empty());
        self.key_bytes -= key.len();
    }
}

fn to_neighbours(found: usearch::ffi::Matches) -> Vec<Neighbour> {
    found.distances.into_iter().zip(found.keys).map(|(distance, node)| (distance, node as usize)).collect()
}

impl VectorGraph for Graph {
    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        self.remove(key);
        let Some(vector) = value.and_then(vector_in) else { return Ok(()) };
        let Some(node) = self.find_or_add_node(vector)? else { return Ok(()) };

        let key = Bytes::copy_from_slice(key);
        let keys = &mut self.keys[node];
        self.live_nodes += usize::from(keys.is_empty());
        self.key_bytes += key.len();
        self.entry_positions.insert(key.clone(), (node, keys.len()));
        keys.push(key);
        Ok(())
    }

    fn search(&self, search: &NearestSearch, accepts: Option<KeyTest<'_>>, offer: EntrySink<'_>) -> Result<(), String> {
        let query = self.space.point(&search.query).ok_or(BAD_QUERY)?;
        let keys_at = |node: usize| {
            self.keys.get(node).into_iter().flatten().filter(move |key| accepts.is_none_or(|test| test(&key[..])))
        };
        let has_keys = |node: usize| keys_at(node).next().is_some();

        // USearch gives a node fewer links than pgvector does. To reach its recall, keep 1.5 times the candidates.
        let breadth = search.breadth.saturating_add(search.breadth / 2);
        let count = search.count as usize;
        let breadth = breadth.max(search.count) as usize;
        let mut result_count = 2 * count + SPARE_ENTRIES;

        let mut nodes = if breadth > MAX_BREADTH {
            self.search_exact(&query, result_count, &has_keys)?
        } else if accepts.is_some() || self.live_nodes < self.keys.len() {
            self.search_approximate(&query, breadth, Some(&has_keys))?
        } else {
            self.search_approximate(&query, breadth, None)?
        };

        nodes.extend(self.unlinked_nodes.iter().map(|node| (self.space.distance(&node.point, &query), node.number)));
        nodes.sort_by(|left, right| left.0.total_cmp(&right.0));

        let mut results = Vec::new();
        for (_, node) in nodes {
            let keys = Vec::from_iter(keys_at(node).take(count.min(result_count)));
            if !keys.is_empty() {
                result_count -= keys.len();
                results.push((keys, self.value_at(node)?));
            }
        }

        for (keys, value) in &results {
            for key in keys {
                offer(&key[..], &value[..]);
            }
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        let link_bytes = 2 * self.space.index.links as usize * size_of::<u32>();
        let node_bytes = self.space.point_bytes() + link_bytes + NODE_OVERHEAD_BYTES;
        self.keys.len() * node_bytes + self.entry_positions.len() * ENTRY_OVERHEAD_BYTES + self.key_bytes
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

    const DIMENSIONS: u32 = 64;

    fn graph(metric: Metric) -> Graph {
        let index = VectorIndex {
            of: VectorType::Vector,
            metric,
            dimensions: DIMENSIONS,
            links: 16,
            build_breadth: 64,
            lists: 0,
        };
        Graph::new(Space::new(index)).unwrap()
    }

    /// The value of an index entry with these elements.
    fn entry(element: impl Fn(u32) -> f32) -> Vec<u8> {
        let elements = (0..DIMENSIONS).flat_map(|at| element(at).to_be_bytes());
        value_with(&Vec::from_iter([0, DIMENSIONS as u8, 0, 0].into_iter().chain(elements)))
    }

    /// A number between 0 and 1 that depends only on the arguments.
    fn noise(row: u32, at: u32) -> f32 {
        (BuildHasherDefault::<DefaultHasher>::default().hash_one((row, at)) % 1000) as f32 / 1000.0
    }

    /// An entry whose elements are spread evenly between 0 and 1.
    fn scattered(row: u32) -> Vec<u8> {
        entry(|at| noise(row, at))
    }

    /// Returns the keys of the nearest entries, ranked as `kv` does.
    fn search(graph: &Graph, entry: &[u8], count: u32, breadth: u32) -> Vec<Bytes> {
        let query = Bytes::copy_from_slice(vector_in(entry).unwrap());
        let point = graph.space.point(&query).unwrap();

        let mut results = Vec::new();
        let mut offer = |key: &[u8], value: &[u8]| {
            let distance = graph.space.exact_distance(vector_in(value).unwrap(), &point).unwrap();
            results.push((distance, Bytes::copy_from_slice(key)));
        };

        graph.search(&NearestSearch { query, count, breadth, ..Default::default() }, None, &mut offer).unwrap();
        results.sort_by(|left, right| left.0.total_cmp(&right.0));
        results.into_iter().take(count as usize).map(|(_, key)| key).collect()
    }

    fn nearest(graph: &Graph, entry: &[u8], count: u32) -> Vec<Bytes> {
        search(graph, entry, count, 40)
    }

    #[test]
    fn vectors_with_equal_codes_are_told_apart() {
        for metric in [Metric::L2, Metric::Cosine] {
            let mut graph = graph(metric);
            let remote = |row: u32| entry(|at| 1000.0 + noise(row, at));
            (0..1000_u32).for_each(|row| graph.set(&row.to_be_bytes(), Some(&remote(row)[..])).unwrap());
            let is_found = |row: &u32| nearest(&graph, &remote(*row), 1)[0][..] == row.to_be_bytes();
            assert!((0..1000).filter(is_found).count() >= 990, "{metric:?}");
        }
    }

    #[test]
    fn duplicates_at_the_centre_hide_no_other_entry() {
        for (metric, filler) in [(Metric::L2, 0.0), (Metric::L2, 0.5), (Metric::L1, 0.5), (Metric::Cosine, 0.5)] {
            let mut graph = graph(metric);
            let duplicate = entry(|_| filler);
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
        assert_eq!(search(&graph, &scattered(0), 20, u32::MAX), found);
        assert!(!graph.needs_rebuild());
        (0..500_u32).for_each(|row| graph.set(b"one", Some(&scattered(row + 2000)[..])).unwrap());
        assert!(graph.needs_rebuild());
    }
}
