//! The portal of a statement in the executor. All of this runs on the session's thread.
//!
//! A query computes its rows as they are fetched. A write, a CALL and a statement rewritten by rules run to completion
//! first. Their rows are kept in a store that spills to disk, like those of a held cursor.

use std::sync::Arc;

use catalog::{
    error::SqlResult,
    types::{ColumnType, Datum, Format, PgType, values},
};
use executor::{
    Direction,
    execution::Demand,
    forward_only,
    plan_cache::{CachedPlan, CachedQuery},
};
use pg::{CursorMotion, Value, WriteKind};
use table::spill::SpillSpace;

use super::running::{ExecutorRowSource, QueryOptions, RunningQuery};
use crate::{
    plan::QueryStatement,
    session::{
        RowBatch, RowShape, Session, TransactionAccess,
        audit::AuditAs,
        cursor::scroll::CursorRows,
        host::HostScope,
        protocol::output::RowBuffer,
        state::{CommandTag, Portal, PortalResultDelivery, RowSource, RuleActionRowsDestination, RunningStatement},
    },
};

/// The number of rows that the planner assumes a client will fetch from a cursor.
const EXPECTED_CURSOR_ROWS: u64 = 1000;
/// `pg_type.oid` of aclitem and of its array, which have no binary form.
const ACLITEM_TYPE_OIDS: [u32; 2] = [1033, 1034];

/// A portal's parameter values and chosen plan, once its tables are locked.
#[derive(Clone, Default)]
pub(crate) struct BoundPlan {
    pub(super) parameters: Vec<Value>,
    /// The plan of the statement's first query.
    pub plan: Option<Arc<CachedPlan>>,
    /// The [`QueryOptions::view`] of that query.
    pub view: Option<kv::Txn>,
}

impl ExecutorRowSource {
    /// Creates the source of a cursor over `query`, which runs as `running`. `scroll` is an explicit SCROLL or NO
    /// SCROLL.
    pub(crate) fn for_cursor(
        query: Arc<CachedQuery>,
        mut running: RunningQuery,
        scroll: Option<bool>,
        space: &SpillSpace,
    ) -> Self {
        let plan = Arc::clone(running.executor.plan());
        let rows = CursorRows::of_cursor(scroll, query.statement(), &mut running.executor, space);
        ExecutorRowSource { query, rows, scan: Some(Box::new((plan, running.reader.clone()))), running: Some(running) }
    }

    /// Returns whether no row is left to fetch.
    fn is_at_end(&self) -> bool {
        self.rows.position() + u64::from(self.running.is_none()) > self.rows.count()
    }

