//! FOR loops over rows, and cursors (manual, 43.6.6 and 43.7).
//!
//! A loop reads its query in batches through a cursor of the session. So it needs little memory, outlives a COMMIT, and
//! keeps its tables from being altered.

use std::{rc::Rc, vec};

use plpgsql::{Command, CommandKind, Destination, Direction};
use rupg_common::{Error, Result};
use rupg_types::{Array, Value, oid};

use super::{
    Call, dynamic,
    query::{Purpose, Source, in_sql, parse_one, text_of},
    types::{Shape, Typed},
    variables::Row,
};
use crate::{
    CursorMotion, Rows,
    catalog::types::shown_with,
    oids,
    parse::parsed::quoted,
    routine::{cache::PreparedStatement, frame::Frame},
};

/// The size of a loop's first batch. It is PostgreSQL's, because functions and row locks show how far a query has run.
const FIRST_BATCH: u64 = 10;
/// PostgreSQL's size of the later batches.
const VISIBLE_BATCH: u64 = 50;
/// The size of the later batches of a query that has no visible effects.
const LARGE_BATCH: u64 = 512;

/// The remaining rows of a FOR loop.
pub(super) struct LoopRows {
    shape: Rc<Shape>,
    batch: vec::IntoIter<Vec<Value>>,
    /// The pinned cursor that has the rows behind `batch`.
    cursor: Option<String>,
    /// The sizes of the next batch and of all later ones.
    sizes: [u64; 2],
    /// Whether the loop gets the rows before one that cannot be computed, as if they were read one by one.
    postpones_errors: bool,
    /// The error to raise at the end of `batch`.
    error: Option<Error>,
    has_started: bool,
    writes: bool,
}

impl LoopRows {
    fn new(shape: Rc<Shape>, rows: Rows, cursor: Option<String>) -> Self {
        LoopRows {
            shape,
            batch: rows.into_iter(),
            cursor,
            sizes: [1, 1],
            postpones_errors: false,
            error: None,
            has_started: false,
            writes: false,
        }
    }

    fn next(&mut self, frame: &Frame<'_>) -> Result<Option<Vec<Value>>> {
        if let (0, Some(cursor), None) = (self.batch.len(), &self.cursor, &self.error) {
            let mut rows = Rows::new();
            match frame.session()?.read_cursor(cursor, self.sizes[0], &mut rows) {
                Err(error) if self.postpones_errors && error.state().class() == "22" => self.error = Some(error),
                other => other?,
            }
            (self.batch, self.sizes[0]) = (rows.into_iter(), self.sizes[1]);
            frame.refresh()?;
        }
        match self.batch.next() {
            None => self.error.take().map_or(Ok(None), Err),
            row => Ok(row),
        }
    }
}

/// Returns a query that yields the given rows.
fn query_over(frame: &Frame<'_>, shape: &Shape, rows: Rows) -> Result<Source> {
    let runtime = frame.runtime();
    let types = shape.fields.iter().map(|field| shown_with(field.oid, field.type_mod, &*runtime));
    let definitions = Vec::from_iter(types.enumerate().map(|(at, name)| format!("c{at} {name}"))).join(", ");
    let outputs = shape.fields.iter().enumerate().map(|(at, field)| format!("c{at} AS {}", quoted(&field.name)));
    let text =
        format!("SELECT {} FROM pg_catalog.unnest($1) AS given ({definitions})", Vec::from_iter(outputs).join(", "));
    let array = Array::one(rows.into_iter().map(|row| Some(shape.row(row))).collect());
    dynamic::query(frame, &parse_one(&text)?, &[Typed::new(Value::Array(Box::new(array)), oid::RECORD_ARRAY)])
}

/// Opens a cursor over a statement whose tables are locked, and returns the cursor's name.
fn open(
    frame: &Frame<'_>,
    name: Option<String>,
    (statement, parameters): (&PreparedStatement, &[Value]),
    scroll: Option<bool>,
) -> Result<String> {
    let session = frame.session()?;
    let name = name.unwrap_or_else(|| session.new_cursor_name());
    session.open_cursor(&name, &statement.nested, parameters, frame.runtime().call_scope(), scroll)?;
    frame.refresh().map(|()| name)
}

fn columns(source: &Source) -> Result<Rc<Shape>> {
    source.columns().ok_or_else(|| Error::internal("a cursor over a statement without rows"))
}

