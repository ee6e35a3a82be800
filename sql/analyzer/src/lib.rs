//! The analyser: turns a parsed statement into a typed tree, and a typed tree back into SQL text.
//!
//! ```text
//!   ParsedStatement ── analyse ──► Query ── rewrite ──► Query ── finish ──► Statement
//!                     scope, expr,         rules, views,        default arguments,
//!                     resolve, query,      defaults, policies,  lowering, checks
//!                     write, collate       privileges
//! ```
//!
//! The crate is pure. It reads one `Catalog` and one `SessionSnapshot`, and records each name that it looks up. The
//! state of an analysis is an [`Analyzer`], whose methods are spread over the folders.

mod analyzer;
mod builtin_operator;
mod collate;
mod copy_from;
mod ctid_scans;
pub mod ddl;
pub mod define;
pub mod deparse;
mod expr;
mod lookups;
mod narrow;
mod place;
mod query;
pub mod references;
mod remote_rows;
mod resolve;
mod rewrite;
mod routine;
mod row_filter;
mod scope;
pub mod statement;
mod syntax;
pub mod table;
mod write;

pub use self::analyzer::{Analyzer, ExpressionScope, Parameters, Precedence, Variables};
pub use self::builtin_operator::builtin_operator;
pub use self::lookups::{Lookup, Lookups, clock_probe_shift};
pub use self::place::Place;
pub use self::remote_rows::REMOTE_ROWS;
pub use self::resolve::{Coercion, KeyEquality, SortOperators, is_polymorphic};
pub use self::routine::{FunctionCall, locate_in_statement, standard_statements};
pub use self::{
    copy_from::CopyFrom,
    rewrite::RuleBody,
    statement::{Analysis, analyze},
    write::stored_rows::{PastInput, StoredColumn, StoredForm, StoredRows},
};
