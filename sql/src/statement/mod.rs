//! From a client's text to statements. PURE.

pub mod as_of;
pub mod borders;
mod chains;
pub mod constraints;
pub mod copy;
pub mod create_as;
pub mod cursor;
pub mod deferrable;
pub mod inner;
pub mod locate;
pub mod materialized;
pub mod parse;
pub mod partition_columns;
pub mod regrouped;
mod respelled;
pub mod row_lock;
pub mod sequence;
pub mod split;
pub mod type_names;

use std::sync::Arc;

use catalog::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast;

pub use as_of::{Moment, NEARBY};
pub use borders::SplitStatement;
pub use constraints::ConstraintsStatement;
pub use copy::CopyStatement;
pub use create_as::CreateAs;
pub use cursor::DeclareStatement;
pub use inner::{ExplainStatement, InnerStatement, PrepareStatement};
pub use materialized::MaterializedStatement;
pub use parse::parse_one;
pub use sequence::SequenceStatement;
pub use split::split;

/// 42P02 for a text with parameters where none can have a value.
pub fn check_no_parameters(sql: &str) -> SqlResult<()> {
    match pg::first_parameter(sql) {
        None => Ok(()),
        Some((number, at)) => {
            let error = SqlError::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter ${number}"));
            Err(error.with_position(sql[..at].chars().count() as u32 + 1))
        }
    }
}

/// A parsed statement.
#[derive(Clone, Debug)]
pub enum Command {
    /// Nothing but blanks and comments.
    Empty,
    /// A statement on rows that only PostgreSQL's own grammar reads: the row engine's.
    Rows,
    /// A statement about objects that are neither tables nor sequences, which the crate `pg` runs; its tag.
    Define(&'static str),
    /// CREATE TABLE AS, SELECT INTO.
    CreateAs(Arc<CreateAs>),
    /// CREATE TABLE with LIKE.
    CreateLike(Arc<pg::CreateLike>),
    /// What sqlparser understands.
    Sql(Arc<ast::Statement>),
    /// The same at a time of the past: a query, BEGIN or SET TRANSACTION; its text without the time.
    AsOf(Arc<Moment>, Arc<ast::Statement>, Arc<str>),
    /// EXPLAIN.
    Explain(Arc<ExplainStatement>),
    /// PREPARE.
    Prepare(Arc<PrepareStatement>),
    /// DECLARE … CURSOR.
    Declare(Arc<DeclareStatement>),
    /// FETCH and MOVE.
    Fetch(Arc<pg::Fetch>),
    /// COPY.
    Copy(Arc<CopyStatement>),
    /// CREATE or ALTER SEQUENCE, which we parse ourselves.
    Sequence(Arc<SequenceStatement>),
}
