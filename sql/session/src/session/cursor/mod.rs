//! DECLARE, FETCH, MOVE and CLOSE, for clients and for PL/pgSQL.
//!
//! A cursor is a portal, and shares its name space with the portals of the extended protocol. Its query sees the tables
//! as they were when it was opened. It ends with its transaction, unless it is declared WITH HOLD: then COMMIT stores
//! its remaining rows.

mod current_of;
mod read_ahead;
pub(super) mod scroll;

use std::{cell::Cell, sync::Arc};

use catalog::{
    error::{SqlError, SqlResult, sql_bail},
    types::{Datum, Format, PgType},
};
use executor::forward_only;
use gateway::thread;
use pg::{CursorMotion, Fetch};
use syntax::DeclareStatement;

use super::{
    RowBatch, Session, Step,
    protocol::output::RowBuffer,
    query::{RunningQuery, explain::force_executor_plan, running::ExecutorRowSource},
    state::{
        CommandTag, CursorHoldState, CursorOptions, Portal, PortalState, PreparedStatement, RowSource,
        RunningStatement, StatementOrCursorMetadata, no_cursor_error, parse_tree_bytes,
    },
};
use crate::plan::{QueryStatement, StatementPlan};

impl Session {
    /// Runs DECLARE. If `single` (outside of a transaction block), fails with 25P01 unless the cursor is WITH HOLD.
    pub(super) fn declare_cursor(
        &mut self,
        declare: &DeclareStatement,
        text: &str,
        types: Vec<PgType>,
        params: Vec<Datum>,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        let cursor = &declare.cursor;
        if single && !cursor.hold {
            sql_bail!(NO_ACTIVE_SQL_TRANSACTION, "DECLARE CURSOR can only be used in transaction blocks");
        }
        if cursor.hold {
            self.state.settings.check_not_security_restricted("create a cursor WITH HOLD")?;
        }
        self.state.portals.check_new_name(&cursor.name)?;

        // Force the executor. A key plan (direct key accesses) cannot scroll, nor lock rows only as they are fetched.
        let command = force_executor_plan(&declare.query);
        let mut prepared = self.preparer().analyze_and_plan_command(cursor.query.clone(), command, types)?;
        prepared.memory.source_bytes += parse_tree_bytes(&cursor.query);
        self.preparer().queue_analysis_notices(&prepared, cursor.query_at as u32);

        // As in PostgreSQL, `pg_cursors` shows the client's whole query string.
        let shown_text = if self.statement.is_in_function() { text.to_owned() } else { self.backend.current_query() };
        let named = Some(StatementOrCursorMetadata::new(&shown_text, true, &self.gateway));
        let mut portal = Portal {
            cursor: Some(CursorOptions { scroll: cursor.scroll, is_binary: cursor.binary, is_pinned: false }),
            hold: if cursor.hold { CursorHoldState::Declared } else { CursorHoldState::No },
            is_paged: true,
            savepoints: self.state.transaction.savepoint_count(),
            ..Portal::new(Arc::new(PreparedStatement { named, ..prepared }), params)
        };

        portal.progress = PortalState::Running(Box::new(thread::block_on(self.start_portal(&mut portal, false))??));
        self.state.portals.bind(&cursor.name, portal)?;
        // The statement's transaction ends with it, so the cursor's rows must be stored now.
        if single {
            thread::block_on(self.persist_holdable_cursors())??;
        }
        Ok(RunningStatement { is_autocommit: single, ..RunningStatement::new_completed("DECLARE CURSOR") })
    }

    /// Opens a cursor for PL/pgSQL's OPEN. `scroll` is an explicit SCROLL or NO SCROLL. Fails with 42P03 if the name is
    /// taken. `cached_plan` keeps the portal's plan for the next cursor over the same query.
    pub(super) fn open_cursor(
        &mut self,
        name: String,
        running: RunningQuery,
        scroll: Option<bool>,
        cached_plan: &Cell<Option<Arc<StatementPlan>>>,
    ) -> SqlResult<()> {
        self.state.portals.check_new_name(&name)?;
        // The cursor sees the tables as they are at OPEN, not at its first FETCH.
        running.pin_snapshot(self)?;

        let query = Arc::clone(&running.query);
        let plan =
            match cached_plan.take().filter(|plan| plan.queries().iter().all(|planned| Arc::ptr_eq(planned, &query))) {
                Some(plan) => plan,
                None => Arc::new(StatementPlan::query(QueryStatement::of_cursor(Arc::clone(&query)), query.catalog())?),
            };
        cached_plan.set(Some(Arc::clone(&plan)));
        let named = Some(StatementOrCursorMetadata::new(query.text(), true, &self.gateway));
        let prepared = Arc::new(PreparedStatement { named, ..PreparedStatement::new(query.text().to_string(), plan) });

        let mut source = ExecutorRowSource::for_cursor(query, running, scroll, &self.state.transaction.spill);
        // A write must run to its end, however few of its rows are fetched.
        if source.query.writes {
            source.materialize(self)?;
        }

        let running = RunningStatement {
            row_source: RowSource::Query(Box::new(source)),
            ..RunningStatement::new(self.state.settings.result_row_shape(&prepared.plan), CommandTag::Select)
        };
        let portal = Portal {
            progress: PortalState::Running(Box::new(running)),
            cursor: Some(CursorOptions { scroll, is_binary: false, is_pinned: false }),
            savepoints: self.state.transaction.savepoint_count(),
            ..Portal::new(prepared, Vec::new())
        };
        self.state.portals.bind(&name, portal)
    }

