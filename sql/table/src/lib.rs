//! Tables on top of a `kv` transaction: the encoding of keys and rows, reads, writes, constraints, statistics and spill
//! files.
//!
//! ```text
//!   the executor, fast path, COPY, DDL ─┬─► read ───────────────┬─► codec ─► kv, through a reader::Reader
//!                                       └─► write ─► constraint ┘
//! ```
//!
//! [`expression`] compiles the expressions that a table stores: defaults, checks, generated columns and index keys.
//! [`toast`] fetches the long values that lie beside their rows.
//! [`load`] chooses how COPY and INSERT … SELECT write many rows.
//! [`statistics`] samples tables for the planner. [`spill`] has the node's memory pool and temporary files.
//!
//! Not here: plans, the choice of an index, sessions, DataFusion.

pub mod codec;
pub mod constraint;
pub mod counters;
pub mod dead_rows;
pub mod descriptor_cache;
pub mod expression;
pub mod load;
pub mod old_snapshot;
pub mod read;
pub mod reader;
pub mod spill;
pub mod statistics;
pub mod toast;

pub use expression::virtual_columns;
pub mod write;
