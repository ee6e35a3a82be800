//! The catalog: which tables there are, in system tables, and this gateway's copy of it under a lease.
//!
//! ```text
//!   DDL transaction ── rows of the system tables (store.rs) ── commit ── PD: publish the new version
//!                                                                          │
//!   every gateway:  lease.rs reads journal.rs, dooms transactions that have lost their locks (fence.rs), acknowledges
//!                                                                          │
//!   the DDL is done when every live gateway has acknowledged, or its lease has run out
//! ```
//!
//! A [`CatalogSnapshot`] never changes; statements are planned against one, and a plan is good as long as its version is the
//! current one.
//!
//! | module | has |
//! | --- | --- |
//! | [`descriptor`], [`sequence`], [`object`], [`role`] | the records of tables, sequences, all other objects, and roles |
//! | [`entity`] | one view of every kind of object and of its parts, by [`Address`] |
//! | [`dependency`] | what each of them needs: `pg_depend`, and all that a DROP takes with it |
//! | [`access`] | their owners and privileges |
//! | [`placement`] | where the replicas and leaders of tables belong |
//! | [`names`] | the objects that a statement can name, as the crate `pg` wants them |
//! | [`system`] | `pg_catalog` as rows of a snapshot |
//! | [`types`], [`error`] | the values that columns hold, and errors with their SQLSTATE |
//!
//! Not here: statements, sessions, rows of users' tables, DataFusion.

pub mod access;
pub mod acl;
mod binding;
pub mod changes;
pub mod cluster;
pub mod database;
pub mod dependency;
pub mod descriptor;
pub mod directory;
pub mod entity;
mod envelope;
pub mod error;
pub mod expression;
pub mod fence;
pub mod ids;
mod invalidation;
pub mod kept_names;
pub mod learned;
pub mod lease;
pub mod links;
pub mod name;
pub mod names;
pub mod object;
pub mod oids;
pub mod placement;
pub mod planted;
pub mod protection;
pub mod record;
pub mod role;
mod role_merge;
pub mod sequence;
mod shared_map;
pub mod snapshot;
pub mod store;
pub mod system;
mod table_history;
pub mod table_locks;
pub mod types;
mod usage;

pub use database::Database;
pub use descriptor::{
    ColumnDescriptor, Identity, Table, TableDescriptor, callable::Callable, foreign_key::ForeignKeyDescriptor,
};
pub use descriptor::{annotation, callable, family, foreign_key};
pub use entity::Entity;
pub use fence::{Entered, Fence};
pub use lease::LeasedCatalog;
pub use object::{Object, ObjectDescriptor};
pub use pg::Address;
pub use role::{Role, Roles};
pub use sequence::{Sequence, SequenceDescriptor};
pub use snapshot::CatalogSnapshot;
pub use store::{garbage, journal};
