//! Random statements on FlareDB and on PostgreSQL, which is right: `./dev diff`.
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
//! A statement is a tree of text that knows no grammar: shrinking cuts anything out of it, and PostgreSQL says whether what is left still
//! means something. So a new kind of expression is one line in `expressions.txt`. Strategies of property testing shrink values, not
//! what they were made from: they could not put a part of a condition in the place of the whole.
//!
//! Each statement runs three times: with its first literals, at once with others, and with the first again. The later runs find the plan
//! of the first one. A comment that changes from case to case keeps every case from the plans of those before it.
//!
//! Where the answers differ, PostgreSQL is asked again with other plans. An answer that one of them gives is no difference; the summary names the case.
//!
//! Schema changes and concurrent sessions are the subject of [`program`]. Faults are the simulator's (`tests/sim`).

mod answer;
mod calls;
mod engine;
mod expression;
mod grammar;
mod kind;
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
mod wire;

pub use report::Report;
pub use run::Settings;
pub use servers::{Subject, compare_random, compare_scripts};