    /// Returns whether the cursor moves by running its query in either direction, instead of over stored rows.
    fn can_execute_backward(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.executor.is_reversible())
    }

    /// Moves a reversible cursor before its first row without computing any. Returns `false` if that is not possible.
    fn rewind(&mut self) -> bool {
        let has_rewound = self.running.as_mut().is_some_and(|running| running.executor.rewind());
        if has_rewound {
            let is_on_row = false;
            self.rows.follow(Direction::Backward, is_on_row);
        }
        has_rewound
    }

    /// Reads up to `left` rows from a cursor into `buffer`, backward if `left` is negative. Stops early if the buffer
    /// is full. Updates `left` to the number of rows still to read, or to 0 at the end of the result.
    pub(crate) fn read_rows(&mut self, session: &mut Session, left: &mut i64, buffer: &mut RowBuffer) -> SqlResult<()> {
        if self.can_execute_backward() {
            return self.read_rows_by_stepping_executor(session, left, buffer);
        }

        let width = self.query.column_types.len();
        if *left < 0 && !self.rows.is_scrollable() {
            return Err(forward_only());
        }

        // First return the rows that are already stored.
        let mut row = Vec::new();
        while *left < 0 || (*left > 0 && self.rows.position() < self.rows.count()) {
            self.rows.move_to(self.rows.position().saturating_add_signed(left.signum()))?;
            let is_on_row = self.rows.current(&mut row)?;
            // The values after the result's columns are the row's address, for WHERE CURRENT OF.
            let address_start = width.min(row.len());
            if is_on_row && self.is_superseded(&row[address_start..], session)? {
                continue;
            }

            *left = if is_on_row { *left - left.signum() } else { 0 };
            self.rows.set_address(row.drain(address_start..));
            if is_on_row && !buffer.push(row.drain(..)) {
                return Ok(());
            }
        }

        // Then let the query compute further rows.
        let ExecutorRowSource { running, rows, .. } = self;
        if let Some(query) = running.as_mut().filter(|_| *left > 0) {
            let is_exhausted = query.fetch_rows(session, |executor, _| {
                rows.pass(executor.row())?;
                *left -= 1;
                rows.set_address(executor.row().skip(width).cloned());
                Ok(buffer.push(executor.row().take(width).cloned()) && *left > 0)
            })?;
            // The rows may reach the client only if their tables' definitions were still current after the read.
            session.state.transaction.check_schema_current(&session.catalog)?;
            if !is_exhausted {
                return Ok(());
            }

            query.finish(session)?;
            *running = None;
        }

        // Rows were asked for beyond the last one, so the cursor ends up after it.
        if std::mem::take(left) > 0 {
            rows.move_to(rows.count() + 1)?;
        }
        Ok(())
    }

    /// Like [`ExecutorRowSource::read_rows`], for a cursor whose executor is reversible.
    fn read_rows_by_stepping_executor(
        &mut self,
        session: &mut Session,
        left: &mut i64,
        buffer: &mut RowBuffer,
    ) -> SqlResult<()> {
        let ExecutorRowSource { query, running: Some(running), rows, .. } = self else { return Ok(()) };
        let width = query.column_types.len();
        let direction = if *left < 0 { Direction::Backward } else { Direction::Forward };

        running.with_executor(session, |executor, host, runtime| {
            while *left != 0 {
                // No rows are stored: the executor itself moves one row, and `rows` only tracks the position.
                let is_on_row = executor.step(direction, host, runtime)?;
                rows.follow(direction, is_on_row);
                *left = if is_on_row { *left - left.signum() } else { 0 };
                // The values after the result's columns are the row's address, for WHERE CURRENT OF.
                rows.set_address(executor.row().skip(width).cloned());
                if is_on_row && !buffer.push(executor.row().take(width).cloned()) {
                    break;
                }
            }
            Ok(())
        })?;

        // The rows may reach the client only if their tables' definitions were still current after the read.
        session.state.transaction.check_schema_current(&session.catalog)
    }

    /// Moves a cursor to a position that it has passed. As in PostgreSQL, a reversible one that `may_rewind` starts
    /// over if the position is in the first half of the rows behind it.
    fn seek_backward(&mut self, session: &mut Session, position: u64, may_rewind: bool) -> SqlResult<()> {
        if !self.can_execute_backward() {
            return self.rows.move_to(position);
        }

        if may_rewind && position <= self.rows.count() / 2 {
            self.rewind();
        }
        let distance = position.cast_signed() - self.rows.position().cast_signed();
        self.skip_rows(session, distance).map(drop)
    }

    /// Skips rows without returning them. Returns how many were skipped.
    pub(crate) fn skip_rows(&mut self, session: &mut Session, mut left: i64) -> SqlResult<u64> {
        let mut count = 0;
        while left != 0 {
            let mut buffer = RowBuffer::discarding();
            // Notice a cancel request or a timeout between batches.
            session.guard().check(0)?;
            self.read_rows(session, &mut left, &mut buffer)?;
            count += buffer.count as u64;
        }
        Ok(count)
    }

    /// Positions the cursor for a FETCH with this `motion`, just before the first row to return. Returns how many rows
    /// to read from there; a negative number means backward (PostgreSQL manual, FETCH).
    pub(crate) fn seek(&mut self, session: &mut Session, motion: CursorMotion) -> SqlResult<i64> {
        let position = self.rows.position();
        // Only a jump to an absolute position may start the query over.
        let may_rewind = matches!(motion, CursorMotion::To(_));

        // A jump stops just short of its target, so that reading one row returns the target.
        let offset = match motion {
            CursorMotion::By(0) | CursorMotion::ToRelative(0) if !(1..=self.rows.count()).contains(&position) => {
                return Ok(0);
            }
            CursorMotion::By(0) | CursorMotion::ToRelative(0) => {
                return self.seek_backward(session, position - 1, may_rewind).map(|()| 1);
            }
            CursorMotion::By(count) => return Ok(count),
            CursorMotion::ToRelative(offset) => offset,
            CursorMotion::To(0) => return self.seek_backward(session, 0, may_rewind).map(|()| 0),
            CursorMotion::To(row @ 1..) if row as u64 <= position.max(self.rows.count()) => {
                return self.seek_backward(session, row as u64 - 1, may_rewind).map(|()| 1);
            }
            CursorMotion::To(row @ 1..) => row - position as i64,
            CursorMotion::To(from_end) => self.skip_rows(session, i64::MAX).map(|_| from_end)?,
        };
        self.skip_rows(session, offset - offset.signum()).map(|_| offset.signum())
    }

    /// Runs MOVE. Returns the number of rows that FETCH would have returned.
    pub(crate) fn run_move(&mut self, session: &mut Session, motion: CursorMotion) -> SqlResult<u64> {
        if matches!(motion, CursorMotion::By(0) | CursorMotion::ToRelative(0)) {
            return Ok((1..=self.rows.count()).contains(&self.rows.position()).into());
        }

        // MOVE BACKWARD ALL need not compute the rows that it passes.
        let rows_behind = self.rows.position().saturating_sub(1);
        if motion == CursorMotion::By(-i64::MAX) && self.rewind() {
            return Ok(rows_behind);
        }

        let left = self.seek(session, motion)?;
        self.skip_rows(session, left)
    }

    /// Runs a query to its end, and stores the rows that were not fetched yet.
    pub(crate) fn materialize(&mut self, session: &mut Session) -> SqlResult<()> {
        let Some(mut running) = self.running.take() else { return Ok(()) };
        running.fetch_rows(session, |executor, _| self.rows.store(executor.row()).map(|()| true))?;
        running.finish(session)?;
        session.transaction().return_unused_sequence_values()?;
        // The stored rows are valid only if their tables' definitions were still current after the read.
        session.state.transaction.check_schema_current(&session.catalog)
    }

    /// Stores the rows of a cursor that outlives its transaction. As in PostgreSQL, a reversible one computes all of
    /// them again.
    pub(crate) fn materialize_for_hold(&mut self, session: &mut Session) -> SqlResult<()> {
        let position = self.rows.position();
        let is_at_end = self.is_at_end();
        let has_rewound = self.rewind();
        self.materialize(session)?;

        if !has_rewound {
            return Ok(());
        }

        // The rewind has lost the cursor's position. Restore it among the stored rows, which may be fewer now.
        self.rows.hold();
        let end = self.rows.count() + 1;
        self.rows.move_to(if is_at_end { end } else { position.min(end) })
    }
}

