//! Binding: a stored definition keeps the objects and the constants that it was made with.
//!
//! ```text
//!   SELECT f(v) FROM t WHERE at > '1/2/24'            under the session's search path, time zone and DateStyle
//!   SELECT pg_object_17.f(v) FROM app.t WHERE at > '2024-01-01 15:00:00+00'       under an empty path, UTC and ISO
//!
//!   text ─┬─ sites ────── where the parse tree has names ─┬─ rewrite ──► bound text
//!         └─ references ─ what the analyser made of them ─┘
//! ```
//!
//! Only names and constants are written anew. rupg's deparser cannot write INSERT, UPDATE, DELETE, FOR UPDATE or COLLATE, and its text
//! gives another tree for lists of `varchar`. Functions and operators are named by [alias schemas](crate::catalog::aliases).
//!
//! A rename is the same step: the text is analysed in the old catalog, and written with the names of the new one.
//! Each result is analysed again, and must have the same [`Fingerprint`]. Where the new names would change the meaning,
//! as in USING or NATURAL JOIN, aliases keep the old ones ([`RenameMode`]).

mod columns;
mod expression;
mod from_items;
mod object;
mod range_table;
mod references;
mod rewrite;
mod rule_privileges;
mod rules;
mod sites;
mod source;

pub use expression::{
    TextKind, called_function, columns_of, has_subquery, needs_session, rename_column, same_expression,
};
pub use object::{BoundObject, standard_body};
pub use references::Fingerprint;
pub use rewrite::RenameMode;
pub(crate) use rewrite::full_name;
pub(crate) use rules::BoundRules;
