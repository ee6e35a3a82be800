//! Binding rewrites the SQL of a stored definition so that it always refers to the objects and constants that it
//! referred to at creation, regardless of session settings.
//!
//! ```text
//!   SELECT f(v) FROM t WHERE at > '1/2/24'            under the session's search path, time zone and DateStyle
//!   SELECT pg_object_17.f(v) FROM app.t WHERE at > '2024-01-01 15:00:00+00'       under an empty path, UTC and ISO
//!
//!   text ─┬─ sites ────── positions of names in the text ─┬─ rewrite ──► bound text
//!         └─ references ─ objects that they resolve to ───┘
//! ```
//!
//! Only names and constants are replaced in the source text. Deparsing is not an option: the rupg library's deparser
//! cannot write INSERT, UPDATE, DELETE, FOR UPDATE or COLLATE, and its output for lists of `varchar` parses to a
//! different tree. Functions and operators are identified through [alias schemas](crate::catalog::aliases).
//!
//! A rename works the same way: the text is analysed in the old catalog, and written with the names of the new one.
//! Each result is analysed again, and must have the same [`Fingerprint`]. Where the new names would change the meaning,
//! as in USING or NATURAL JOIN, aliases preserve the old names ([`RenameMode`]).

mod columns;
mod expression;
mod from_items;
mod object;
mod range_table;
mod references;
mod rewrite;
mod rule_actions;
mod rule_privileges;
mod rule_returning;
mod rule_with;
mod rules;
mod sites;
pub(crate) mod source;

pub use expression::{
    TextKind, called_function, columns_of, has_subquery, is_untyped_literal, needs_session, rename_column,
    same_expression,
};
pub use object::{BoundObject, standard_body};
pub use references::Fingerprint;
pub use rewrite::RenameMode;
pub(crate) use rewrite::full_name;
pub(crate) use rule_actions::ProductQuery;
pub(crate) use rules::RuleRewriter;
