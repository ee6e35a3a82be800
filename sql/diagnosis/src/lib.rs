//! Why a cluster is slow: a history of what sessions have waited for, and the findings that follow from it.
//!
//! ```text
//!   sessions' timelines ─┐                                                ┌─► history    flaredb.wait_history, the console's chart
//!   wasteful scans ──────┼─► recorder ─► a record of 10 s ─► system table ┤
//!   CPU, disk and links ─┘   (each node)                                  └─► findings   flaredb.findings, with the catalog
//! ```
//!
//! Statements pay next to nothing: they name their waits (`kv::waits`), and the [`recorder`] looks once a second.
//!
//! The records are rows of the cluster, and no node's file. So they are encrypted like all data, outlive their node, and
//! are read in one scan. A node that cannot store a record, as without a quorum, keeps it and tries again. An idle and
//! healthy node stores nothing.
//!
//! Findings are computed when somebody asks, from the last minutes' records. So there is no state to clear: a finding
//! ends when its evidence does.
//!
//! Not here: a statement's own times (`gateway::statement_statistics`), and the failures of nodes (`web_console::attention`).

pub mod events;
pub mod findings;
pub mod history;
pub mod lock_waits;
pub mod record;
pub mod recorder;
mod sampling;
