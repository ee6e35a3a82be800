//! Decides when a cached result must be recomputed (PostgreSQL's `chgParam`).
//!
//! A result without volatile functions stays valid while its outer registers keep their values. A volatile result is
//! valid for one outer row only, even if the next row has equal values. So subplans and nested loops number the outer
//! rows for which they run a volatile plan.

use planner::plan::{ColumnId, Node};

use super::Execution;

/// The outer rows of the volatile plans that are currently running.
#[derive(Default)]
pub(super) struct OuterRows {
    /// Each outer register with the number of the row that it holds; those of the innermost plan come last.
    registers: Vec<(ColumnId, u64)>,
    last_number: u64,
}

impl Execution<'_> {
    /// Returns a new outer row number, unique within this execution.
    #[inline]
    pub fn number_outer_row(&mut self) -> u64 {
        self.state.outer_rows.last_number += 1;
        self.state.outer_rows.last_number
    }

    /// Runs `work` with the registers `columns` marked as holding the outer row number `row`.
    #[inline]
    pub fn for_outer_row<T>(&mut self, row: u64, columns: &[ColumnId], work: impl FnOnce(&mut Self) -> T) -> T {
        let depth = self.state.outer_rows.registers.len();
        self.state.outer_rows.registers.extend(columns.iter().map(|column| (*column, row)));
        let result = work(self);
        self.state.outer_rows.registers.truncate(depth);
        result
    }
}

/// The values of the outer registers for which a cached result was computed.
#[derive(Default)]
pub(crate) struct OuterValues {
    last: Option<Vec<u8>>,
    current: Vec<u8>,
}

impl OuterValues {
    /// Records the outer registers that the result of `root` depends on. Returns `true` on the first call, and whenever
    /// they have changed.
    pub fn update(&mut self, root: &Node, columns: &[ColumnId], execution: &Execution) -> bool {
        self.current.clear();
        execution.serialize(columns, &mut self.current);
        if !root.is_repeatable {
            let rows = execution.state.outer_rows.registers.iter().filter(|(column, _)| columns.contains(column));
            self.current.extend(rows.flat_map(|(_, row)| row.to_le_bytes()));
        }
        let differs = self.last.as_ref() != Some(&self.current);
        std::mem::swap(self.last.get_or_insert_default(), &mut self.current);
        differs
    }
}
