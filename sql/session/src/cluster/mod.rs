//! The schema `flaredb`: the cluster as tables, as PD knows it when the statement runs.
//!
//! ```text
//!   flaredb.regions        a row a region: borders (decoded too), table and index, leader, size, load, what PD does with it,
//!                          its placement policy and what breaks it
//!   flaredb.placement      the placement policies of the cluster, of the system tables, and of tables that set or inherit one
//!   flaredb.region_peers   a row a replica: store, role, how far behind
//!   flaredb.stores         a row a store
//!   flaredb.operators      what PD is doing, and has done lately
//!   flaredb.locks          a row for each row lock that is held or waited for (pg_locks has the same, in PostgreSQL's words)
//!   flaredb.transactions   a row for each transaction that a session of any node has open (pg_stat_activity has the sessions)
//!   flaredb.statements     a row for each kind of statement that has run, while some database has pg_stat_statements
//!   flaredb.jobs           a row for each background job of any node that runs, or has ended lately
//! ```
//!
//! Unlike the system tables of `catalog` they are not part of a catalog snapshot: their rows are fetched when a statement runs.

mod jobs;
mod locks;
mod rows;
mod sessions;
mod statements;

pub use rows::fetch;

use catalog::system::cluster::View;
