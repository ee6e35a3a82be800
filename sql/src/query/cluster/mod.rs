//! The schema `flaredb`: the cluster as tables, as PD knows it when the statement runs.
//!
//! ```text
//!   flaredb.regions        a row a region: borders (decoded too), table and index, leader, size, load, what PD does with it
//!   flaredb.region_peers   a row a replica: store, role, how far behind
//!   flaredb.stores         a row a store
//!   flaredb.operators      what PD is doing, and has done lately
//!   flaredb.locks          a row for each row lock that is held or waited for (pg_locks has the same, in PostgreSQL's words)
//!   flaredb.transactions   a row for each transaction that a session of any node has open (pg_stat_activity has the sessions)
//!   flaredb.statements     a row for each kind of statement that has run, while some database has pg_stat_statements
//! ```
//!
//! Unlike the system tables of `catalog` they are not part of a catalog snapshot: their rows are fetched when a statement runs.

mod locks;
mod rows;
mod sessions;
mod statements;

pub use rows::fetch;

use crate::{query::catalog::table::ColumnSpec, types::PgType};

/// The schema.
pub const FLAREDB: &str = "flaredb";

/// One of its tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    /// A row a region.
    Regions,
    /// A row a replica.
    RegionPeers,
    /// A row a store.
    Stores,
    /// What PD is doing.
    Operators,
    /// Row locks.
    Locks,
    /// Open transactions.
    Transactions,
    /// Statistics of statements.
    Statements,
    /// `pg_locks`
    PgLocks,
    /// `pg_stat_activity`
    PgStatActivity,
    /// `pg_stat_progress_copy`
    CopyProgress,
    /// `pg_stat_progress_create_index`
    IndexProgress,
    /// `pg_stat_progress_cluster`: tables that are written anew.
    RewriteProgress,
}

use PgType::{Bool, Int8, Text};

impl View {
    /// The one of this name: one of `flaredb`, or of PostgreSQL's about sessions of all nodes.
    pub fn named(schema: &str, name: &str) -> Option<View> {
        Some(match (schema, name) {
            (FLAREDB, "regions") => View::Regions,
            (FLAREDB, "region_peers") => View::RegionPeers,
            (FLAREDB, "stores") => View::Stores,
            (FLAREDB, "operators") => View::Operators,
            (FLAREDB, "locks") => View::Locks,
            (FLAREDB, "transactions") => View::Transactions,
            (FLAREDB, "statements") => View::Statements,
            ("pg_catalog", "pg_stat_progress_cluster") => View::RewriteProgress,
            ("pg_catalog", "pg_locks") => View::PgLocks,
            ("pg_catalog", "pg_stat_activity") => View::PgStatActivity,
            ("pg_catalog", "pg_stat_progress_copy") => View::CopyProgress,
            ("pg_catalog", "pg_stat_progress_create_index") => View::IndexProgress,
            _ => return None,
        })
    }

    /// Columns of one of `flaredb`.
    pub fn columns(self) -> &'static [ColumnSpec] {
        match self {
            View::Regions => &[
                ("region_id", Int8),
                ("start_key", Text),
                ("end_key", Text),
                ("table_schema", Text),
                ("table_name", Text),
                ("table_names", Text),
                ("index_name", Text),
                ("start_pretty", Text),
                ("end_pretty", Text),
                ("conf_version", Int8),
                ("version", Int8),
                ("leader_store", Int8),
                ("term", Int8),
                ("applied_index", Int8),
                ("committed_index", Int8),
                ("approximate_bytes", Int8),
                ("approximate_rows", Int8),
                ("reads_per_s", Int8),
                ("writes_per_s", Int8),
                ("operator_id", Int8),
            ],
            View::RegionPeers => &[
                ("region_id", Int8),
                ("peer_id", Int8),
                ("store_id", Int8),
                ("role", Text),
                ("is_leader", Bool),
                ("is_active", Bool),
                ("entries_behind", Int8),
                ("needs_snapshot", Bool),
            ],
            View::Stores => &[
                ("store_id", Int8),
                ("address", Text),
                ("sql_address", Text),
                ("http_address", Text),
                ("state", Text),
                ("labels", Text),
                ("replicas", Int8),
                ("leaders", Int8),
                ("capacity_bytes", Int8),
                ("available_bytes", Int8),
                ("silent_ms", Int8),
                ("reads_per_s", Int8),
                ("writes_per_s", Int8),
            ],
            View::Operators => &[
                ("operator_id", Int8),
                ("region_id", Int8),
                ("rule", Text),
                ("state", Text),
                ("reason", Text),
                ("steps", Text),
                ("steps_done", Int8),
                ("outcome", Text),
                ("age_ms", Int8),
                ("ran_ms", Int8),
            ],
            View::Locks => locks::COLUMNS,
            View::Transactions => sessions::TRANSACTIONS,
            View::Statements => statements::COLUMNS,
            _ => &[],
        }
    }
}