impl Portal {
    /// Returns the form of `query` that this portal runs.
    fn query_to_run<'a>(&self, query: &'a Arc<CachedQuery>) -> &'a Arc<CachedQuery> {
        if self.cursor.is_some() { query.for_cursor() } else { query }
    }

    /// Returns whether the result of `statement` may reach the consumer as batches of the columnar engine. The text of
    /// some types, such as `regclass`, needs the session.
    fn accepts_columnar_batches(&self, statement: &QueryStatement) -> bool {
        let mut fields = self.plan.fields.iter().flat_map(|fields| fields.iter());
        self.result_form != PortalResultDelivery::Rows
            && statement.is_streamed()
            && !fields.any(|field| field.column_type.pg_type.is_shown())
    }

    /// Returns how many rows the planner should expect the client to fetch. The row limit of an Execute message is
    /// ignored, so that the same cached plan serves every limit.
    fn expected_row_demand(&self) -> Demand {
        if self.cursor.is_some() { Demand::About(EXPECTED_CURSOR_ROWS) } else { Demand::All }
    }
}

impl Session {
    /// Chooses the plan for a portal's parameter values. First checks the constraints of parameters with a domain type.
    pub(crate) fn plan_for_parameters(&mut self, statement: &QueryStatement, portal: &Portal) -> SqlResult<BoundPlan> {
        let parameters = statement.parameters(&portal.params)?;
        let Some(query) = statement.queries.first() else { return Ok(BoundPlan::default()) };

        // Planning may evaluate functions that change sequences, so tell the sequences if the transaction is read-only.
        self.transaction().propagate_read_only_to_sequences()?;
        if statement.has_domain_parameters {
            let analysed = query.statement();
            let scope = HostScope { query: Some(query), ..HostScope::default() };
            self.with_runtime(analysed.catalog(), scope, |_, runtime| {
                Ok(analysed.check_parameters(&parameters, runtime)?)
            })?;
        }

        let demand = portal.expected_row_demand();
        let takes_batches = portal.accepts_columnar_batches(statement);
        let steering =
            Some(self.state.settings.steering_for(self.snapshot().configuration(), || portal.prepared.query_ids())?);
        let options = QueryOptions { demand, takes_batches, steering, ..QueryOptions::default() };
        let plan = self.choose_plan(portal.query_to_run(query), &parameters, &options)?;
        Ok(BoundPlan { plan: Some(plan), parameters, view: None })
    }

