//! PostgreSQL's grammar, types, functions and expressions.
//!
//! ```text
//!   text ── parse ──► ParsedStatement ── analyze ──► Statement ── (planner) ──► eval::Scalar ── eval ──► Value
//!                       AnalyzerCatalog: resolves names                           Runtime: the session
//! ```
//!
//! The `rupg-*` crates ("rupg") supply the grammar, name and type resolution, and the implementations ("kernels") of
//! types and functions. No other FlareDB crate depends on them. `compat` works around their differences from
//! PostgreSQL 18. Callers see [`Value`]s, oids and [`Error`]s with SQLSTATE, message and position.
//!
//! A module may import only from the layers below it, which a test checks. The crate root re-exports the public
//! modules.
//!
//! ```text
//!   routine                    user-defined functions and triggers
//!   deparse  partition         definitions as text; partition bounds
//!   analyze                    parsed → analysed; objects, privileges, policies, constant folding
//!   eval  aggregate  window    compiled expressions and calls
//!   values                     text and binary forms, index keys
//!   runtime  tree              the session as rupg sees it; the analysed tree
//!   functions                  FlareDB's replacements for built-in functions, and the Host
//!   query  catalog             analysed statements; the analyser's catalog
//!   compat  ddl  extensions    workarounds for rupg; DDL as typed statements; CREATE EXTENSION
//!   collation                  locales, and the keys that order texts in them
//!   parse                      the grammar, and the dialect of PostgreSQL 15 during an upgrade
//!   relations  oids            the list of system relations; object ids
//!   encoding                   the character encodings of clients
//! ```
//!
//! A thread that runs a statement needs a large stack: analysis and evaluation recurse on the statement's nesting.
//!
//! SQL and PL/pgSQL functions run on the thread of the statement that calls them, and run their own statements through
//! [`Host`].
//!
//! Tables, transactions and sessions are outside this crate. Functions reach them through [`Host`].

pub mod aggregate;
mod analyze;
mod catalog;
pub mod collation;
mod compat;
pub mod ddl;
mod deparse;
mod encoding;
pub mod eval;
pub mod extensions;
mod functions;
pub mod oids;
pub mod parse;
mod partition;
mod query;
pub mod relations;
mod routine;
mod runtime;
pub mod tree;
mod values;
pub mod window;

pub use self::analyze::objects::generated_definitions::{
    STATISTICS_COLUMNS, STATISTICS_DEFINITION, STATISTICS_EXPRESSIONS, StatisticsDefinition,
};
pub use self::analyze::objects::operator_classes::OperatorClassStatement;
pub use self::analyze::objects::{
    dependencies::{self, Address, Dependency, DependencyKind},
    qualifiers, securables,
};
pub use self::compat::version::{errors, pg19};
pub use analyze::casts::REPLACES_CONVERSION;
pub use analyze::current_of;
pub use analyze::{
    binding, fold,
    objects::{self, DefinitionOutcome, Object, ObjectKind},
    system_rows,
};
pub use catalog::{
    aliases, analyzer_catalog,
    analyzer_catalog::{AnalyzerCatalog, NewColumn, UniqueKey},
    authority, datetime,
    datetime::Zone,
    languages, session_snapshot,
    session_snapshot::{SessionSnapshot, User},
    types,
};
pub use ddl::{
    access, comment, databases,
    databases::DatabaseStatement,
    policy, role,
    role::{MembershipChange, MembershipOptions, Password, RoleName, RoleOptions, RoleStatement, without_passwords},
};
pub use deparse::{
    definitions,
    definitions::{AlteredNames, DefinitionFunction, ShownExpression, ShownIndex},
    domains, plan_text,
};
pub use encoding::Encoding;
pub use extensions::base_type::members as type_members;
pub use functions::current_of::NAME as CURRENT_OF;
pub use functions::partition_classes::SATISFIES_NAME as SATISFIES_HASH_PARTITION;
pub use functions::record_functions::SLOT_FUNCTIONS;
pub use functions::statistics;
pub use functions::{
    call_scope,
    call_scope::CallScope,
    check_table, host,
    host::{Host, LISTENING_CHANNEL, NoHost},
    interrupt, operators, overrides, partition_tree,
};
pub use parse::dialect;
pub use parse::{
    control, copy,
    copy::Copy,
    cursor,
    cursor::{CursorMotion, DeclareCursor, Fetch},
    inner,
    inner::{Execute, Explain, Inner, Prepare},
    lexemes, maintenance, parsed,
    parsed::{Kind, ParsedStatement, TableName, WriteKind, column_name, first_parameter, parse, quoted},
    settings,
    subject::Subject,
};
pub use partition::{hierarchy, partition_bounds, router::PartitionRouter};
pub use query::{
    statement,
    statement::{Column, RowCheck, Rows, Statement},
    system,
};
pub use routine::{CALL_STACK_BYTES, clear_function_cache, is_in_user_function, user_function_calls};
pub use routine::{
    triggers,
    triggers::{DeferrableTrigger, Event, Operation, Timing, Trigger},
};
pub use runtime::Runtime;
pub use rupg_common::{Error, Level, Object as ErrorObject, Result, SqlState};
pub use rupg_types::{Array, ArrayDim, DateFormat, DateOrder, DateStyle, IntervalStyle, Numeric, Value, oid};
pub use tree::{LockStrength, is_volatile};
pub use values::embedded_text::Conversion;
pub use values::{
    builtin::{Builtin, CastContext},
    embedded_oids, io, keys, spatial_terms, terms,
};
pub use values::{exclusion, extents, index_classes, spatial_index};

/// A compile-time check that these types can be shared between threads.
const _: () = {
    const fn shared<T: Send + Sync>() {}
    shared::<Value>();
    shared::<Statement>();
    shared::<ParsedStatement>();
    shared::<AnalyzerCatalog>();
    shared::<SessionSnapshot>();
    shared::<Error>();
};
