//! Decides when a cached result of a subquery or join input must be recomputed (PostgreSQL's `chgParam`).
//!
//! Without volatile functions, a result stays valid while the outer columns that it reads keep their values. A volatile
//! result is valid for one outer row only, even if the next row has equal values. So subplans and nested loops number
//! the outer rows for which they run a volatile plan.

use planner::plan::{ColumnId, Node};

use super::Execution;

/// Tracks the outer row for which each volatile subquery or join input is currently running.
#[derive(Default)]
pub(super) struct CurrentOuterRowTracker {
    /// The outer columns that the running volatile plans read, innermost plan last. Each comes with the serial number
    /// of the outer row that supplied its value.
    outer_row_ids_by_column: Vec<(ColumnId, u64)>,
    last_row_number: u64,
}

impl Execution<'_> {
    /// Allocates a serial number for an outer row, so that it can be told apart from another row with equal values.
    #[inline]
    pub fn number_outer_row(&mut self) -> u64 {
        self.state.volatile_outer_row_tracker.last_row_number += 1;
        self.state.volatile_outer_row_tracker.last_row_number
    }

    /// Runs `work` for the outer row with the serial number `row`, which supplies the values of `columns`. Volatile
    /// results that `work` caches are then not reused for another outer row.
    #[inline]
    pub fn for_outer_row<T>(&mut self, row: u64, columns: &[ColumnId], work: impl FnOnce(&mut Self) -> T) -> T {
        let depth = self.state.volatile_outer_row_tracker.outer_row_ids_by_column.len();
        self.state
            .volatile_outer_row_tracker
            .outer_row_ids_by_column
            .extend(columns.iter().map(|column| (*column, row)));
        let result = work(self);
        self.state.volatile_outer_row_tracker.outer_row_ids_by_column.truncate(depth);
        result
    }
}

/// The values of the outer query's columns for which a cached result was computed. Used to detect when they change.
#[derive(Default)]
pub(crate) struct CorrelatedValueChangeDetector {
    previous_values: Option<Vec<u8>>,
    current_values: Vec<u8>,
}

impl CorrelatedValueChangeDetector {
    /// Records the current values of the outer columns that the result of `root` depends on. Returns `true` if the
    /// result must be recomputed: on the first call, and whenever they have changed.
    pub fn update(&mut self, root: &Node, columns: &[ColumnId], execution: &Execution) -> bool {
        self.current_values.clear();
        execution.serialize(columns, &mut self.current_values);

        // A volatile result depends on which outer rows supplied the values, too.
        if !root.is_repeatable {
            let rows = execution
                .state
                .volatile_outer_row_tracker
                .outer_row_ids_by_column
                .iter()
                .filter(|(column, _)| columns.contains(column));
            self.current_values.extend(rows.flat_map(|(_, row)| row.to_le_bytes()));
        }

        let has_changed = self.previous_values.as_ref() != Some(&self.current_values);
        std::mem::swap(self.previous_values.get_or_insert_default(), &mut self.current_values);
        has_changed
    }
}
