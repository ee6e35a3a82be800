//! The catalog: the definitions of all SQL objects. It is stored in system tables, and each gateway (a node that serves
//! SQL) caches it under a lease from the placement driver (PD).
//!
//! ```text
//!   DDL transaction ── rows of the system tables (store.rs) ── commit ── PD: publish the new version
//!                                                                          │
//!   every gateway:  `lease` reads journal.rs, aborts transactions that lost their locks (fence.rs), acknowledges
//!                                                                          │
//!   the DDL is done when every live gateway has acknowledged, or its lease has run out
//! ```
//!
//! A [`CatalogSnapshot`] is one database, and is immutable. A plan is made against one, and is valid as long as that
//! snapshot's version is current.
//!
//! | module | contents |
//! | --- | --- |
//! | [`descriptor`], [`sequence`], [`object`], [`role`] | the records of tables, sequences, other objects, and roles |
//! | [`configuration`] | what ALTER SYSTEM sets: login rules, the cluster's settings, the defaults of sessions |
//! | [`database`], [`summary`] | the records of databases, and what is known of one without loading it |
//! | [`store::ids`], [`descriptor::parts`] | the oid counter, and the oids of a table's parts |
//! | [`entity`] | one type for every object or part of one, identified by an [`Address`] |
//! | [`dependency`] | dependencies between objects, for `pg_depend` and DROP |
//! | [`temporary`] | temporary objects, which usually only their session knows, and their storage |
//! | [`access`] | owners and privileges |
//! | [`publication`] | the tables that publications include, and the checks of their replica identity |
//! | [`store::decoding_notes`] | what a transaction tells logical decoding beyond its row versions |
//! | [`snapshot::placement`] | the placement of tables' replicas and leaders |
//! | [`lookup`] | the typed rows that the analyser reads: `pg::catalog::Catalog` for a snapshot |
//! | [`memory`] | what a database's catalog takes in memory |
//! | [`types`], [`error`] | the values that columns hold, and errors with their SQLSTATE |
//!
//! Not here: statements, sessions, the rows of `pg_catalog` and of users' tables, DataFusion.

pub mod access;
pub mod aging_cache;
pub mod binding;
pub mod changes;
pub mod cluster;
mod collation;
pub mod configuration;
pub mod database;
pub mod dependency;
pub mod descriptor;
pub mod entity;
pub mod envelope;
pub mod error;
pub mod fence;
pub mod indexes;
pub mod job_pause;
pub mod large_object;
pub mod lease;
pub mod lookup;
pub mod memory;
pub mod name;
pub mod object;
pub mod oids;
mod partition;
pub mod planted;
pub mod publication;
mod relation_id;
pub mod role;
pub mod sequence;
pub mod shared_map;
pub mod snapshot;
mod statistics_keys;
pub mod store;
pub mod subscription;
pub mod system_table;
mod table_code;
pub mod table_locks;
pub mod temporary;
pub mod toast;
pub mod types;
pub mod user_types;

pub use database::Database;
pub use descriptor::{
    ColumnDescriptor, Identity, Table, TableDescriptor, callable::ReferencedRoutines, foreign_key::ForeignKeyDescriptor,
};
pub use descriptor::{annotation, callable, foreign_key, relationships};
pub use entity::Entity;
pub use fence::{FenceOutcome, SchemaFence};
pub use lease::LeasedCatalog;
pub use lookup::relation::cluster_views;
pub use object::{Object, ObjectDescriptor};
pub use pg::Address;
pub use relation_id::RelationId;
pub use role::{Role, Roles};
pub use sequence::{Sequence, SequenceDescriptor};
pub use snapshot::{CatalogSnapshot, summary};
pub use store::{garbage, journal, session_ref::SessionRef};
