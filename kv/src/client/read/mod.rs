//! Reading: by key (`get`, which sends its requests through `point`), and by range (`scan`, `spans`).
//!
//! The other operations spare a read its trip to the leader: `cached_read`, `follower_read`, `barrier`, `leases` and
//! `index_lookup`. Their state is in `lease_table` for the client, and in `statement_cache` for one statement.

mod barrier;
mod cached_read;
mod follower_read;
mod get;
mod index_lookup;
pub(super) mod lease_table;
mod leases;
pub(super) mod point;
pub(super) mod scan;
pub(super) mod spans;
pub(super) mod statement_cache;
