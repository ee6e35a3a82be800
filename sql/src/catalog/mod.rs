//! The catalog: which tables there are, in system tables, and this gateway's copy of it under a lease.
//!
//! ```text
//!   DDL transaction ── rows of the system tables (store.rs) ── commit ── PD: publish the new version
//!                                                                          │
//!   every gateway:  lease.rs loads it, dooms transactions that have lost their locks (fence.rs), acknowledges
//!                                                                          │
//!   the DDL is done when every live gateway has acknowledged, or its lease has run out
//! ```
//!
//! A [`CatalogSnapshot`] never changes; statements are planned against one, and a plan is good as long as its version is the
//! current one.

pub mod acl;
pub mod callable;
pub mod database;
pub mod descriptor;
pub mod family;
pub mod fence;
pub mod foreign_key;
pub mod garbage;
pub mod learned;
pub mod lease;
pub mod object;
pub mod protection;
pub mod record;
pub mod role;
pub mod sequence;
pub mod snapshot;
pub mod store;

pub use callable::Callable;
pub use database::Database;
pub use descriptor::{ColumnDescriptor, Identity, Table, TableDescriptor};
pub use fence::{Entered, Fence};
pub use foreign_key::ForeignKeyDescriptor;
pub use lease::LeasedCatalog;
pub use object::{Object, ObjectDescriptor};
pub use role::{Role, Roles};
pub use sequence::{Sequence, SequenceDescriptor};
pub use snapshot::CatalogSnapshot;
