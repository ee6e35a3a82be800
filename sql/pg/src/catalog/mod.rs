//! What names resolve to: typed catalog rows, the trait [`Catalog`] that finds them, and the session's settings.
//!
//! ```text
//!   builtin ──────────────────────────────┐
//!   descriptor ── load ──► Definition ────┴──► Catalog ──► Arc<Type>, Arc<Function>, Arc<Relation> …
//!                          (its rows)             ▲
//!                                    type_of(oid), function(oid) …: the thread's current catalog
//! ```
//!
//! Rows refer to each other by oid, and 0 means none. They hold SQL as [`StoredSql`], never as analysed trees. A row
//! keeps its `Arc` for as long as its object is unchanged, so `Arc::ptr_eq` tells whether a look-up is still valid.
//! An enum whose values have a letter in the system tables has that letter as its discriminant.

pub mod aliases;
pub mod authority;
pub(crate) mod base_type;
pub mod builtin;
pub mod class;
mod current;
pub mod datetime;
mod definition;
pub mod extension_types;
pub mod implementations;
pub mod languages;
mod lookup;
mod memory;
mod object;
pub(crate) mod partition;
mod parts;
mod row;
pub mod session_snapshot;
mod stored_sql;
pub mod types;
pub(crate) mod zone_names;

pub use self::{
    class::*,
    current::*,
    definition::{CatalogRow, Definition, Row},
    lookup::{Analysis, Catalog, DomainCheck, Key},
    memory::MemoryCatalog,
    object::{Address, Dependency, DependencyKind, Object, ObjectKind},
    parts::{Part, PartOids},
    row::*,
    stored_sql::StoredSql,
};
