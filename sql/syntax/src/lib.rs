//! Splits and parses a client's text into statements. Pure logic, without I/O.
//!
//! Statements are read by PostgreSQL's grammar in the crate `pg`. Small, simple queries and writes also go to sqlparser,
//! because key plans are compiled from its tree. The result is a [`Command`].
//!
//! | module | contents |
//! | --- | --- |
//! | `split`, `parse` | the statements of a message, and the command of each |
//! | `candidate`, `row_lock`, `identifier` | which statements may become key plans, and how sqlparser reads them |
//! | `normalise` | a statement's text without its constants, for the plan cache and the statistics |
//! | `as_of`, `as_of_scope`, `flashback`, `split_points`, `namespace_grant` | FlareDB's own syntax, which `tokens` finds |
//! | `cursor`, `inner` | statements that hold or name another statement |
//!
//! Not here: names and types (`analyzer`), the limits on nesting ([`pg::stack`]), plans (`session`, `planner`).

pub mod as_of;
pub mod as_of_scope;
pub mod candidate;
pub mod cursor;
pub mod flashback;
pub mod identifier;
pub mod inner;
pub mod namespace_grant;
pub mod normalise;
pub mod parse;
pub mod row_lock;
mod self_comparison;
pub mod split;
pub mod split_points;
mod tokens;

use std::sync::Arc;

use catalog::error::{SqlResult, sql_error};
use sqlparser::ast;

pub use self::as_of::{AsOfTime, NEARBY, PastTime};
pub use self::cursor::DeclareStatement;
pub use self::inner::{ExecuteStatement, ExplainStatement, InnerStatement, PrepareStatement};
pub use self::parse::parse_one;
pub use self::split::split;
pub use self::split_points::SplitStatement;

/// Fails with 42P02 if the text has a parameter, for contexts that supply no parameter values.
pub fn check_no_parameters(sql: &str) -> SqlResult<()> {
    match pg::first_parameter(sql) {
        None => Ok(()),
        Some((number, at)) => {
            let error = sql_error!(UNDEFINED_PARAMETER, "there is no parameter ${number}");
            Err(error.with_position(sql[..at].chars().count() as u32 + 1))
        }
    }
}

/// A parsed statement.
#[derive(Clone, Debug)]
pub enum Command {
    /// Nothing but blanks and comments.
    Empty,
    /// A query or DML statement without a sqlparser tree. It always runs in the executor, never as a key plan.
    /// Holds the tree of PostgreSQL's grammar, if that has read the statement already.
    Rows(Option<Arc<pg::ParsedStatement>>),
    /// DDL for an object other than a table or a sequence, such as a view or a function. Holds the command tag.
    Define(&'static str),
    /// A CREATE TABLE AS or SELECT INTO statement.
    CreateAs(Arc<analyzer::ddl::CreateTableAs>),
    /// DDL or another utility statement, as a parse tree of PostgreSQL's grammar rather than of sqlparser.
    Utility(Arc<pg::ParsedStatement>),
    /// A SELECT, INSERT, UPDATE or DELETE that sqlparser has read, and that may therefore become a key plan.
    /// Also holds the tree of PostgreSQL's grammar.
    Sql(Arc<ast::Statement>, Arc<pg::ParsedStatement>),
    /// A statement that controls the transaction or the session, such as BEGIN, SHOW or LISTEN.
    Control(Arc<pg::control::ControlStatement>),
    /// An EXECUTE of a prepared statement.
    Execute(Arc<ExecuteStatement>),
    /// A statement that reads all at one time of the past: the time, the statement, and its text without the clause.
    AsOf(Arc<AsOfTime>, Arc<Command>, Arc<str>),
    /// A query or a write, with what it gets from the past.
    OverPast(Arc<pg::ParsedStatement>, analyzer::PastInput),
    /// An EXPLAIN of another statement.
    Explain(Arc<ExplainStatement>),
    /// A PREPARE statement, which creates a named prepared statement.
    Prepare(Arc<PrepareStatement>),
    /// A DECLARE statement, which opens a cursor.
    Declare(Arc<DeclareStatement>),
    /// A FETCH or MOVE on a cursor.
    Fetch(Arc<pg::Fetch>),
    /// A COPY statement, whose options have not been validated.
    Copy(Arc<pg::ParsedStatement>),
}
