//! The cost model and the estimation of row counts. A cost is a time in microseconds.
//!
//! Where a region's leader is counts for nothing, because leaders move under a cached plan.

mod estimator;
mod generic;
mod sample;
mod selectivity;

pub(crate) use estimator::ColumnEstimate;
pub use estimator::{Estimator, SubplanSummary};
pub use generic::{calls_users_for_each_row, is_generic_as_good};
pub(crate) use sample::TableEstimate;
pub(crate) use selectivity::list_length;

use crate::plan::{Access, Estimate, Node, NodeKind};

/// Passing one row to the next node.
pub const ROW: f64 = 0.03;
/// One call of a function whose `pg_proc.procost` is 1.
pub const OPERATOR: f64 = 0.03;
/// Putting one row into a hash table.
pub const HASH_BUILD: f64 = 0.2;
/// Looking one row up in a hash table.
pub const HASH_PROBE: f64 = 0.1;
/// A request to a store that must be waited for.
pub const ROUND_TRIP: f64 = 60.0;
/// Reading one key of a request.
pub const GET: f64 = 2.5;
/// Finding the start of one range of a request.
pub const SEEK: f64 = 6.0;
/// Reading and decoding the next entry of a range, without its bytes.
pub const SCAN_ROW: f64 = 0.35;
/// Moving one byte of a row.
pub const BYTE: f64 = 0.001;
/// The rows of a LIMIT whose value is not known. Applications ask for pages.
pub const UNKNOWN_LIMIT: f64 = 25.0;
/// One comparison of a sort.
const COMPARISON: f64 = 0.02;
/// An incremental sort reads about so many rows before it gives the first.
const INCREMENTAL_ROWS: f64 = 32.0;

/// A count of rows that further arithmetic can neither make zero nor infinite.
pub fn clamp_rows(rows: f64) -> f64 {
    if rows.is_nan() { 1.0 } else { rows.clamp(1.0, 1e30) }
}

/// A node that spends `cost` on each row of its input as it comes, and gives `rows` rows.
pub fn per_row(input: Estimate, cost: f64, rows: f64) -> Estimate {
    Estimate { rows: clamp_rows(rows), total: input.total + input.rows * cost, ..input }
}

/// The same for a node that reads its whole input first.
pub fn blocking(input: Estimate, cost: f64, rows: f64) -> Estimate {
    let startup = input.total + input.rows * cost;
    Estimate { rows: clamp_rows(rows), startup, total: startup + rows * ROW, ..input }
}

/// A sort that keeps only its `top` rows.
pub fn sort(input: Estimate, top: Option<f64>) -> Estimate {
    let kept = top.map_or(input.rows, |top| top.min(input.rows));
    blocking(input, HASH_PROBE + input.width * BYTE + COMPARISON * kept.max(2.0).log2(), input.rows)
}

/// A sort of rows that are sorted by the first keys already.
pub fn incremental_sort(input: Estimate) -> Estimate {
    let all = per_row(input, HASH_PROBE + input.width * BYTE + COMPARISON * INCREMENTAL_ROWS.log2(), input.rows);
    Estimate { startup: for_rows(all, Some(INCREMENTAL_ROWS)), ..all }
}

/// OFFSET and LIMIT.
pub fn limit(input: Estimate, offset: f64, count: Option<f64>) -> Estimate {
    Estimate {
        rows: clamp_rows((input.rows - offset).min(count.unwrap_or(f64::INFINITY))),
        startup: for_rows(input, Some(offset)),
        total: for_rows(input, count.map(|count| offset + count)),
        ..input
    }
}

/// The time until a node has given so many rows. `None`: all.
pub fn for_rows(estimate: Estimate, rows: Option<f64>) -> f64 {
    let share = rows.map_or(1.0, |rows| (rows / estimate.rows.max(1.0)).clamp(0.0, 1.0));
    estimate.startup + (estimate.total - estimate.startup) * share
}

/// The time of the round trips that a lookup join makes once for a whole batch of runs of this node.
pub(crate) fn shared_round_trips(node: &Node) -> f64 {
    match &*node.kind {
        NodeKind::Scan(scan) => match &scan.access {
            Access::Index(index) if index.bounds.index.is_none() || index.is_index_only => ROUND_TRIP,
            Access::Index(_) => 2.0 * ROUND_TRIP,
            Access::KeySet(_) => 0.0,
        },
        NodeKind::Columnar(_) | NodeKind::LockRows(_) | NodeKind::ModifyTable(_) => 0.0,
        _ => node.inputs().first().map_or(0.0, |input| shared_round_trips(input)),
    }
}
