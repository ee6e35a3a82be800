//! The stored fields of the objects that have no [SQL definition](pg::ObjectKind::has_sql_definition): publications,
//! their tables, subscriptions, event triggers, and extensions that are installed from scripts.
//!
//! A descriptor's `tables` and `objects` hold what such an object refers to:
//!
//! | kind | `tables` | `objects` | `schema` |
//! | --- | --- | --- | --- |
//! | `PublishedTable` | the table | the publication | |
//! | `PublishedSchema` | | the publication | the published schema |
//! | `EventTrigger` | | the function | |

use std::collections::BTreeMap;

use prost::{Message, Oneof};

use crate::role::acl::Acl;

/// The fields that only one kind of object has.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum Properties {
    /// The fields of a publication.
    #[prost(message, tag = "20")]
    Publication(Publication),
    /// The fields of a table's membership in a publication.
    #[prost(message, tag = "21")]
    PublishedTable(PublishedTable),
    /// The fields of an event trigger.
    #[prost(message, tag = "22")]
    EventTrigger(EventTrigger),
    /// The fields of a subscription.
    #[prost(message, tag = "38")]
    Subscription(Subscription),
    /// The fields of an extension that is not built in.
    #[prost(message, tag = "39")]
    ScriptExtension(ScriptExtension),
}

impl Properties {
    /// Returns the text of COMMENT ON; empty if there is none.
    pub fn comment(&self) -> &str {
        match self {
            Properties::Publication(publication) => &publication.comment,
            Properties::EventTrigger(trigger) => &trigger.comment,
            Properties::Subscription(subscription) => &subscription.comment,
            Properties::PublishedTable(_) | Properties::ScriptExtension(_) => "",
        }
    }
}

/// A row of `pg_publication`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Publication {
    /// True for FOR ALL TABLES.
    #[prost(bool, tag = "1")]
    pub all_tables: bool,
    /// Whether INSERT is published.
    #[prost(bool, tag = "2")]
    pub insert: bool,
    /// Whether UPDATE is published.
    #[prost(bool, tag = "3")]
    pub update: bool,
    /// Whether DELETE is published.
    #[prost(bool, tag = "4")]
    pub delete: bool,
    /// Whether TRUNCATE is published.
    #[prost(bool, tag = "5")]
    pub truncate: bool,
    /// Whether the changes of a partition are published as those of its topmost published ancestor.
    #[prost(bool, tag = "6")]
    pub via_root: bool,
    /// The text of COMMENT ON; empty if there is none.
    #[prost(string, tag = "7")]
    pub comment: String,
    /// Whether the stored generated columns of a table without a column list are published.
    #[prost(bool, tag = "8")]
    pub generated_columns: bool,
}

/// A row of `pg_publication_rel`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PublishedTable {
    /// The ids of the columns in the column list, ascending; empty if there is no list.
    #[prost(uint32, repeated, tag = "1")]
    pub columns: Vec<u32>,
    /// The row filter, with the present names of its columns and without the table's name.
    #[prost(string, optional, tag = "2")]
    pub filter: Option<String>,
    /// The ids of the columns that the row filter reads.
    #[prost(uint32, repeated, tag = "3")]
    pub filter_columns: Vec<u32>,
}

/// A row of `pg_subscription`.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct Subscription {
    /// The libpq connection string of the publisher. It may hold a password.
    #[prost(string, tag = "1")]
    pub connection: String,
    /// The names of the publications.
    #[prost(string, repeated, tag = "2")]
    pub publications: Vec<String>,
    /// The name of the replication slot on the publisher. An enabled subscription has one.
    #[prost(string, optional, tag = "3")]
    pub slot_name: Option<String>,
    /// Whether a worker is to run.
    #[prost(bool, tag = "4")]
    pub enabled: bool,
    /// Whether a conflict disables the subscription.
    #[prost(bool, tag = "5")]
    pub disable_on_error: bool,
    /// The commit LSN of a remote transaction whose changes are not to be applied; 0 if there is none.
    #[prost(uint64, tag = "6")]
    pub skip_lsn: u64,
    /// The option `binary`. Values arrive as text in either case.
    #[prost(bool, tag = "7")]
    pub binary: bool,
    /// The option `streaming`. Transactions arrive after their commit in either case.
    #[prost(bool, tag = "8")]
    pub streaming: bool,
    /// The option `synchronous_commit`. Commits are durable with any value.
    #[prost(string, tag = "9")]
    pub synchronous_commit: String,
    /// The text of COMMENT ON; empty if there is none.
    #[prost(string, tag = "10")]
    pub comment: String,
    /// Whether the option `streaming` is `parallel`, which is only shown.
    #[prost(bool, tag = "11")]
    pub parallel: bool,
    /// The opposite of the option `password_required`, which does not apply to superusers.
    #[prost(bool, tag = "12")]
    pub password_optional: bool,
    /// True for `origin = none`: the publisher is to leave out what it has itself received by replication.
    #[prost(bool, tag = "13")]
    pub only_local: bool,
    /// Whether the code of the tables runs as the subscription's owner, and not as the owner of each table.
    #[prost(bool, tag = "14")]
    pub run_as_owner: bool,
}

