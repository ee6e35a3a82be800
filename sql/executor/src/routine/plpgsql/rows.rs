//! FOR loops over rows, and cursors (manual, 43.6.6 and 43.7).
//!
//! A loop reads its query in batches through a cursor of the session. So it needs little memory, outlives a COMMIT, and
//! keeps its tables from being altered.

use std::{rc::Rc, sync::Arc};

use pg::{
    Array, CursorMotion, Error, Result, Rows, Value,
    host::{RowBatch, is_about_row},
    kernel::format_type,
    oid, quoted,
};
use plpgsql::{Command, CommandKind, Destination, Direction};

use super::{
    FunctionCall, dynamic,
    query::{ResultUsage, RowSource, parse_mode_and_sql_text, with_sql_error_context},
    types::{RowShape, TypedValue},
};
use crate::routine::{frame::CallFrame, utility::parse_single_statement};

/// The size of a loop's first batch. It is PostgreSQL's, because functions and row locks show how far a query has run.
const FIRST_BATCH_ROWS: u64 = 10;
/// PostgreSQL's size of the later batches.
const SUBSEQUENT_FETCH_BATCH_ROWS: u64 = 50;
/// The sizes of the first and of the later batches of a query that has no visible effects. Each ends where one of
/// PostgreSQL's does.
const READ_ONLY_QUERY_BATCH_SIZES: [u64; 2] =
    [FIRST_BATCH_ROWS + SUBSEQUENT_FETCH_BATCH_ROWS, 10 * SUBSEQUENT_FETCH_BATCH_ROWS];

/// The remaining rows of a FOR loop.
pub(super) struct LoopRows {
    row_shape: Rc<RowShape>,
    batch: RowBatch,
    /// The number of rows of `batch` that the loop has taken.
    batch_position: usize,
    /// The number of rows before `batch`.
    rows_before_batch: u64,
    /// The pinned cursor that has the rows behind `batch`.
    cursor_name: Option<String>,
    /// Whether the cursor may have such rows.
    has_more_rows: bool,
    /// The sizes of the next batch and of all later ones.
    next_and_later_batch_sizes: [u64; 2],
    /// Whether PostgreSQL would read the rows one by one.
    reads_row_by_row: bool,
    /// The error to raise at the end of `batch`.
    deferred_error: Option<Error>,
    has_started: bool,
    /// Whether the loop's statement writes, which rules out COMMIT and ROLLBACK in its body.
    is_data_modifying: bool,
}

impl LoopRows {
    fn new(shape: Rc<RowShape>, rows: Rows, cursor: Option<String>) -> Self {
        LoopRows {
            row_shape: shape,
            batch: RowBatch { count: rows.len() as u64, values: rows.into_iter().flatten().collect() },
            batch_position: 0,
            rows_before_batch: 0,
            cursor_name: cursor,
            has_more_rows: true,
            next_and_later_batch_sizes: [1, 1],
            reads_row_by_row: true,
            deferred_error: None,
            has_started: false,
            is_data_modifying: false,
        }
    }

    /// Reads the next batch. If that goes further than PostgreSQL would, the error of a row waits until the loop gets
    /// to the batch in which PostgreSQL reads that row.
    #[inline(never)]
    fn fetch_next_batch(&mut self, frame: &CallFrame<'_>) -> Result<()> {
        if let Some(cursor) = &self.cursor_name
            && self.has_more_rows
        {
            let defers_errors =
                self.reads_row_by_row || self.next_and_later_batch_sizes[0] > SUBSEQUENT_FETCH_BATCH_ROWS;
            self.rows_before_batch += self.batch.count;
            self.batch.count = 0;
            self.batch_position = 0;

            match frame.session()?.read_cursor(cursor, self.next_and_later_batch_sizes[0], &mut self.batch) {
                Err(error) if defers_errors && is_about_row(error.state().as_str()) => {
                    // PostgreSQL loses the whole batch with the failing row, so the loop must not see its other rows.
                    if !self.reads_row_by_row {
                        self.batch.count = round_down_to_batch_boundary(self.rows_before_batch + self.batch.count)
                            .saturating_sub(self.rows_before_batch);
                    }
                    self.deferred_error = Some(error);
                    self.has_more_rows = false;
                }
                result => self.has_more_rows = result?,
            }

            self.next_and_later_batch_sizes[0] = self.next_and_later_batch_sizes[1];
            frame.refresh_analysis_context()?;
        }

        // A deferred error is due once no row before it is left.
        self.deferred_error.take_if(|_| self.batch_position as u64 == self.batch.count).map_or(Ok(()), Err)
    }
}

