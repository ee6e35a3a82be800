//! Access control: what a role may do with an object (PostgreSQL manual, 5.7, 5.8 and 22). Pure logic, without I/O.
//!
//! ```text
//!   session ── roles ──► CatalogSnapshot as this user sees it ──► check(Securable, privileges)
//!                             │                                        ▲
//!                             ├─ fast path by key: only with privileges on the whole table, and without policies
//!                             ├─ other DML: `pg` lists the privileges, [`pg::authority::Authority`] checks them
//!                             └─ DDL: `ddl::authorize` before locking, `ddl::owner` for the created objects
//! ```
//!
//! A snapshot includes its user, and a plan belongs to one snapshot. So privileges are checked once per plan, not per
//! execution. GRANT, REVOKE and policy changes raise the catalog version, which every node adopts before the statement
//! returns. A snapshot that reads the past answers each check by the rule of [`past`].
//!
//! The third-party SQL analyser library (rupg) has privilege checks too. They are not used, because they lack database
//! owners, USAGE on schemas and row security.

mod authority;
mod check;
pub mod past;
pub mod roles;
mod securable;

pub use analyzer::ddl::access::Class;
pub use check::{SequenceUse, denied};
pub use securable::{SYSTEM_COLUMNS, Securable, all_privileges, default_acl};
