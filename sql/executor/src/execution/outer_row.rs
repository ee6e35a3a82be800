//! When a stored result must be computed again (PostgreSQL's `chgParam`).
//!
//! A result without volatile functions serves as long as its outer registers have the same values. A volatile result belongs to
//! one outer row: the next row needs its own, even if it has equal values. So subplans and nested loops number the rows that they
//! run a volatile plan for.

use planner::plan::{ColumnId, Node};

use super::Execution;

/// The outer rows of the volatile plans that are computing right now.
#[derive(Default)]
pub(super) struct OuterRows {
    /// Registers with the numbers of their rows, the innermost plan's last.
    registers: Vec<(ColumnId, u64)>,
    last_number: u64,
}

impl Execution<'_> {
    /// A number that no other row of this execution has.
    #[inline]
    pub fn number_outer_row(&mut self) -> u64 {
        self.state.outer_rows.last_number += 1;
        self.state.outer_rows.last_number
    }

    /// Runs `work`, for which `columns` belong to the row with this number.
    #[inline]
    pub fn for_outer_row<T>(&mut self, row: u64, columns: &[ColumnId], work: impl FnOnce(&mut Self) -> T) -> T {
        let depth = self.state.outer_rows.registers.len();
        self.state.outer_rows.registers.extend(columns.iter().map(|column| (*column, row)));
        let result = work(self);
        self.state.outer_rows.registers.truncate(depth);
        result
    }
}

/// The outer registers that a result was computed for.
#[derive(Default)]
pub(crate) struct OuterValues {
    last: Option<Vec<u8>>,
    current: Vec<u8>,
}

impl OuterValues {
    /// Remembers the registers that the result of `root` depends on. `true` at the first call, and when they have changed.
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
