//! The rows that a portal has read from its query, and its position among them.
//!
//! ```text
//!   rows of the query, in order   `discarded_row_count` │ stored (`older_rows`, `newer_rows`) │ not computed yet
//!   position: a row's number, from 1; 0 before the first row, and the row count plus one after the last
//! ```
//!
//! A cursor that calls volatile functions again when it goes back stores no rows here. Its executor is reversible.

use catalog::error::{SqlError, SqlResult};
use executor::{Direction, Executor, forward_only};
use pg::{Statement, Value, eval::value_bytes};
use table::spill::{RowStore, SpillSpace};

/// A cursor with neither SCROLL nor NO SCROLL keeps its most recent rows for moving backward: between one and two times
/// this many bytes. Without a limit, a large export through a cursor would be copied to disk in full.
const BACKWARD_BUFFER_BYTES: usize = 16 << 20;

/// A cursor's stored rows and its position. The module documentation has the layout.
#[derive(Debug)]
pub(crate) struct CursorRows {
    /// `Some(true)` for SCROLL, `Some(false)` if the cursor cannot go back, and `None` if it can without SCROLL.
    scroll_option: Option<bool>,
    /// Whether going back would call a volatile function again in PostgreSQL, which the stored rows cannot reflect.
    repeats_volatile_calls: bool,
    discarded_row_count: u64,
    older_rows: RowStore,
    newer_rows: RowStore,
    newer_bytes: usize,
    position: u64,
    /// The hidden columns of the row that was read last, which identify it for WHERE CURRENT OF.
    current_row_identity: Vec<Value>,
    /// Whether DELETE … WHERE CURRENT OF has run on that row.
    pub is_deleted: bool,
    /// The storage key that WHERE CURRENT OF has found for that row, after other transactions' changes. It is empty if
    /// they have deleted the row.
    pub current_key: Option<Vec<u8>>,
}

impl CursorRows {
    pub fn new(scroll: Option<bool>, space: &SpillSpace) -> Self {
        CursorRows {
            scroll_option: scroll,
            repeats_volatile_calls: false,
            discarded_row_count: 0,
            older_rows: RowStore::new(space),
            newer_rows: RowStore::new(space),
            newer_bytes: 0,
            position: 0,
            current_row_identity: Vec::new(),
            is_deleted: false,
            current_key: None,
        }
    }

    /// Creates the rows of a cursor that runs `statement` in `executor`. `scroll` is an explicit SCROLL or NO SCROLL.
    /// Without either, the plan decides whether the cursor can go back, as in PostgreSQL. Makes the executor
    /// reversible if stored rows cannot serve for that.
    pub fn of_cursor(scroll: Option<bool>, statement: &Statement, executor: &mut Executor, space: &SpillSpace) -> Self {
        let plan = executor.plan();
        let runs_backward = scroll != Some(false) && plan.root.supports_backward_scan();
        let may_scroll = || !statement.locks_rows() && (runs_backward || statement.may_scroll_by_another_plan());
        let mut rows = CursorRows::new(scroll.or_else(|| (!may_scroll()).then_some(false)), space);

        // Going back over stored rows would skip the volatile calls that PostgreSQL repeats. `recall_functions` lets
        // the plan look up its functions' volatility.
        if runs_backward && rows.is_scrollable() && !plan.root.is_repeatable {
            statement.recall_functions();
            rows.repeats_volatile_calls = plan.root.repeats_volatile_calls();
        }
        if rows.repeats_volatile_calls {
            executor.make_reversible(scroll.is_none().then_some(BACKWARD_BUFFER_BYTES));
        }
        rows
    }

    /// Follows a step of a reversible executor, which has found a row or else has left the result.
    pub fn follow(&mut self, direction: Direction, is_on_row: bool) {
        match (direction, is_on_row) {
            (Direction::Forward, true) => self.position += 1,
            (Direction::Forward, false) => {
                self.position = self.discarded_row_count + 1;
                return;
            }
            // A volatile condition may pass more rows on the way back.
            (Direction::Backward, true) => self.position = self.position.max(2) - 1,
            (Direction::Backward, false) => self.position = 0,
        }

        // A reversible cursor stores no rows, so all rows up to its position count as discarded.
        self.discarded_row_count = self.position;
    }

    /// Notes that COMMIT has stored the remaining rows. If none was read before, no function would be called again.
    pub fn hold(&mut self) {
        self.repeats_volatile_calls &= self.position > 0;
    }

    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns the number of rows that the query has produced so far.
    pub fn count(&self) -> u64 {
        self.discarded_row_count + (self.older_rows.len() + self.newer_rows.len()) as u64
    }

    /// Returns the hidden columns of the current row; `None` before the first row and after the last.
    pub fn address(&self) -> Option<&[Value]> {
        (1..=self.count()).contains(&self.position).then_some(&self.current_row_identity[..])
    }

