//! Runs random multi-session programs on FlareDB and on PostgreSQL: `./dev compat diff --programs N`.
//!
//! ```text
//!   seed ─► generate ─► steps of up to three sessions ─► server (PostgreSQL) ─► trace ─┐
//!                                  ▲                 └─► server (FlareDB) ────► trace ─┴─► compare
//!                                  └──────────── shrink ◄── a difference ◄───────────────────┘
//!                                                  └─► an unspecified outcome, or a failure with its script
//! ```
//!
//! A program creates a schema, and then reads, writes and alters it. Its steps run one at a time. While a session waits for a lock, the
//! steps of the other sessions go ahead. Triggers and functions record their calls in a table. At the end all sessions commit, all
//! tables and sequences are compared, and FlareDB checks the integrity of each table.
//!
//! Behaviour that SQL leaves unspecified does not count as a difference. Rows are compared as multisets. If an outcome
//! could depend on the order in which a statement visits rows, PostgreSQL reruns the program with other plans and
//! physical row orders. `compare` and `cached_plans` have the remaining rules. After an unspecified outcome, the
//! program is rerun without the step that caused it, so that the step cannot mask other differences.
//!
//! A statement that needs a missing feature (see `refusal`) is counted. PostgreSQL runs a failing statement in its
//! place, and the comparison continues.

mod cached_plans;
mod compare;
mod effect;
mod generate;
mod refusal;
mod run;
mod server;
mod session;
mod shrink;
mod step;
mod tester;

pub(super) use effect::Effect;
pub use run::{Options, Summary, compare_programs, replay_programs, script};