    /// Runs `work` on the named portal, and first starts the portal if it has only been bound. After an error the
    /// portal is marked as failed, and can only be closed.
    fn with_portal<T>(
        &mut self,
        name: &str,
        work: impl FnOnce(&mut Session, &mut Portal) -> SqlResult<T>,
    ) -> SqlResult<T> {
        // The portal is taken out while it runs, because `work` needs the whole session.
        let (name, mut portal) = self.state.portals.remove_entry(name).ok_or_else(|| no_cursor_error(name))?;
        if matches!(portal.progress, PortalState::New) {
            portal.is_paged = true;
            portal.progress = PortalState::Running(Box::new(thread::block_on(self.start_portal(&mut portal, false))??));
        }

        let result = portal.check_runnable(&name).and_then(|()| work(self, &mut portal));
        if result.is_err() {
            portal.progress = PortalState::Failed;
        }
        self.state.portals.insert(name, portal);
        result
    }

    /// Runs a client's FETCH or MOVE. The rows of a FETCH are read later, as they are sent.
    pub(super) fn run_fetch(&mut self, fetch: &Fetch) -> SqlResult<RunningStatement> {
        self.with_portal(&fetch.name, |session, portal| {
            // `left` is the number of rows to read, negative for backward. A portal outside of the executor moves only
            // forward.
            let mut left = match (portal.executor_row_source(), fetch.motion) {
                (Some(source), motion) if fetch.moves => {
                    return Ok(RunningStatement::new_completed(format!("MOVE {}", source.run_move(session, motion)?)));
                }
                (Some(source), motion) => source.seek(session, motion)?,
                (None, CursorMotion::By(count @ 1..)) => count,
                (None, _) => return Err(forward_only()),
            };

            if !fetch.moves {
                let source = RowSource::Cursor { name: fetch.name.clone(), left };
                return Ok(RunningStatement {
                    row_source: source,
                    ..RunningStatement::new(session.state.settings.result_row_shape(&portal.plan), CommandTag::Fetch)
                });
            }

            // MOVE in a portal outside of the executor reads the rows and discards them.
            let mut count = 0;
            while left > 0 {
                count += session.read_non_executor_portal(portal, &mut left)?.map_or(0, |batch| batch.len());
            }
            Ok(RunningStatement::new_completed(format!("MOVE {count}")))
        })
    }

    /// Fetches the next rows of an extended-protocol portal that does not run in the executor, such as a key lookup.
    fn read_non_executor_portal(&mut self, portal: &mut Portal, left: &mut i64) -> SqlResult<Option<RowBatch>> {
        let step = thread::block_on(self.advance_portal(portal, &mut Some(left.unsigned_abs())))??;
        let batch = if let Some(Step::Rows(batch)) = step { Some(batch) } else { None };
        *left = batch.as_ref().map_or(0, |batch| *left - batch.len() as i64);
        Ok(batch)
    }

    /// Reads the next rows from a cursor into the output of the running FETCH.
    pub(super) fn continue_fetch(&mut self, running: &mut RunningStatement, formats: &[Format]) -> SqlResult<()> {
        let RowSource::Cursor { name, left } = &mut running.row_source else { return Ok(()) };
        let batch = self.with_portal(name, |session, portal| {
            let Some(source) = portal.executor_row_source() else {
                return session.read_non_executor_portal(portal, left);
            };
            let mut buffer = RowBuffer::default();
            source.read_rows(session, left, &mut buffer)?;
            session.build_row_batch(&source.query, buffer, &running.row_shape, formats).map(Some)
        })?;
        running.ready_batches.extend(batch);
        running.is_drained = *left == 0;
        Ok(())
    }

