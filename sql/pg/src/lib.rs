//! PostgreSQL's grammar, types, functions and expressions.
//!
//! ```text
//!   text ── parse ──► ParsedStatement ── (analyzer) ──► tree::Query ── lower ──► Statement
//!   Statement ── (planner) ──► eval::Scalar ── eval, with a Runtime ──► Value
//! ```
//!
//! The `rupg-*` crates ("rupg") supply the grammar, the built-in catalog rows, and the implementations ("kernels") of
//! types and functions. No other FlareDB crate depends on them. `compat` works around their differences from
//! PostgreSQL 18. Callers see [`Value`]s, oids and [`Error`]s with SQLSTATE, message and position.
//!
//! The modules, from the highest to the lowest:
//!
//! ```text
//!   lower  fold  query         the tree as the planner wants it; constant folding; questions about a statement
//!   partition                  partition bounds, and the routing of rows
//!   eval  aggregate  window    compiled expressions and calls
//!   values                     text and binary forms, index keys
//!   runtime  tree              the session as the kernels see it; the analysed tree with its properties
//!   functions                  the bodies of all functions and types, built in or of extensions, and the Host
//!   statement                  analysed statements
//!   catalog                    the catalog's rows and look-ups
//!   collation                  locales, and the keys that order texts in them
//!   parse                      the grammar
//!   node  relations  oids      the nodes of the tree; the list of system relations; object ids
//!   redaction                  the mark of an error that shows row values
//!   encoding  hash             the character encodings of clients; the hash function of in-memory indexes
//!   text_buffer  interrupt     texts that check their growth; the checks for a cancel and for memory
//!   error_macros               an error from a SQLSTATE and a format string
//! ```
//!
//! A thread that runs a statement needs a large [`stack`]: analysis and evaluation recurse on the statement's nesting.
//!
//! Tables, transactions and sessions are outside this crate. Functions reach them through [`Host`].

#[macro_use]
mod error_macros;

pub mod aggregate;
pub mod binding;
pub mod catalog;
pub mod collation;
mod encoding;
pub mod eval;
pub mod fold;
mod functions;
pub mod hash;
pub mod interrupt;
mod lower;
mod node;
pub mod oids;
pub mod parse;
pub mod partition;
mod query;
mod redaction;
pub mod relations;
mod runtime;
mod size;
pub mod stack;
pub mod statement;
mod text_buffer;
pub mod tree;
pub mod trigger_functions;
mod values;
pub mod window;

pub use catalog::{
    Address, Catalog, Dependency, DependencyKind, Object, ObjectKind, Operation, aliases, authority, datetime,
    datetime::Zone,
    languages, session_snapshot,
    session_snapshot::{SessionSnapshot, User},
    types,
};
pub use encoding::Encoding;

pub use functions::current_of::NAME as CURRENT_OF;
pub use functions::record_functions::SLOT_FUNCTIONS;
pub use functions::statistics;
pub use functions::{
    call_scope,
    call_scope::CallScope,
    check_table,
    collations::{ExprCollation, collator_of_type, split_routine_collation, uncollated_operand, written_arguments},
    column_definitions,
    compat::pg19,
    domains, extensions, host,
    host::{Host, LISTENING_CHANNEL, NoHost},
    kernel, may_stop, operators, overrides, partition_tree, row_locator,
};

pub use functions::call_scope::{COPY_ROWS, TransitionRows};
pub use functions::call_stack::{StackGuard, user_function_calls};
pub use lower::{lower_expr, written_form};
pub use parse::{
    backslashes, control, copy,
    copy::Copy,
    cursor,
    cursor::{CursorMotion, DeclareCursor, Fetch},
    explain, inner,
    inner::{Explain, Inner, Prepare},
    login_pattern, maintenance,
    memory::{check_room_to_parse, install_room_check, parse_tree_bytes, parse_within_memory},
    parsed,
    parsed::{Kind, ParsedStatement, TableName, first_parameter, parse, quoted},
    settings,
    subject::Subject,
};
pub use partition::PartitionRouter;
pub use query::{current_of, xmin_flow};
pub use redaction::{Redaction, error_object_name};
pub use runtime::{Functions, Runtime, ValueStream, clear_function_cache, install_functions, may_contain_time};
pub use rupg_common::{Category as ErrorCategory, Error, Level, Object as ErrorObject, Result, SqlState};
pub use rupg_sql::{Lexer, Token, Value as TokenValue, character, nodes as ast, token};
pub use rupg_types::{
    Array, ArrayDim, DateFormat, DateOrder, DateStyle, IntervalStyle, Numeric, Record, Value, oid, xml_name,
};
pub use statement::{Column, Rows, Statement};
pub use tree::{LockStrength, RowCheck, WriteKind, is_volatile};
pub use values::embedded_text::Conversion;
pub use values::{
    builtin::{Builtin, CastContext},
    embedded_roles, io, keys, spatial_terms, stored, terms,
};
pub use values::{exclusion, extents, index_classes, spatial_index};

/// A compile-time check that these types can be shared between threads.
const _: () = {
    const fn shared<T: Send + Sync>() {}
    shared::<Value>();
    shared::<Statement>();
    shared::<ParsedStatement>();

    shared::<SessionSnapshot>();
    shared::<Error>();
};
