//! PL/pgSQL, the procedural language of PostgreSQL (manual, chapter 43).
//!
//! ```text
//!   source, tokens ── parse ──► Program ── run ──► the function's result
//!                  Resolver: types, syntax      Host: values, SQL, cursors, transactions
//! ```
//!
//! This crate knows the language's blocks, names, statements and exceptions. It knows no SQL and no data types: an
//! expression or a query is a piece of text ([`Sql`]) with the scope of the variables that it can see. The crate `pg`
//! implements both traits, and hands such a text to the same analyser and executor as a client's statement.
//!
//! A [`Program`] does not change after parsing, so all calls of a function share it. Each [`Sql`] has a number, under
//! which the host caches its plan.

mod flow;
mod interpret;
pub mod parse;
mod program;
mod report;

pub use flow::Receiver;
pub use interpret::{
    host::{Command, CommandKind, Constant, Host, Outcome},
    run,
    stack::{StackEntry, call_stack},
};
pub use parse::{Parameter, Resolver, Returns, Signature, Token, TokenKind, TypeName, parse};
pub use program::{
    Destination, Direction, Options, Program, Scope, Sql, SqlMode, Step, Subscript, Target, Type, TypeClass, Variable,
    VariableConflict, VariableId,
};
pub use report::{ExtraCheck, Item, Level, Report};
