//! Differential testing: runs random statements on FlareDB and on PostgreSQL, the reference (`./dev compat diff`).
//!
//! ```text
//!   seed ─► schema: tables, rows, indexes            expressions.txt: what conditions are made of
//!     │        │                                       │ grammar       functions.txt and others: all functions
//!     │        ▼                                       ▼                 ▼
//!     └──► statement ◄── query ◄──────────────── expression ◄───────── calls
//!              │ a case: a tree of text, its values, protocol, block
//!              ▼
//!           script ─► engine (PostgreSQL) ─┐
//!              └────► engine (FlareDB) ────┴─► answer: how do they differ?
//!                                                │
//!              report ◄── shrink: the smallest ◄─┘
//! ```
//!
//! A statement is a tree of text fragments with no knowledge of SQL grammar. Shrinking cuts out any subtree, and
//! PostgreSQL decides whether the rest is still valid. So a new kind of expression is one line in `expressions.txt`.
//! Property-testing libraries shrink values, not structure: they could not replace a condition with one of its parts.
//!
//! Each statement runs three times: with one set of literals, with a second set, and with the first set again. The
//! later runs reuse the cached plan of the first. A unique SQL comment keeps each test case from reusing the plans of
//! earlier cases.
//!
//! Some queries also run through a view, which shows their whole rows as JSON.
//!
//! If the answers differ, PostgreSQL runs the statement again with other planner settings. If one of those plans gives
//! FlareDB's answer, it is not counted as a difference, but the summary lists the case.
//!
//! Blocks inside of blocks are tested by [`nested`], schema changes and concurrent sessions by [`program`], and faults
//! by the simulator (`tests/sim`).

mod answer;
mod calls;
mod distribution;
mod engine;
mod expression;
mod grammar;
mod kind;
pub mod nested;
mod pair;
pub mod program;
mod query;
mod report;
mod run;
mod schema;
mod script;
mod servers;
mod shrink;
mod statement;
mod tree;
mod view;
mod wire;

pub use report::Report;
pub use run::Settings;
pub use servers::{Subject, compare_random, compare_scripts};
