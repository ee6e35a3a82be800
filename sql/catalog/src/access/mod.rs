//! Access control: what a role may do with an object (PostgreSQL manual, 5.7, 5.8 and 22). PURE.
//!
//! ```text
//!   session ── Actor ──► CatalogSnapshot as this user sees it ──► check(Securable, privileges)
//!                             │                                        ▲
//!                             ├─ key plans: admitted with privileges on the whole table, and without policies
//!                             ├─ other statements on rows: `pg` lists their needs, [`pg::authority::Authority`] decides
//!                             └─ DDL: `ddl::authorize` before the locks, `ddl::owner` for what the statement has made
//! ```
//!
//! A snapshot carries its user, and a plan belongs to one snapshot. So a plan is checked once, and a run of it checks nothing.
//! GRANT, REVOKE and policies change the catalog's version: every node follows before the statement returns.
//!
//! The crates behind `pg` have checks of their own, which FlareDB does not use. They lack database owners, USAGE on schemas and row security.

mod authority;
mod check;
pub mod roles;
mod securable;

pub use check::{SequenceUse, denied};
pub use pg::access::Class;
pub use securable::{Securable, all_privileges, default_acl};