    /// Runs a PL/pgSQL FETCH, or a MOVE if `keeps_rows` is false.
    pub(super) fn run_plpgsql_fetch_or_move(
        &mut self,
        name: &str,
        motion: CursorMotion,
        keeps_rows: bool,
    ) -> SqlResult<pg::host::RowBatch> {
        self.with_portal(name, |session, portal| {
            let source = portal.executor_row_source().ok_or_else(|| {
                SqlError::unsupported("FETCH in a function from a portal that is no cursor over a query")
            })?;
            if !keeps_rows {
                return source.run_move(session, motion).map(|count| pg::host::RowBatch { values: Vec::new(), count });
            }

            // Resuming the query for each single row is costly, so compute a batch early if the query allows it.
            if matches!(motion, CursorMotion::By(1)) {
                source.read_ahead(session)?;
            }
            let mut left = source.seek(session, motion)?;
            let mut buffer = RowBuffer::default();
            while left != 0 {
                source.read_rows(session, &mut left, &mut buffer)?;
            }
            Ok(pg::host::RowBatch { values: buffer.values, count: buffer.count as u64 })
        })
    }

    /// Reads the next batch of a PL/pgSQL FOR loop into `rows`: up to `max_rows` rows, also those before an error.
    /// Returns `false` if the cursor has passed its last row.
    pub(super) fn read_cursor_batch(
        &mut self,
        name: &str,
        max_rows: u64,
        rows: &mut pg::host::RowBatch,
    ) -> SqlResult<bool> {
        self.with_portal(name, |session, portal| {
            let source = portal
                .executor_row_source()
                .ok_or_else(|| SqlError::internal("a loop over a portal without a query"))?;
            // Resuming the query for each single row is costly, so compute a batch early if the query allows it.
            if max_rows == 1 {
                source.read_ahead(session)?;
            }

            let mut buffer = RowBuffer::reusing(std::mem::take(&mut rows.values));
            let result = source.read_rows(session, &mut max_rows.cast_signed(), &mut buffer);
            rows.values = buffer.values;
            rows.count = buffer.count as u64;
            result.map(|()| source.rows.position() <= source.rows.count())
        })
    }

    /// Reads and stores the remaining rows of the cursors that ROLLBACK TO would break. Called before setting a
    /// savepoint. This affects cursors that lock rows ahead of their FETCH.
    pub(super) async fn materialize_cursors_before_savepoint(&mut self) -> SqlResult<()> {
        self.materialize_portals_if(Portal::may_lock_unfetched_rows, ExecutorRowSource::materialize).await
    }

    /// Applies `materialize` to each portal that passes `filter`, and whose query has not run to its end.
    async fn materialize_portals_if(
        &mut self,
        filter: impl Fn(&Portal) -> bool,
        materialize: fn(&mut ExecutorRowSource, &mut Session) -> SqlResult<()>,
    ) -> SqlResult<()> {
        // Search again after each cursor, because the functions in its query may have opened further cursors.
        loop {
            let Some(name) = self.state.portals.find_running(&filter) else { return Ok(()) };
            thread::enter().await?;
            self.with_portal(&name, |session, portal| {
                portal.executor_row_source().map_or(Ok(()), |source| materialize(source, session))
            })?;
        }
    }

    /// Stores the remaining rows of each WITH HOLD cursor that this transaction has declared. Returns whether that has
    /// run a query, whose functions may have written rows.
    pub(super) async fn store_holdable_cursors(&mut self) -> SqlResult<bool> {
        let is_declared_with_hold = |portal: &Portal| portal.hold == CursorHoldState::Declared;
        let runs_query = self.state.portals.find_running(is_declared_with_hold).is_some();
        if runs_query {
            Box::pin(self.materialize_portals_if(is_declared_with_hold, ExecutorRowSource::materialize_for_hold))
                .await?;
        }
        self.state.portals.mark_stored();
        Ok(runs_query)
    }

    /// Before a commit, stores the remaining rows of each WITH HOLD cursor, and closes the other portals. An error
    /// rolls the transaction back.
    pub(super) async fn persist_holdable_cursors(&mut self) -> SqlResult<()> {
        if self.state.transaction.check_not_failed().is_ok()
            && let Err(error) = self.store_holdable_cursors().await
        {
            self.state.portals.close_unheld();
            self.rollback();
            return Err(error);
        }

        self.state.portals.close_before_commit();
        Ok(())
    }
}
