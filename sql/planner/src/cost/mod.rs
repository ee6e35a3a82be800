//! The cost model and the estimation of row counts. A cost is a time in microseconds.
//!
//! Costs ignore where a region's leader is, because leaders move while a plan is cached.

mod estimator;
pub mod extended;
mod generic;
mod sample;
mod sample_search;
mod selectivity;

pub(crate) use estimator::ColumnEstimate;
pub use estimator::{Estimator, SubplanSummary};
pub(crate) use extended::ExtendedEstimate;
pub use generic::{calls_users_for_each_row, is_generic_as_good};
pub(crate) use sample::TableEstimate;
pub(crate) use selectivity::list_length;

use crate::plan::{Access, Estimate, Node, NodeKind};

/// The cost of passing one row to the next plan node, in microseconds.
pub const ROW: f64 = 0.03;
/// The cost of one call of a function whose `pg_proc.procost` is 1, in microseconds.
pub const OPERATOR: f64 = 0.03;
/// The cost of inserting one row into a hash table, in microseconds.
pub const HASH_BUILD: f64 = 0.2;
/// The cost of looking one row up in a hash table, in microseconds.
pub const HASH_PROBE: f64 = 0.1;
/// The cost of waiting for one request to a store, in microseconds.
pub const ROUND_TRIP: f64 = 60.0;
/// The cost of reading one key within a request, in microseconds.
pub const GET: f64 = 2.5;
/// The cost of seeking to the start of one key range within a request, in microseconds.
pub const SEEK: f64 = 6.0;
/// The cost of reading and decoding the next entry of a key range, in microseconds. Its bytes are charged separately.
pub const SCAN_ROW: f64 = 0.35;
/// The cost of transferring one byte of a row, in microseconds.
pub const BYTE: f64 = 0.001;
/// The assumed value of a LIMIT that is not a constant: a typical page size.
pub const UNKNOWN_LIMIT: f64 = 25.0;
/// The cost of one comparison in a sort, in microseconds.
const COMPARISON: f64 = 0.02;
/// An incremental sort reads about this many rows before it returns the first.
const INCREMENTAL_ROWS: f64 = 32.0;

/// Clamps a row count to 1..=1e30, so that further arithmetic cannot make it zero or infinite.
pub fn clamp_rows(rows: f64) -> f64 {
    if rows.is_nan() { 1.0 } else { rows.clamp(1.0, 1e30) }
}

/// Estimates a streaming node that spends `cost` on each input row and returns `rows` rows.
pub fn per_row(input: Estimate, cost: f64, rows: f64) -> Estimate {
    Estimate { rows: clamp_rows(rows), total: input.total + input.rows * cost, ..input }
}

/// Estimates a node that reads its whole input before it returns a row. It spends `cost` on each input row, and returns
/// `rows` rows.
pub fn blocking(input: Estimate, cost: f64, rows: f64) -> Estimate {
    let startup = input.total + input.rows * cost;
    Estimate { rows: clamp_rows(rows), startup, total: startup + rows * ROW, ..input }
}

/// Estimates a sort. With `top`, it keeps only that many rows.
pub fn sort(input: Estimate, top: Option<f64>) -> Estimate {
    let kept_rows = top.map_or(input.rows, |top| top.min(input.rows));
    blocking(input, HASH_PROBE + input.width * BYTE + COMPARISON * kept_rows.max(2.0).log2(), input.rows)
}

/// Estimates an incremental sort, whose input is already sorted by the first keys.
pub fn incremental_sort(input: Estimate) -> Estimate {
    let all = per_row(input, HASH_PROBE + input.width * BYTE + COMPARISON * INCREMENTAL_ROWS.log2(), input.rows);
    Estimate { startup: for_rows(all, Some(INCREMENTAL_ROWS)), ..all }
}

/// Estimates OFFSET and LIMIT.
pub fn limit(input: Estimate, offset: f64, count: Option<f64>) -> Estimate {
    Estimate {
        rows: clamp_rows((input.rows - offset).min(count.unwrap_or(f64::INFINITY))),
        startup: for_rows(input, Some(offset)),
        total: for_rows(input, count.map(|count| offset + count)),
        ..input
    }
}

/// Returns the cost until a node has returned `rows` rows; `None` means all rows.
pub fn for_rows(estimate: Estimate, rows: Option<f64>) -> f64 {
    let share = rows.map_or(1.0, |rows| (rows / estimate.rows.max(1.0)).clamp(0.0, 1.0));
    estimate.startup + (estimate.total - estimate.startup) * share
}

/// Returns the part of the cost of `node` that is network round trips and can be batched. On the inner side of a lookup
/// join, it is paid once per batch of outer rows.
pub(crate) fn batchable_cost(node: &Node) -> f64 {
    match &*node.kind {
        NodeKind::Scan(scan) => match &scan.access {
            Access::Index(index) if index.bounds.index.is_none() || index.is_index_only => ROUND_TRIP,
            Access::Index(_) => 2.0 * ROUND_TRIP,
            Access::KeySet(_) | Access::Nearest(_) => 0.0,
        },
        NodeKind::Columnar(_) | NodeKind::LockRows(_) | NodeKind::ModifyTable(_) => 0.0,
        _ => node.inputs().first().map_or(0.0, |input| batchable_cost(input)),
    }
}
