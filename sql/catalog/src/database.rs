//! Databases. Pure logic, without I/O.
//!
//! A database's record belongs to the cluster part of the catalog, which every snapshot has. The records of its tables
//! and other objects are keyed by its id, and only its own snapshot has them.
//!
//! A *branch* is a database that began as a copy of another one at a past timestamp. Until it has all those rows, its
//! record has their [origin](BranchOrigin). So every gateway knows the origin before any session can read the branch.

use prost::Message;
use proto::Timestamp;

use crate::{
    envelope::record_of,
    error::{SqlError, SqlResult, SqlState},
};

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
    /// Where a branch gets the rows that it may still lack.
    #[prost(message, optional, boxed, tag = "9")]
    pub origin: Option<Box<BranchOrigin>>,
    /// For a branch that has all its rows: a timestamp after the last of them was copied. Otherwise 0.
    #[prost(uint64, tag = "10")]
    pub filled_ts: u64,
    /// For a branch of an earlier time: the latest of the databases that it continues, the oldest first. They have the
    /// same oids. The last one is the database whose privileges it has got.
    #[prost(message, repeated, tag = "11")]
    pub predecessors: Vec<Predecessor>,
    /// For such a branch, unless it is a rewind: how it becomes one.
    #[prost(message, optional, boxed, tag = "12")]
    pub pending_rewind: Option<Box<PendingRewind>>,
    /// Why its cron jobs and row-level TTL are paused: a [`PauseCause`] as its Protobuf number.
    #[prost(enumeration = "PauseCause", tag = "13")]
    pub pause_cause: i32,
}

/// Why the jobs of a database are paused. The discriminants are part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
pub enum PauseCause {
    /// They are not paused.
    None = 0,
    /// The whole cluster was restored.
    Restore = 1,
    /// The whole cluster is a fork.
    Fork = 2,
    /// The database was restored alone.
    DatabaseRestore = 3,
    /// It is a branch.
    Branch = 4,
    /// It is an ordinary copy of another database.
    Copy = 5,
    /// A dump has brought jobs into it.
    Dump = 6,
    /// A flashback has brought back rows or jobs.
    Flashback = 7,
}

/// A database whose place a branch has taken, or may take.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Predecessor {
    /// Its [`Database::id`].
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// Its [`Database::unique_id`], which is also the storage id of its large objects.
    #[prost(uint64, tag = "2")]
    pub unique_id: u64,
}

/// What a branch of the past needs to become a rewind later, when the past of its template may have expired.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PendingRewind {
    /// The names of the template, at the branch's time and when the branch was made.
    #[prost(string, repeated, tag = "1")]
    pub names: Vec<String>,
    /// The last owners of the template and of all that has values in it.
    #[prost(uint32, repeated, tag = "2")]
    pub owners: Vec<u32>,
    /// Names the objects that lack grants in a rewind too. Empty if there are none.
    #[prost(string, tag = "3")]
    pub narrowed: String,
    /// The audit settings that make up for grants which the branch lacks so far.
    #[prost(message, repeated, tag = "4")]
    pub interim_settings: Vec<InterimSetting>,
}

/// A setting of a branch that a rewind takes back, unless it has been changed meanwhile.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct InterimSetting {
    /// The oid of the role that it is for; `None`: any role.
    #[prost(uint32, optional, tag = "1")]
    pub role: Option<u32>,
    /// The setting's name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Its value in the branch.
    #[prost(string, tag = "3")]
    pub value: String,
    /// Its value after the rewind; `None` if it is then unset.
    #[prost(string, optional, tag = "4")]
    pub rewound: Option<String>,
}

/// The snapshot that a branch is filled from.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BranchOrigin {
    /// The snapshot's timestamp.
    #[prost(uint64, tag = "1")]
    pub ts: u64,
    /// A timestamp from the creation of the branch.
    #[prost(uint64, tag = "2")]
    pub created_ts: u64,
    /// The storage that was too large to be copied at once, ordered by id. It stays listed after its table is dropped,
    /// because the past of the branch has it.
    #[prost(message, repeated, tag = "3")]
    pub tables: Vec<TableOrigin>,
    /// Whether the record was restored from another cluster, which alone has the snapshot.
    #[prost(bool, tag = "4")]
    pub is_elsewhere: bool,
    /// Whether backups and the change log have the branch's rows from its creation on. Otherwise they have them once it
    /// is filled.
    #[prost(bool, tag = "5")]
    pub is_backed_up: bool,
}

/// Where the keys of one table of a branch come from.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TableOrigin {
    /// The table's storage id in the branch.
    #[prost(uint64, tag = "1")]
    pub storage_id: u64,
    /// Its storage id in the template.
    #[prost(uint64, tag = "2")]
    pub source_storage_id: u64,
    /// The ids of the indexes to copy, including those of the rows and of the long values.
    #[prost(uint32, repeated, tag = "3")]
    pub indexes: Vec<u32>,
}

impl BranchOrigin {
    /// Returns the origin of each table in the form that the KV client takes, with the table's storage id.
    pub fn of_tables(&self) -> impl Iterator<Item = (u64, kv::FillSource)> {
        self.tables.iter().map(|TableOrigin { storage_id, source_storage_id, indexes }| {
            (
                *storage_id,
                kv::FillSource { source: *source_storage_id, indexes: indexes.clone(), ts: Timestamp(self.ts) },
            )
        })
    }
}

impl Database {
    /// Returns true for a built-in database, which can be neither dropped nor renamed.
    pub fn is_fixed(&self) -> bool {
        [FIRST, TEMPLATE1, TEMPLATE0].contains(&self.id)
    }

    /// Returns a number that no other database has ever had. Unlike the oid, it is not used again.
    pub fn unique_id(&self) -> u64 {
        self.large_objects
    }

    /// Returns how a branch that may take this database's place names it.
    pub fn as_predecessor(&self) -> Predecessor {
        Predecessor { id: self.id, unique_id: self.unique_id() }
    }

    /// Returns whether this database is a rewind of `other`, or of a rewind of it.
    pub fn continues(&self, other: &Database) -> bool {
        self.pending_rewind.is_none() && self.predecessors.contains(&other.as_predecessor())
    }

    /// Returns whether this is a branch whose rows no backup has until it is filled.
    pub fn is_missing_from_backups(&self) -> bool {
        self.origin.as_ref().is_some_and(|origin| !origin.is_backed_up)
    }

    /// Returns the record as another cluster stores it. There, a branch that is still being filled is an ordinary
    /// database, unless it [has no rows](Self::is_missing_from_backups).
    #[must_use]
    pub fn without_source(mut self) -> Self {
        self.origin.take_if(|origin| origin.is_backed_up);
        if let Some(origin) = &mut self.origin {
            origin.is_elsewhere = true;
            self.connects = false;
        }
        self
    }

    /// Returns whether this is a branch whose missing rows are in another cluster.
    pub fn lacks_source(&self) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.is_elsewhere)
    }

    /// Fails with 55000 if this is a branch that is still being filled. `action` says what cannot be done meanwhile.
    pub fn check_filled(&self, action: &str) -> SqlResult<()> {
        if self.origin.is_none() {
            return Ok(());
        }

        let message = format!("cannot {action} database \"{}\", a branch that was not filled yet", self.name);
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("flaredb.jobs shows the filling, which begins after flaredb.branch_fill_delay."))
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
