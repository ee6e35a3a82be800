//! Databases. Pure logic, without I/O.
//!
//! A database's record belongs to the cluster part of the catalog, which every snapshot has. The records of its tables
//! and other objects are keyed by its id, and only its own snapshot has them.

use prost::Message;

use crate::{envelope::record_of, error::SqlResult};

/// The database id of a snapshot that has only the cluster part.
pub const NONE: u32 = 0;
/// The id of the database `postgres`, as in PostgreSQL.
pub const FIRST: u32 = 5;
pub(crate) const TEMPLATE1: u32 = 1;
pub(crate) const TEMPLATE0: u32 = 4;
/// The last storage id below those of temporary tables.
pub(crate) const LAST_PERMANENT_STORAGE_ID: u64 = (1 << 47) - 1;

/// A database of the cluster, with the properties that `pg_database` shows.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Database {
    /// `pg_database.oid`.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// The database's name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Whether the database is a template (`pg_database.datistemplate`).
    #[prost(bool, tag = "3")]
    pub is_template: bool,
    /// Whether clients may connect to the database (`pg_database.datallowconn`).
    #[prost(bool, tag = "4")]
    pub connects: bool,
    /// The maximum number of sessions on each node; `None` for no limit.
    #[prost(sint32, optional, tag = "5")]
    pub connection_limit: Option<i32>,
    /// The text set by COMMENT ON DATABASE.
    #[prost(string, optional, tag = "6")]
    pub comment: Option<String>,
    /// The locale, as `DatabaseLocale::stored` gives it. Empty for the default locale.
    #[prost(string, repeated, tag = "7")]
    pub locale: Vec<String>,
    /// The storage id of the database's large objects.
    #[prost(uint64, tag = "8")]
    pub large_objects: u64,
}

impl Database {
    /// Returns true for a built-in database, which can be neither dropped nor renamed.
    pub fn is_fixed(&self) -> bool {
        [FIRST, TEMPLATE1, TEMPLATE0].contains(&self.id)
    }
}

/// Decodes a database's record. Fails with XX001 if it is corrupt or has another format version.
pub fn decode(bytes: &[u8]) -> SqlResult<Database> {
    record_of(bytes)
}

/// A transaction's change to a database's record. `None` means that the record does not exist.
#[derive(Clone, Debug)]
pub struct DatabaseChange {
    /// The record that the transaction read. The commit fails with 40001 if the stored record differs by then.
    pub before: Option<Database>,
    /// The record that the transaction writes, or `None` to drop the database with all its records.
    pub after: Option<Database>,
}