impl std::fmt::Debug for Subscription {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subscription").field("publications", &self.publications).finish_non_exhaustive()
    }
}

/// A row of `pg_event_trigger`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EventTrigger {
    /// The [name](analyzer::ddl::DdlEvent::name) of the event.
    #[prost(string, tag = "1")]
    pub event: String,
    /// The command tags for which the trigger fires, in upper case; empty for all.
    #[prost(string, repeated, tag = "2")]
    pub tags: Vec<String>,
    /// The letter of `evtenabled`: `O` (origin), `R` (replica), `A` (always) or `D` (disabled).
    #[prost(uint32, tag = "3")]
    pub enabled: u32,
    /// The text of COMMENT ON; empty if there is none.
    #[prost(string, tag = "4")]
    pub comment: String,
}

/// An extension that was installed from [its own files](crate::snapshot::extension_files).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ScriptExtension {
    /// The installed version.
    #[prost(string, tag = "1")]
    pub version: String,
    /// The parameter `relocatable` of the control file.
    #[prost(bool, tag = "2")]
    pub relocatable: bool,
    /// The names of the extensions that it requires.
    #[prost(string, repeated, tag = "3")]
    pub requires: Vec<String>,
    /// What its scripts have created, and what ALTER EXTENSION has added.
    #[prost(message, repeated, tag = "4")]
    pub members: Vec<Member>,
    /// The members whose contents pg_dump writes.
    #[prost(message, repeated, tag = "5")]
    pub dumped: Vec<DumpedRelation>,
    /// Whether one of its scripts runs. No committed descriptor says so.
    #[prost(bool, tag = "6")]
    pub is_running: bool,
    /// Those of `requires` that must stay in their schemas.
    #[prost(string, repeated, tag = "7")]
    pub no_relocate: Vec<String>,
    /// For `postgis`, the rows that users have added to `spatial_ref_sys`, ordered by SRID.
    #[prost(message, repeated, tag = "8")]
    pub reference_systems: Vec<ReferenceSystem>,
}

/// What the functions of `postgis` need of a row of `spatial_ref_sys`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReferenceSystem {
    /// The column `srid`.
    #[prost(int32, tag = "1")]
    pub srid: i32,
    /// The column `auth_srid`, if it names a built-in system of the EPSG.
    #[prost(int32, optional, tag = "2")]
    pub epsg_code: Option<i32>,
    /// The column `proj4text`; empty for NULL.
    #[prost(string, tag = "3")]
    pub proj_text: String,
    /// Whether the column `srtext` has a definition.
    #[prost(bool, tag = "4")]
    pub has_wkt: bool,
}

impl ScriptExtension {
    /// Returns whether the table, sequence or object with this id is a member.
    pub fn has_member(&self, id: u32) -> bool {
        self.members.iter().any(|member| member.id == id)
    }
}

/// A table, sequence or object that belongs to an extension.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Member {
    /// The id of the descriptor.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// The privileges after the last GRANT or REVOKE of a script (`pg_init_privs`); `None` if there was none.
    #[prost(message, optional, tag = "2")]
    pub initial_acl: Option<Acl>,
    /// The same for a relation's columns, by `attnum`.
    #[prost(btree_map = "uint32, message", tag = "3")]
    pub initial_column_acls: BTreeMap<u32, Acl>,
}

/// An element of `pg_extension.extconfig`, with that of `extcondition`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DumpedRelation {
    /// The id of the table or sequence.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// The WHERE clause that selects the rows; empty for all.
    #[prost(string, tag = "2")]
    pub condition: String,
}
