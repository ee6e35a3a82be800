//! What a store keeps in memory to answer reads without its engine. Pure logic, without I/O.
//!
//! - [`row_cache`]: the newest versions of recently read keys, for point reads and short scans.
//! - [`blocks`]: rows in columns, for pushed-down scans.
//! - [`graphs`]: the graphs of vector indexes, for nearest-neighbour searches.
//!
//! Each follows the writes of the engine, and none knows the others. `service/caches` fills them and reads from them.

pub mod blocks;
pub mod graphs;
pub mod row_cache;
