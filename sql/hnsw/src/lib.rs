//! The part of vector indexes that runs on a store: HNSW graphs (Malkov and Yashunin, 2016) over index entries, built
//! with the library USearch. Pure logic, without I/O.
//!
//! ```text
//!   executor ─► kv: a scan with a NearestSearch ─► Hnsw ─► graph   nodes, and the keys at each
//!                                                      ├─► space   vectors as points, and their distances
//!                                                      └─► kernel  the sums over elements
//! ```
//!
//! `kv::caches::graphs` decides when a graph is built, and which entries it takes in. This crate decodes the entries,
//! and knows the distances. They only rank candidates: the gateway computes the distances that a query returns.
//!
//! Not here: snapshots, locks, the memory budget, and the choice of an index.

mod graph;
mod kernel;
mod space;

use kv::{DistanceToQuery, VectorGraph, VectorSearch};
use proto::wire::NearestSearch;
use table::codec::vector::vector_in;

use crate::{graph::Graph, space::Space};

/// Implements `kv`'s nearest-neighbour searches.
pub struct Hnsw;

impl VectorSearch for Hnsw {
    fn graph(&self, index: &[u8]) -> Result<Box<dyn VectorGraph>, String> {
        Ok(Box::new(Graph::new(Space::decode(index)?)?))
    }

    fn distance_to(&self, search: &NearestSearch) -> Result<DistanceToQuery, String> {
        let space = Space::decode(&search.index)?;
        let query = space.point(&search.query).ok_or(space::BAD_QUERY)?;
        Ok(Box::new(move |value: &[u8]| space.exact_distance(vector_in(value)?, &query)))
    }
}