    /// Starts a portal's statement. `single` means that it is the whole transaction, and `is_retry` that this is a
    /// retry after a conflict.
    pub(crate) fn start_in_executor(
        &mut self,
        statement: &QueryStatement,
        portal: &mut Portal,
        bound: BoundPlan,
        single: bool,
        is_retry: bool,
    ) -> SqlResult<RunningStatement> {
        let mut result = RunningStatement::new(self.state.settings.result_row_shape(&portal.plan), CommandTag::Select);
        let mut rows =
            CursorRows::new(portal.cursor.map_or(Some(false), |cursor| cursor.scroll), &self.state.transaction.spill);

        // Rules can make several queries of one statement. The client gets the rows of at most one of them.
        let mut shown_index = statement.main.filter(|_| portal.plan.fields.is_some());
        if !matches!(portal.rule_rows, RuleActionRowsDestination::Discarded)
            && let Some((index, fields)) = statement.select_action()?
        {
            let types = fields.iter().map(|field| field.column_type).collect();
            result.row_shape = Arc::new(RowShape { types, settings: self.state.settings.format.clone() });
            shown_index = Some(index);
            portal.rule_rows = RuleActionRowsDestination::Returned(fields);
        }

        let BoundPlan { mut parameters, mut plan, mut view } = bound;
        let mut count = 0;
        let mut streamed_query = None;
        for (index, query) in statement.queries.iter().enumerate() {
            let parameters =
                if index + 1 == statement.queries.len() { std::mem::take(&mut parameters) } else { parameters.clone() };

            let is_paged = portal.is_paged && statement.is_streamed();
            let demand = if is_paged { Demand::About(1) } else { Demand::All };
            let options = QueryOptions {
                plan: plan.take(),
                view: view.take(),
                is_fetched_at_once: !is_paged && portal.cursor.is_none(),
                demand,
                may_commit: single && statement.tag.is_some(),
                scope: statement.stored_rows.as_ref().map(|rows| rows.scope()).unwrap_or_default(),
                audit_as: AuditAs::Logged,
                ..QueryOptions::default()
            };
            let mut running = self.start_query(portal.query_to_run(query), parameters, options)?;

            // A plain query computes its rows as they are fetched. If the client fetches in parts, its snapshot is
            // fixed now.
            if statement.is_streamed() {
                if is_paged {
                    running.grant_functions(self);
                    running.pin_snapshot(self)?;
                } else if portal.accepts_columnar_batches(statement) {
                    self.start_columnar_query(&mut running, portal)?;
                }
                streamed_query = Some(running);
                portal.is_streaming = true;
                break;
            }

            // Any other query runs to its end now, and its rows are stored.
            let writes = &mut running.executor.state.writes;
            writes.commit_follows = single && !is_retry && statement.queries.len() == 1;
            writes.is_repeatable = writes.commit_follows && self.is_portal_retry_safe(portal);

            let is_main = statement.main == Some(index);
            let keeps_rows = shown_index == Some(index);
            running.fetch_rows(self, |executor, _| {
                if keeps_rows {
                    rows.store(executor.row())?;
                }
                Ok(true)
            })?;
            let row_count = running.finish(self)?;
            if is_main {
                count = row_count;
            }
        }

        let write_kind = statement.main_query().and_then(|query| query.write_kind).or(statement.write_kind);
        let tag = statement.tag.map(str::to_owned).or_else(|| Some(dml_command_tag(write_kind?, count)));
        result.tag = tag.map_or(CommandTag::Select, CommandTag::Fixed);

        if let Some(query) = shown_index.and_then(|index| statement.queries.get(index)) {
            let query = Arc::clone(query);
            let space = &self.state.transaction.spill;
            let source = match (streamed_query, portal.cursor) {
                (Some(running), Some(cursor)) => ExecutorRowSource::for_cursor(query, running, cursor.scroll, space),
                (running, _) => ExecutorRowSource { query, running, rows, scan: None },
            };
            result.row_source = RowSource::Query(Box::new(source));
        }

        // Compute the first batch now, while a conflict can still be retried.
        if !portal.is_paged {
            self.fetch_batch(&mut result, None, &portal.formats)?;
        }
        Ok(result)
    }

    /// Starts a query on the columnar engine, if its plan is one columnar block.
    fn start_columnar_query(&mut self, running: &mut RunningQuery, portal: &mut Portal) -> SqlResult<()> {
        // Files that are written in parallel have no order.
        if !running.query.statement().query().sort.is_empty() {
            portal.result_form = PortalResultDelivery::Batches;
        }
        let export =
            if let PortalResultDelivery::Files(spec) = &portal.result_form { Some(spec.clone()) } else { None };
        running.with_executor(self, |executor, host, runtime| executor.start_batches(export, host, runtime))
    }

