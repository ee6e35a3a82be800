//! Counts the rows that a key plan reads in a range, and reports a range that was read for few of them.

use std::sync::Arc;

use pg::quoted;
use scalar::Scalar;
use table::counters::{SessionCounters, WastefulScan};

use super::{KeyPlan, ReadPlan, access::Access, execution_state::ExecutionState};

/// The rows of one scan. It reports them when it is dropped.
pub(super) struct ScanReview {
    plan: Arc<KeyPlan>,
    counters: Arc<SessionCounters>,
    rows_read: u64,
    /// The rows that have passed the filter.
    pub rows_kept: u64,
}

impl ScanReview {
    pub fn new(plan: &Arc<KeyPlan>, state: &ExecutionState<'_>) -> Self {
        ScanReview { plan: Arc::clone(plan), counters: Arc::clone(state.reader.counters()), rows_read: 0, rows_kept: 0 }
    }

    pub fn count_rows_read(&mut self, rows: usize) {
        self.rows_read += rows as u64;
        self.counters.count_rows_read(rows as u64);
    }
}

impl Drop for ScanReview {
    fn drop(&mut self) {
        let ScanReview { rows_read, rows_kept, .. } = *self;
        self.counters.claim_rows(rows_read);
        if WastefulScan::is_wasteful(rows_read, rows_kept)
            && let KeyPlan::Read(read) = &*self.plan
            && let Some(candidate) =
                planner::index_advice::candidate(&read.target.table, fixed_columns(read).into_iter())
        {
            self.counters.record_wasteful_scan(WastefulScan { candidate, rows_read, rows_kept });
        }
    }
}

/// Returns the names of the columns that the range and then the filter of `read` fix. Empty unless it has both.
fn fixed_columns(read: &ReadPlan) -> Vec<String> {
    let (Access::Range { prefix, .. }, Some(filter)) = (&read.selection.access, &read.selection.filter) else {
        return Vec::new();
    };
    let table = &read.target.table;
    let mut positions = match read.selection.index {
        Some(index) => Vec::from_iter(table.indexes[index].positions()),
        None => table.key.clone(),
    };
    positions.truncate(prefix.len());
    add_equalities(filter, &mut positions);
    positions.into_iter().map(|at| quoted(&table.columns[at].name)).collect()
}

fn add_equalities(condition: &Scalar, positions: &mut Vec<usize>) {
    let is_value = |operand: &Scalar| !operand.any(&mut |part| matches!(part, Scalar::Column(_) | Scalar::General(_)));
    match condition {
        Scalar::And(left, right) => [left, right].into_iter().for_each(|part| add_equalities(part, positions)),
        Scalar::Call(function, operands) if function.is_equality() => {
            if let [Scalar::Column(at), value] | [value, Scalar::Column(at)] = &operands[..]
                && is_value(value)
            {
                positions.push(*at);
            }
        }
        _ => {}
    }
}
