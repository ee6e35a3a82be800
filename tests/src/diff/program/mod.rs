//! Random programs on FlareDB and on PostgreSQL: `./dev diff --programs N`.
//!
//! ```text
//!   seed ─► generate ─► steps of up to three sessions ─► server (PostgreSQL) ─► trace ─┐
//!                                  ▲                 └─► server (FlareDB) ────► trace ─┴─► compare
//!                                  └──────────── shrink ◄── a difference ◄───────────────────┘
//!                                                  └─► known: a listed kind, or a failure with its script
//! ```
//!
//! A program creates a schema, and then reads, writes and alters it. Its steps run one at a time. While a session waits for a lock, the
//! steps of the other sessions go ahead. Triggers and functions record their calls in a table. At the end all sessions commit, all
//! tables and sequences are compared, and FlareDB checks the integrity of each table.
//!
//! What SQL leaves open is no difference. Rows are compared as multisets. Where an outcome could depend on the order in which a
//! statement visits rows, PostgreSQL runs the program again with other plans and physical orders. `compare` has the other rules.
//! After such a point, or a difference of a known kind, the program runs again without the step that caused it, so it hides nothing else.
//!
//! A statement that needs a missing feature (`refusal`) is counted. PostgreSQL gets a failing one in its place, and the comparison goes on.

mod compare;
mod fact;
mod generate;
mod known;
mod refusal;
mod run;
mod server;
mod session;
mod shrink;
mod step;
mod tester;

pub(super) use fact::Fact;
pub use run::{Options, Summary, compare_programs, replay_programs, script};
