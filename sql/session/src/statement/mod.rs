//! Splits and parses a client's text into statements. PURE.

pub mod as_of;
pub mod copy;
pub mod cursor;
pub mod encoding;
pub mod identifier;
pub mod inner;
pub mod locate;
pub mod namespace_grant;
pub mod normalise;
pub mod operator_chains;
pub mod parse;
pub mod precedence;
pub mod row_lock;
pub mod split;
pub mod split_points;
pub mod type_names;

use std::sync::Arc;

use catalog::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast;

pub use as_of::{AsOfTime, NEARBY};
pub use copy::CopyStatement;
pub use cursor::DeclareStatement;
pub use inner::{ExplainStatement, InnerStatement, PrepareStatement};
pub use parse::parse_one;
pub use split::split;
pub use split_points::SplitStatement;

/// Fails with 42P02 if the text has a parameter, for contexts that supply no parameter values.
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
    /// A query or DML statement that sqlparser did not parse. It cannot use the fast path and runs in the executor.
    Rows,
    /// DDL that the crate `pg` runs, for objects other than tables and sequences, with its command tag.
    Define(&'static str),
    /// CREATE TABLE AS, SELECT INTO.
    CreateAs(Arc<pg::ddl::CreateTableAs>),
    /// DDL or another utility statement, parsed by PostgreSQL's grammar. The session dispatches on its node.
    Utility(Arc<pg::ParsedStatement>),
    /// A statement parsed by sqlparser.
    Sql(Arc<ast::Statement>),
    /// A query, BEGIN or SET TRANSACTION with AS OF SYSTEM TIME: the time, the statement, and its text without the
    /// clause.
    AsOf(Arc<AsOfTime>, Arc<ast::Statement>, Arc<str>),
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
