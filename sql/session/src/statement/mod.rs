//! From a client's text to statements. PURE.

pub mod as_of;
pub mod borders;
pub mod chains;
pub mod copy;
pub mod cursor;
pub mod encoding;
pub mod identifier;
pub mod inner;
pub mod locate;
pub mod normalise;
pub mod parse;
pub mod regrouped;
pub mod row_lock;
pub mod split;
pub mod type_names;

use std::sync::Arc;

use catalog::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast;

pub use as_of::{Moment, NEARBY};
pub use borders::SplitStatement;
pub use copy::CopyStatement;
pub use cursor::DeclareStatement;
pub use inner::{ExplainStatement, InnerStatement, PrepareStatement};
pub use parse::parse_one;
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
    /// A statement on rows that only PostgreSQL's own grammar reads.
    Rows,
    /// A statement about objects that are neither tables nor sequences, which the crate `pg` runs; its tag.
    Define(&'static str),
    /// CREATE TABLE AS, SELECT INTO.
    CreateAs(Arc<pg::ddl::CreateTableAs>),
    /// DDL, or another statement that is not about rows and that only PostgreSQL's grammar reads. The session dispatches on its node.
    Utility(Arc<pg::Parsed>),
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
}
