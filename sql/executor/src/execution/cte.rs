//! Materialized WITH queries. Each is computed once, lazily, as far as its most advanced reader has read.

use catalog::error::SqlResult;
use planner::plan::ColumnId;
use table::spill::{RecordCursor, RecordStore};

use super::{CorrelatedValueChangeDetector, Demand, Execution, OperatorInput};

/// One WITH query: its running plan, and the rows that it has produced so far.
pub(super) struct CteState {
    input: OperatorInput,
    stored_rows: RecordStore,
    outer_value_tracker: CorrelatedValueChangeDetector,
    row_buffer: Vec<u8>,
}

impl Execution<'_> {
    /// Runs `work` on the state of a WITH query. The state is taken out meanwhile, so that `work` can borrow both.
    fn with_cte_state<T>(&mut self, cte: usize, work: impl FnOnce(&mut Self, &mut CteState) -> T) -> T {
        let mut state = self.state.cte_states[cte].take().unwrap_or_else(|| {
            let rows = RecordStore::new(&self.state.spill);
            Box::new(CteState {
                input: OperatorInput::default(),
                stored_rows: rows,
                outer_value_tracker: CorrelatedValueChangeDetector::default(),
                row_buffer: Vec::new(),
            })
        });

        let result = work(self, &mut state);
        self.state.cte_states[cte] = Some(state);
        result
    }

    /// Starts a scan of a WITH query. The query is run again if the outer columns that it reads have changed.
    pub fn open_cte(&mut self, cte: usize, demand: Demand) {
        let plan = &self.plan.ctes[cte];
        self.with_cte_state(cte, |execution, state| {
            // Rows computed for other values of the outer query's columns are stale, so they are discarded.
            if state.outer_value_tracker.update(&plan.root, &plan.outer_columns, execution) {
                state.stored_rows.clear();
                state.input.rescan(demand.loose());
            }
        });
    }

    /// Loads the WITH query's row at a reader's `position` into the registers (value slots) `columns`. Returns `false`
    /// at the end.
    pub fn read_cte(&mut self, cte: usize, position: &mut RecordCursor, columns: &[ColumnId]) -> SqlResult<bool> {
        let plan = &self.plan.ctes[cte];
        // The rows are shared. Another scan may have recomputed them for other values of the outer columns.
        if !plan.outer_columns.is_empty() {
            self.open_cte(cte, Demand::All);
        }

        self.with_cte_state(cte, |execution, state| {
            loop {
                if let Some(record) = state.stored_rows.read(position)? {
                    return execution.deserialize(columns, record).map(|()| true);
                }

                // The reader may be drawing sequence values for a batch of its own rows. That count does not apply
                // to the rows that this query writes.
                let unknown_count = 0;
                let reader_nextval_calls =
                    if plan.writes { Some(execution.backend.expect_nextval_calls(unknown_count)) } else { None };
                let has_row = state.input.next(&plan.root, execution);
                if let Some(count) = reader_nextval_calls {
                    execution.backend.expect_nextval_calls(count);
                }
                if !has_row? {
                    return Ok(false);
                }

                // Store the row for all readers. The next iteration reads it back, which advances `position`.
                state.row_buffer.clear();
                execution.write_row(&plan.output, &mut state.row_buffer)?;
                state.stored_rows.push(&state.row_buffer)?;
            }
        })
    }

    /// Runs the data-modifying WITH queries to completion. As in PostgreSQL they run in reverse order, because a later
    /// one may read the RETURNING rows of an earlier one.
    pub fn finish_writing_ctes(&mut self) -> SqlResult<()> {
        for (cte, plan) in self.plan.ctes.iter().enumerate().rev().filter(|(_, plan)| plan.writes) {
            self.open_cte(cte, Demand::All);
            while self.with_cte_state(cte, |execution, state| state.input.next(&plan.root, execution))? {}
        }
        Ok(())
    }
}
