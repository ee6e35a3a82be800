//! Graphs for approximate nearest-neighbour search, one for each region of a vector index, cached in a store's memory.
//! Pure logic, without I/O.
//!
//! ```text
//!   graph     a b c d e      the newest committed entries that it has taken in
//!   changed   . b . . . f    keys that are locked, or were written since
//!   recent    . . . d . .    keys whose version in the graph is newer than the reader's snapshot
//!   a search  the graph's nearest among a, c and e; all of b, d and f, read at the snapshot ─► the nearest
//! ```
//!
//! A graph answers only for the keys whose version in it is the one that the snapshot sees. The others are read from
//! the row store, with the usual rules for locks.
//!
//! Invariant: for a key that is not marked as changed, the graph has the newest version in this store's engine. As for
//! [column blocks](crate::caches::blocks), the engine reports every write, so a graph outlives splits, merges and
//! changes of the leader. A graph is registered before the snapshot that it is built from is taken.
//!
//! A search starts the background work that builds a missing graph, or takes changed keys into one. Where no graph can
//! answer, the search compares every entry. That is the case until a graph is built, for a snapshot older than the
//! graph remembers, and for the entries that do not fit in memory.
//!
//! Graphs are never stored. The index has one plain entry for each row, so it needs nothing new for transactions,
//! splits or backups.

mod cache;
mod recent;

use proto::wire::NearestSearch;

pub(crate) use cache::{GraphBuildDecision, MAX_CHANGED_KEYS, VectorGraphCache, VectorGraphId};
pub(crate) use recent::RecentVersions;

/// The maximum number of changed keys, and of recent ones, that a search reads in addition to the graph's entries.
/// Reading them takes about ten milliseconds.
pub(crate) const MAX_KEYS_READ_OUTSIDE_GRAPH: usize = 2048;

/// Computes the distance of an index entry's value from a query. `None` if the entry has no vector to compare.
pub type DistanceToQuery = Box<dyn Fn(&[u8]) -> Option<f32>>;

/// Returns whether a search may return the entry with this key.
pub type KeyTest<'a> = &'a dyn Fn(&[u8]) -> bool;

/// Receives the key and the value of each entry that a search has found.
pub type EntrySink<'a> = &'a mut dyn FnMut(&[u8], &[u8]);

/// The part of vector indexes that runs in the store. The SQL layer implements it, and `server` wires it up.
pub trait VectorSearch: Send + Sync + 'static {
    /// Creates an empty graph. `index` is `NearestSearch.index`; a bad one is refused with the reason.
    fn graph(&self, index: &[u8]) -> Result<Box<dyn VectorGraph>, String>;
    /// Returns the function that ranks entries for `search`. A bad search is refused with the reason.
    fn distance_to(&self, search: &NearestSearch) -> Result<DistanceToQuery, String>;
}

/// An in-memory index over the entries of one key range.
pub trait VectorGraph: Send + Sync {
    /// Adds or replaces the entry of `key`, or removes it if `value` is `None`. The graph is unusable after an error.
    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String>;
    /// Passes about the `search.count` nearest entries to `offer`, and maybe more. With `accepts`, it leaves out the
    /// keys that fail this test. On an error, it has passed nothing.
    fn search(&self, search: &NearestSearch, accepts: Option<KeyTest<'_>>, offer: EntrySink<'_>) -> Result<(), String>;
    /// The graph's memory use, in bytes.
    fn bytes(&self) -> usize;
    /// Whether so many entries were removed that the graph should be built again.
    fn needs_rebuild(&self) -> bool;
}
