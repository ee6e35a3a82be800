//! Parsing with PostgreSQL's grammar, and the parsed forms of utility statements other than DDL.

pub mod backslashes;
pub mod control;
pub mod copy;
pub mod cursor;
pub mod explain;
pub mod inner;

pub mod login_pattern;
pub mod maintenance;
pub(crate) mod memory;
pub mod nesting;
pub mod parsed;
pub mod past_clause;
pub mod settings;
pub(crate) mod subject;
pub(crate) mod tokens;
pub mod walk;
