//! Fills the caches of a store ([`crate::caches`]), and reads from them.
//!
//! State: `state` holds the caches, and `lease_registry` the read leases that the store has granted.
//! Operations: `cached_read`, `cache_fill` and `read_leases` for rows, `blocks` for columns, `nearest` and
//! `graph_tasks` for vectors, and `memory` for the node that runs them all.

mod blocks;
pub(super) mod cache_fill;
pub(super) mod cached_read;
mod graph_tasks;
pub(super) mod lease_registry;
pub(super) mod memory;
mod nearest;
mod read_leases;
pub(super) mod state;