/// Returns how many of a loop's first `rows` rows lie in batches that PostgreSQL would have read completely.
fn round_down_to_batch_boundary(rows: u64) -> u64 {
    rows.checked_sub(FIRST_BATCH_ROWS).map_or(0, |later| rows - later % SUBSEQUENT_FETCH_BATCH_ROWS)
}

/// Returns a query that yields the given rows.
fn values_query_from_rows(frame: &CallFrame<'_>, shape: &RowShape, rows: Rows) -> Result<RowSource> {
    let runtime = frame.expression_runtime();
    // The rows are passed as one array of records, which `unnest` expands with a column definition list.
    let types =
        shape.fields.iter().map(|field| format_type(&**runtime.catalog(), &[], field.oid, Some(field.type_mod)));
    let definitions = Vec::from_iter(types.enumerate().map(|(index, name)| format!("c{index} {name}"))).join(", ");
    let outputs = shape.fields.iter().enumerate().map(|(index, field)| format!("c{index} AS {}", quoted(&field.name)));

    let text =
        format!("SELECT {} FROM pg_catalog.unnest($1) AS given ({definitions})", Vec::from_iter(outputs).join(", "));

    let array = Array::one(rows.into_iter().map(|row| Some(shape.make_row(row))).collect());
    dynamic::analyse_and_lock_tables(
        frame,
        &parse_single_statement(&text)?,
        &[TypedValue::new(Value::Array(Box::new(array)), oid::RECORD_ARRAY)],
    )
}

fn result_columns_of(source: &RowSource) -> Result<Rc<RowShape>> {
    source.columns().ok_or_else(|| Error::internal("a cursor over a statement without rows"))
}

impl FunctionCall<'_, '_> {
    /// Starts a FOR loop over a statement's rows: through a cursor if possible, or else by collecting them all now.
    pub(super) fn start_query_loop(&mut self, command: &Command<'_, TypedValue>) -> Result<LoopRows> {
        let frame = self.frame;
        let source = self.prepare_row_source(command, ResultUsage::Cursor)?;
        let (mode, text) = parse_mode_and_sql_text(command);
        let shape = result_columns_of(&source)?;

        let runtime = frame.expression_runtime();
        let writes = matches!(&source, RowSource::Query(query, _) if query.kind == CommandKind::Write);
        // A system table shows the catalog of the moment when it is read, which the loop's body may change.
        // So such a query runs to its end now, as does anything else that the session cannot open as a cursor.
        let rows = if let (RowSource::Query(query, parameters), Some(session)) = (&source, runtime.host().statements())
            && let Some(prepared) =
                query.single_statement().filter(|statement| statement.expressions.is_none() && !query.reads_catalog)
        {
            let name = with_sql_error_context(mode, text, || {
                session.open_loop(&prepared.nested, parameters, runtime.call_scope())
            })?;
            frame.refresh_analysis_context()?;

            // Where COMMIT is possible, PostgreSQL reads one row at a time.
            let reads_row_by_row = !runtime.call_scope().is_atomic;
            let batch_sizes = if !query.has_effects {
                READ_ONLY_QUERY_BATCH_SIZES
            } else if reads_row_by_row {
                [1, 1]
            } else {
                [FIRST_BATCH_ROWS, SUBSEQUENT_FETCH_BATCH_ROWS]
            };
            LoopRows {
                next_and_later_batch_sizes: batch_sizes,
                reads_row_by_row,
                ..LoopRows::new(shape, Rows::new(), Some(name))
            }
        } else {
            LoopRows::new(shape, with_sql_error_context(mode, text, || source.collect(frame))?, None)
        };

        self.data_modifying_loop_count += usize::from(writes);
        Ok(LoopRows { is_data_modifying: writes, ..rows })
    }

    /// Starts a loop over an open cursor. It reads one row at a time, so that the cursor is on the loop's row.
    pub(super) fn start_cursor_loop(&self, name: &str) -> Result<LoopRows> {
        let session = self.frame.session()?;
        let shape = RowShape::of_result((*session.cursor_statement(name)?).as_ref());
        // Pinning keeps the loop's body from closing the cursor.
        let is_pinned = true;
        session.pin_cursor(name, is_pinned);
        Ok(LoopRows::new(shape, Rows::new(), Some(name.to_owned())))
    }