impl Call<'_, '_> {
    pub(super) fn start_loop(&mut self, command: &Command<'_, Typed>) -> Result<LoopRows> {
        let (frame, source, (mode, text)) = (self.frame, self.source(command, Purpose::Cursor)?, text_of(command));
        let (shape, runtime) = (columns(&source)?, frame.runtime());
        let writes = matches!(&source, Source::Query(query, _) if query.kind == CommandKind::Write);
        // A system table shows the catalog of the moment when it is read, which the loop's body may change.
        let is_streamed = |it: &&Rc<PreparedStatement>| {
            it.expressions.is_none()
                && runtime.host().statements().is_some()
                && !it.nested.statement.relations().into_iter().any(oids::is_system)
        };
        let rows = if let Source::Query(query, parameters) = &source
            && let Some(prepared) = query.single().filter(is_streamed)
        {
            let name = in_sql(mode, text, || open(frame, None, (prepared, parameters), Some(false)))?;
            frame.session()?.pin_cursor(&name, true);
            let (statement, is_atomic) = (&prepared.nested.statement, runtime.call_scope().is_atomic);
            let sizes = match statement.is_volatile() || statement.calls_users() || statement.locks_rows() {
                true if is_atomic => [FIRST_BATCH, VISIBLE_BATCH],
                // Where COMMIT is possible, PostgreSQL reads one row at a time.
                true => [1, 1],
                false => [FIRST_BATCH, LARGE_BATCH],
            };
            LoopRows { sizes, postpones_errors: !is_atomic, ..LoopRows::new(shape, Rows::new(), Some(name)) }
        } else {
            LoopRows::new(shape, source.collect(frame)?, None)
        };
        self.writing_loops += usize::from(writes);
        Ok(LoopRows { writes, ..rows })
    }

    /// Starts a loop over an open cursor. It reads one row at a time, so that the cursor is on the loop's row.
    pub(super) fn start_cursor_loop(&self, name: &str) -> Result<LoopRows> {
        let session = self.frame.session()?;
        let shape = Shape::of_columns(session.cursor_columns(name)?);
        session.pin_cursor(name, true);
        Ok(LoopRows::new(shape, Rows::new(), Some(name.to_owned())))
    }

    pub(super) fn advance_loop(&mut self, rows: &mut LoopRows, destination: &Destination) -> Result<bool> {
        let next = rows.next(self.frame)?;
        let (is_first, has_row) = (!std::mem::replace(&mut rows.has_started, true), next.is_some());
        if has_row || is_first {
            let values = next.unwrap_or_else(|| rows.shape.nulls());
            self.store_row(destination, Row { shape: Rc::clone(&rows.shape), values })?;
        }
        Ok(has_row)
    }

    pub(super) fn end_loop(&mut self, rows: LoopRows) {
        self.writing_loops -= usize::from(rows.writes);
        if let (Some(name), Ok(session)) = (rows.cursor, self.frame.session()) {
            session.pin_cursor(&name, false);
            // An error may have closed the cursor already.
            drop(session.close_cursor(&name));
        }
    }

    pub(super) fn open_named(
        &self,
        name: Option<String>,
        command: &Command<'_, Typed>,
        scroll: Option<bool>,
    ) -> Result<String> {
        let (frame, mut source, (mode, text)) = (self.frame, self.source(command, Purpose::Cursor)?, text_of(command));
        in_sql(mode, text, || {
            if !matches!(&source, Source::Query(query, _) if query.single().is_some()) {
                let shape = columns(&source)?;
                source = query_over(frame, &shape, source.collect(frame)?)?;
            }
            match &source {
                Source::Query(query, parameters) if let Some(prepared) = query.single() => {
                    open(frame, name, (prepared, parameters), scroll)
                }
                _ => Err(Error::internal("a cursor without a query")),
            }
        })
    }

    pub(super) fn move_cursor(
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
        let (mut rows, count) = session.fetch_cursor(name, motion, destination.is_some())?;
        self.frame.refresh()?;
        if let Some(destination) = destination {
            let shape = Shape::of_columns(session.cursor_columns(name)?);
            self.store_row(destination, Row { values: rows.pop().unwrap_or_else(|| shape.nulls()), shape })?;
        }
        Ok(count)
    }
}