    /// Adds up to `max_rows` rows of a query to the batches that are ready for the client.
    pub(crate) fn fetch_batch(
        &mut self,
        running: &mut RunningStatement,
        max_rows: Option<u64>,
        formats: &[Format],
    ) -> SqlResult<()> {
        let RowSource::Query(source) = &mut running.row_source else { return Ok(()) };
        // A query on the columnar engine delivers whole Arrow batches.
        if let Some(query) = source.running.as_mut().filter(|query| query.executor.has_batches()) {
            let batch = query.with_executor(self, |executor, host, _| executor.next_batch(host))?;
            // The rows may reach the client only if their tables' definitions were still current after the read.
            self.state.transaction.check_schema_current(&self.catalog)?;
            let Some((batch, types)) = batch else {
                query.finish(self)?;
                source.running = None;
                running.is_drained = true;
                return Ok(());
            };
            running.ready_batches.push_back(RowBatch::from_record_batch(
                batch,
                types,
                running.row_shape.settings.clone(),
            ));
            return Ok(());
        }

        let mut buffer = RowBuffer::default();
        let generation = self.state.settings.generation;
        source.read_rows(self, &mut max_rows.map_or(i64::MAX, |max_rows| max_rows as i64), &mut buffer)?;
        // A function of the query may have changed an output format, such as TimeZone.
        if self.state.settings.generation != generation {
            running.row_shape = self.state.settings.row_shape_with_current_formats(&running.row_shape);
        }

        running.is_drained = source.is_at_end();
        if buffer.count > 0 {
            running.ready_batches.push_back(self.build_row_batch(
                &source.query,
                buffer,
                &running.row_shape,
                formats,
            )?);
        }
        Ok(())
    }

    /// Converts the executor's rows to a batch of result rows, for a client that has requested the column `formats`.
    /// Some types, such as `regclass`, need the session to be formatted, so they are converted to text here.
    pub(crate) fn build_row_batch(
        &mut self,
        query: &CachedQuery,
        rows: RowBuffer,
        shape: &Arc<RowShape>,
        formats: &[Format],
    ) -> SqlResult<RowBatch> {
        let is_plain = |column: &ColumnType| {
            !column.is_opaque() && !column.pg_type.is_shown() && column.pg_type != PgType::Numeric
        };

        let mut datums = Vec::with_capacity(rows.values.len());
        let cells = rows.values.into_iter().zip(shape.types.iter().enumerate().cycle());
        if shape.types.iter().all(is_plain) {
            for (value, (_, column)) in cells {
                datums.push(values::datum(value, *column)?);
            }
            return Ok(RowBatch::from_datums(Arc::clone(shape), rows.count, datums));
        }

        // In the binary format, a type whose text needs the session (`is_shown`) carries both forms, and an opaque type
        // carries its bytes.
        self.with_runtime(
            query.statement().catalog(),
            HostScope { query: Some(query), ..HostScope::default() },
            |_, runtime| {
                for (value, (index, column)) in cells {
                    let oid = query.column_types[index];
                    let is_binary = formats.get(index).or(formats.first()) == Some(&Format::Binary);
                    datums.push(match value {
                        Value::Null => Datum::Null,
                        value if is_plain(column) => values::datum(value, *column)?,
                        value if !is_binary || ACLITEM_TYPE_OIDS.contains(&oid) => {
                            Datum::text(runtime.output(oid, &value)?)
                        }
                        value if column.pg_type.is_shown() => {
                            Datum::shown(&pg::io::send(oid, &value)?, &runtime.output(oid, &value)?)
                        }
                        value if column.is_opaque() => Datum::Other(pg::stored::encode(oid, &value)?.into()),
                        value => values::datum(value, *column)?,
                    });
                }
                Ok(RowBatch::from_datums(Arc::clone(shape), rows.count, datums))
            },
        )
    }
}

impl TransactionAccess<'_> {
    /// Gives back the sequence values that the statement has reserved in advance but not used.
    pub(crate) fn return_unused_sequence_values(&self) -> SqlResult<()> {
        self.guard().block_on(self.backend.sequences.give_back())
    }
}

fn dml_command_tag(kind: WriteKind, count: u64) -> String {
    match kind {
        WriteKind::Insert => format!("INSERT 0 {count}"),
        WriteKind::Delete => format!("DELETE {count}"),
        WriteKind::Merge => format!("MERGE {count}"),
        WriteKind::Update => format!("UPDATE {count}"),
    }
}