    /// Assigns the loop's next row to `destination`. Returns `false` at the end.
    pub(super) fn advance_loop(&mut self, rows: &mut LoopRows, destination: &Destination) -> Result<bool> {
        if rows.batch_position as u64 == rows.batch.count {
            rows.fetch_next_batch(self.frame)?;
        }

        let is_first = !std::mem::replace(&mut rows.has_started, true);
        if rows.batch_position as u64 == rows.batch.count {
            // As in PostgreSQL, a query without rows sets the loop's variables to NULL.
            if is_first {
                self.assign_row_values(destination, &rows.row_shape, rows.row_shape.null_values())?;
            }
            return Ok(false);
        }

        let width = rows.row_shape.fields.len();
        let row = &mut rows.batch.values[rows.batch_position * width..][..width];
        rows.batch_position += 1;
        let values = row.iter_mut().map(|value| std::mem::replace(value, Value::Null));
        self.assign_row_values(destination, &rows.row_shape, values).map(|()| true)
    }

    pub(super) fn end_loop(&mut self, rows: LoopRows) {
        self.data_modifying_loop_count -= usize::from(rows.is_data_modifying);
        if let (Some(name), Ok(session)) = (rows.cursor_name, self.frame.session()) {
            let is_pinned = false;
            session.pin_cursor(&name, is_pinned);
            // An error may have closed the cursor already.
            drop(session.close_cursor(&name));
        }
    }

    /// Runs OPEN. Returns the cursor's name, which is generated if `name` is `None`.
    pub(super) fn open_named_cursor(
        &self,
        name: Option<String>,
        command: &Command<'_, TypedValue>,
        scroll: Option<bool>,
    ) -> Result<String> {
        let frame = self.frame;
        let mut source = self.prepare_row_source(command, ResultUsage::Cursor)?;
        let (mode, text) = parse_mode_and_sql_text(command);
        with_sql_error_context(mode, text, || {
            // A cursor needs a single query. Anything else runs now, and the cursor reads its stored rows.
            if !matches!(&source, RowSource::Query(query, _) if query.single_statement().is_some()) {
                let shape = result_columns_of(&source)?;
                source = values_query_from_rows(frame, &shape, source.collect(frame)?)?;
            }

            match &source {
                RowSource::Query(query, parameters) if let Some(prepared) = query.single_statement() => {
                    let session = frame.session()?;
                    let name = name.unwrap_or_else(|| session.new_cursor_name());
                    session.open_cursor(
                        &name,
                        &prepared.nested,
                        parameters,
                        frame.expression_runtime().call_scope(),
                        scroll,
                    )?;
                    frame.refresh_analysis_context().map(|()| name)
                }
                _ => Err(Error::internal("a cursor without a query")),
            }
        })
    }

    /// Runs FETCH, or MOVE if there is no `destination`. Returns the row count.
    pub(super) fn fetch_or_move_cursor(
        &mut self,
        name: &str,
        (direction, distance): (Direction, i64),
        destination: Option<&Destination>,
    ) -> Result<u64> {
        let motion = match direction {
            Direction::Forward => CursorMotion::By(distance),
            Direction::Backward => CursorMotion::By(distance.saturating_neg()),
            Direction::Absolute => CursorMotion::To(distance),
            Direction::Relative => CursorMotion::ToRelative(distance),
        };

        let session = self.frame.session()?;
        let RowBatch { values, count } = session.fetch_cursor(name, motion, destination.is_some())?;
        self.frame.refresh_analysis_context()?;

        if let Some(destination) = destination {
            let statement = session.cursor_statement(name)?;
            // Repeated fetches from one cursor reuse the description of its columns.
            let shape = match self.last_fetched_cursor_query.take() {
                Some((cached, shape)) if Arc::ptr_eq(&cached, &statement) => shape,
                _ => RowShape::of_result((*statement).as_ref()),
            };
            let values = if count == 0 { shape.null_values() } else { values };
            self.assign_row_values(destination, &shape, values)?;
            self.last_fetched_cursor_query = Some((statement, shape));
        }
        Ok(count)
    }
}
