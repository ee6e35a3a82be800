//! Reads: `get` and `spans` on the leader, `follower_read` and `read_barrier` on any replica.
//!
//! `index_lookup` adds rows to a read of index entries. `size` and `hibernated_regions` report on ranges and regions.

mod follower_read;
pub(super) mod get;
mod hibernated_regions;
pub(super) mod index_lookup;
mod read_barrier;
mod size;
pub(super) mod spans;
