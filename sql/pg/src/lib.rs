//! PostgreSQL's built-ins and its meaning of a statement, behind one door.
//!
//! ```text
//!   text ── parse ──► Parsed ── prepare ──► Statement ── run ──► rows
//!                        Names: what the statement's names mean      Tables: the rows of the tables it reads
//! ```
//!
//! Behind the door stand the crates `rupg-*`: grammar, name and type resolution, types, functions, and an engine that runs a query row
//! by row over rows in memory. What they do otherwise than PostgreSQL 15 is mended here ([`own`], [`fifteen`]); `docs/rupg.md` has what was
//! measured. Callers see [`Value`]s, oids and [`Error`]s with SQLSTATE, message and position.
//!
//! Modules import downwards only, which a test checks:
//!
//! ```text
//!   run  locks  settle  triggers  computation  probes  sieve  statements over rows
//!   binding  restate  dependencies                          objects among each other
//!   io  builtin  tables  definitions  display               values and objects outside of statements
//!   calls                                                   functions of users
//!   analysis  fold  objects  system_rows                    parsed → analysed; CREATE, ALTER, DROP
//!   privileges  row_security  securables                    access control, decided by an `authority::Authority`
//!   here                                                    the session, as the crates behind the door want it
//!   own  sizes  compat  system  once  scans  lookups        what FlareDB answers otherwise than they do
//!   leading  postponed  locators                            which rows a query needs, and when it computes its columns
//!   host  call_scope  statement  tree  names  types  facts  data
//!   ddl                                                     DDL as typed statements
//!   extensions                                              what CREATE EXTENSION adds
//!   parsed  walk  relations  views  languages  oids         grammar, PostgreSQL's own catalog
//! ```
//!
//! A thread that runs a statement needs a deep stack: analysis and evaluation recurse as deep as the statement is nested.
//!
//! Functions in SQL and PL/pgSQL run on the thread of the statement that calls them; their statements go through [`Host`], too.
//!
//! Not here: tables, transactions, sessions. What a function asks of them goes through [`Host`].

pub mod access;
pub mod aliases;
mod analysis;
pub mod authority;
pub mod binding;
mod builtin;
pub mod call_scope;
mod calls;
pub mod check_table;
pub mod comment;
mod compat;
pub mod computation;
pub mod copy;
pub mod cursor;
pub mod databases;
pub mod datetime;
pub mod ddl;
pub mod definitions;
pub mod dependencies;
mod display;
pub mod domains;
pub mod embedded_oids;
pub mod extensions;
pub mod facts;
pub mod families;
pub mod fifteen;
mod fold;
mod here;
pub mod host;
pub mod inner;
pub mod interrupt;
pub mod io;
mod json_rows;
mod json_subscripts;
pub mod keys;
pub mod languages;
mod leading;
pub mod lexemes;
mod lists;
pub mod locators;
pub mod locks;
mod lookups;
pub mod maintenance;
pub mod names;
pub mod objects;
pub mod oids;
mod once;
pub mod own;
pub mod parsed;
pub mod partition_tree;
pub mod policy;
mod postponed;
mod privileges;
pub mod probes;
pub mod qualifiers;
pub mod refcursors;
mod regression;
pub mod relations;
mod restate;
pub mod role;
mod row_security;
mod run;
pub mod scans;
pub mod securables;
mod session_types;
pub mod settings;
mod settle;
mod sieve;
mod sizes;
mod standard;
pub mod statement;
pub mod system;
pub mod system_rows;
mod tables;
pub mod terms;
pub mod tree;
mod trigger_functions;
pub mod triggers;
pub mod types;
mod unread;
mod views;
mod walk;

pub use builtin::{Builtin, CastContext};
pub use call_scope::CallScope;
pub use computation::Computation;
pub use copy::Copy;
pub use cursor::{Declare, Fetch, Motion};
pub use databases::DatabaseStatement;
pub use datetime::Zone;
pub use definitions::{Altered, Shown, ShownExpression, ShownIndex};
pub use dependencies::{Address, Dependency, DependencyKind};
pub use facts::{Facts, User};
pub use host::{Done, Host, NoHost, Run};
pub use inner::{Explain, Inner, Prepare};
pub use leading::{Leading, SortColumn};
pub use locks::Marked;
pub use names::{Names, NewColumn, Unique};
pub use objects::{Defined, Object, ObjectKind};
pub use parsed::{Kind, Parsed, TableName, WriteKind, column_name, first_parameter, parse, quoted};
pub use role::{MembershipChange, Password, RoleName, RoleOptions, RoleStatement, without_passwords};
pub use rupg_common::{Error, Level, Object as ErrorObject, Result, SqlState};
pub use rupg_types::{Array, ArrayDim, DateFormat, DateOrder, DateStyle, IntervalStyle, Numeric, Value, oid};
pub use scans::{Scan, Source};
pub use sieve::Sieve;
pub use statement::{Column, Conflict, Merged, RowCheck, Rows, Statement, Tables, Write, Written};
pub use system::SystemColumns;
pub use tree::Strength;
pub use triggers::{DeferrableTrigger, Event, Firing, OldAndNew, Operation, Timing, TriggerModes};
pub use unread::is_volatile;

/// What may cross threads, checked by the compiler.
const _: () = {
    const fn shared<T: Send + Sync>() {}
    shared::<Value>();
    shared::<Statement>();
    shared::<Parsed>();
    shared::<Names>();
    shared::<Facts>();
    shared::<Error>();
};