    /// Records the hidden columns of the row that the cursor has moved to.
    pub fn set_address(&mut self, address: impl Iterator<Item = Value>) {
        self.current_row_identity.clear();
        self.current_row_identity.extend(address);
        self.is_deleted = false;
        self.current_key = None;
    }

    pub fn is_scrollable(&self) -> bool {
        self.scroll_option != Some(false)
    }

    /// Stores the query's next row for later.
    pub fn store<'a>(&mut self, row: impl Iterator<Item = &'a Value>) -> SqlResult<()> {
        self.newer_rows.push(row.inspect(|value| self.newer_bytes += size_of::<Value>() + value_bytes(value)))
    }

    /// Advances the cursor to a row that the query has just produced. Stores the row if the cursor may move backward.
    pub fn pass<'a>(&mut self, row: impl Iterator<Item = &'a Value>) -> SqlResult<()> {
        self.position += 1;
        if !self.is_scrollable() {
            self.discarded_row_count += 1;
            return Ok(());
        }
        self.discard_passed();
        self.store(row)
    }

    /// Frees the stored rows to which the cursor need not go back. It must have reached the last of them.
    pub fn discard_passed(&mut self) {
        debug_assert!(self.position >= self.count(), "the cursor has reached its last stored row");

        // A cursor without SCROLL or NO SCROLL keeps two generations of rows, and drops the older when the newer is
        // full.
        if !self.is_scrollable() {
            self.discarded_row_count = self.count();
            self.newer_bytes = 0;
            self.newer_rows.clear();
        } else if self.scroll_option.is_none() && self.newer_bytes > BACKWARD_BUFFER_BYTES {
            self.discarded_row_count += self.older_rows.len() as u64;
            self.newer_bytes = 0;
            self.older_rows.clear();
            std::mem::swap(&mut self.older_rows, &mut self.newer_rows);
        }
    }

    /// Moves the cursor to `position`. Fails with 55000 for a backward move of a NO SCROLL cursor, or to a row that is
    /// no longer stored. Fails with 0A000 if the move would have to call a volatile function again, but the query has
    /// been read to its end.
    pub fn move_to(&mut self, position: u64) -> SqlResult<()> {
        if position < self.position && self.repeats_volatile_calls {
            let feature =
                "going back over calls of a volatile function in a cursor that was read to its end in advance";
            let hint = "Declare the function STABLE, or put the query into a MATERIALIZED query of WITH.";
            return Err(SqlError::unsupported(feature).with_hint(hint));
        }
        if position < self.position
            && (!self.is_scrollable() || (self.discarded_row_count > 0 && position <= self.discarded_row_count))
        {
            return Err(forward_only());
        }

        self.position = position;
        Ok(())
    }

    /// Reads the stored row at the current position into `row`. Returns `false` before the first row and after the
    /// last.
    pub fn current(&mut self, row: &mut Vec<Value>) -> SqlResult<bool> {
        let Some(index) = self.position.checked_sub(self.discarded_row_count + 1) else { return Ok(false) };
        match (index as usize).checked_sub(self.older_rows.len()) {
            Some(index) => self.newer_rows.get(index, row),
            None => self.older_rows.get(index as usize, row),
        }
    }
}

#[cfg(test)]
mod tests {
    use catalog::error::SqlState;

    use super::*;

    /// Returns a cursor that is positioned on the last of 40 rows of 1 MiB each.
    fn cursor(scroll: Option<bool>) -> CursorRows {
        let mut rows = CursorRows::new(scroll, &SpillSpace::in_memory(1 << 20));
        for number in 1..=40 {
            rows.pass([Value::Int4(number), Value::Text("x".repeat(1 << 20))].iter()).unwrap();
        }
        rows
    }

    fn number_at(rows: &mut CursorRows, position: u64) -> SqlResult<Option<i64>> {
        let mut row = Vec::new();
        rows.move_to(position)?;
        if !rows.current(&mut row)? {
            return Ok(None);
        }
        Ok(row[0].as_i64())
    }

    #[test]
    fn a_scroll_cursor_keeps_all_rows() {
        let mut rows = cursor(Some(true));
        assert_eq!(
            [41, 40, 0, 1, 17].map(|at| number_at(&mut rows, at).unwrap()),
            [None, Some(40), None, Some(1), Some(17)]
        );
    }

    #[test]
    fn a_plain_cursor_keeps_its_last_rows() {
        let mut rows = cursor(None);
        assert_eq!([39, 24].map(|at| number_at(&mut rows, at).unwrap()), [Some(39), Some(24)]);
        assert_eq!(number_at(&mut rows, 1).unwrap_err().sqlstate, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
    }

    #[test]
    fn a_forward_cursor_keeps_only_what_it_has_not_passed() {
        let mut rows = cursor(Some(false));
        rows.store([Value::Int4(41)].iter()).unwrap();
        assert_eq!((rows.newer_rows.len(), number_at(&mut rows, 41).unwrap()), (1, Some(41)));
        assert_eq!(number_at(&mut rows, 40).unwrap_err().sqlstate, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
    }
}
