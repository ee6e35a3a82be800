//! Statements that the key plans and DataFusion do not take: run as PostgreSQL means them, over rows in memory.
//!
//! ```text
//!   text ── pg::parse, the tables it names ──► pg::Statement ── read the tables ──► pg's rows ──► the client
//!                                                                                     └─ dml::Target, for a write
//! ```
//!
//! The crate `pg` knows every type, function and clause of PostgreSQL; its engine joins, groups and sorts rows that are all in memory, one
//! after another. So this way is exact and has bounds: [`MAX_BYTES`] of rows are read, and [`MAX_RUNS`] statements run at once on a
//! gateway. What is read often or is large belongs on the other ways, which are asked first.
//!
//! | file | |
//! | --- | --- |
//! | `plan` | a statement's plan |
//! | `read` | the rows of the tables |
//! | `fetch` | the rows of one table, for one scan |
//! | `paths`, `lookup` | the ranges of keys that hold them; the intersection of several indexes |
//! | `run` | queries |
//! | `write` | INSERT, UPDATE, DELETE |
//! | `family` | the same where rows are in partitions, or in tables that inherit |
//! | `locks` | FOR UPDATE |
//! | `columns` | the same for many rows |
//! | `triggers` | what they fire |
//! | `guards` | what it refuses because of its order of work |
//! | `host` | what functions ask of the session |
//! | `expression` | DEFAULT and CHECK |

mod columns;
mod expression;
mod family;
mod fetch;
mod guards;
mod host;
mod locks;
mod lookup;
mod paths;
mod plan;
mod read;
mod run;
mod triggers;
mod write;

pub use columns::{Around, Given, by_columns, explained};
pub use expression::{Draws, Expression};
pub use host::{Ask, Caller, Reply, Within};
pub use plan::{RowChange, RowPlan};
pub use read::explained_rows;
pub use run::{Call, facts, fire_within, is_limit, parameters, run, shown, turn};

/// Bytes of rows that one statement reads; more is 54000.
pub const MAX_BYTES: usize = 256 << 20;
/// Bytes of rows that a query reads before DataFusion takes over, which needs some milliseconds less for as many.
pub const FIRST_BYTES: usize = 1 << 20;
/// Statements of a gateway that may read more than [`FIRST_BYTES`] and run at once; others wait for their turn.
pub const MAX_RUNS: usize = 4;

/// How many rows a run may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Budget {
    /// A first attempt: [`FIRST_BYTES`] of rows that are read.
    First,
    /// [`MAX_BYTES`] of rows that meet the conditions of their scans.
    Full,
}

impl Budget {
    fn bytes(self) -> usize {
        if self == Budget::First { FIRST_BYTES } else { MAX_BYTES }
    }
}
