//! The statements of functions (PostgreSQL's SPI): queries, cursors, schema changes, subtransactions, and COMMIT in a
//! procedure.

use std::{
    cell::{Cell, OnceCell},
    sync::Arc,
};

use catalog::{
    CatalogSnapshot,
    error::{Severity, SqlError, SqlResult, SqlState, outside},
};
use executor::{
    execution::Demand,
    plan_cache::{CachedQuery, PlanCacheMode},
};
use gateway::thread;
use pg::{
    CallScope, Catalog, CursorMotion, Value,
    authority::Authority,
    host::{NestedStatement, RowBatch, RowSink, StatementHost, SuspendedQuery, ValueStore, invalid_termination},
};
use syntax::normalise;
use table::spill::{RecordCursor, RowStore};

use super::{SessionHost, nested_reads::is_read_only_query, shared_snapshot::invalidate_shared_snapshot};
use crate::{
    plan::StatementPlan,
    session::{
        Session,
        audit::AuditAs,
        query::running::{QueryOptions, RunningQuery},
        transaction::savepoint::exception_block_savepoint_name,
    },
};

/// What the session keeps for a statement of a function.
struct NestedStatementPlans {
    query: Arc<CachedQuery>,
    /// The plan of the portal that was last opened for the statement.
    portal_plan: Cell<Option<Arc<StatementPlan>>>,
    /// The statement's query id, once somebody has needed it.
    query_ids: OnceCell<normalise::QueryIds>,
}

/// The values of a set-returning function, and the position of the next one to read.
struct SpilledSetResult(RowStore, RecordCursor);

impl ValueStore for SpilledSetResult {
    fn push(&mut self, value: &Value) -> pg::Result<()> {
        self.0.push([value]).map_err(outside)
    }

    fn pop(&mut self) -> pg::Result<Option<Value>> {
        let mut row = Vec::new();
        self.0.read(&mut self.1, &mut row).map(|_| row.pop()).map_err(outside)
    }
}

fn calls_procedure(statement: &pg::Statement) -> bool {
    let mut functions = statement.function_oids().iter().filter_map(|oid| statement.catalog().function(*oid));
    functions.any(|function| function.kind == pg::catalog::FunctionKind::Procedure)
}

impl SessionHost<'_> {
    /// Returns the statement text that lock views show for this session.
    fn current_statement_text(&self) -> Arc<str> {
        self.scope
            .query
            .map_or_else(|| self.session.borrow().backend.current_query().into(), |query| Arc::clone(query.text()))
    }

    fn cached_query<'s>(&self, nested: &'s NestedStatement) -> pg::Result<&'s Arc<CachedQuery>> {
        self.get_or_create_nested_plans(nested).map(|plans| &plans.query)
    }

    /// Returns what the session keeps for a function's statement, and creates it at the first use.
    fn get_or_create_nested_plans<'s>(&self, nested: &'s NestedStatement) -> pg::Result<&'s NestedStatementPlans> {
        if nested.plans.get().is_none() {
            let query = CachedQuery::new(
                nested.statement.clone(),
                self.current_statement_text(),
                &self.catalog_seen_by_functions(),
            )
            .map_err(outside)?;
            let plans = NestedStatementPlans { query, portal_plan: Cell::default(), query_ids: OnceCell::new() };
            nested.plans.get_or_init(|| Box::new(plans));
        }

        nested
            .plans
            .get()
            .and_then(|plans| plans.downcast_ref())
            .ok_or_else(|| pg::Error::internal("a statement has foreign plans"))
    }

    /// Returns the options for a query that a function runs. `scope` determines which snapshot the query reads.
    /// Also sends the query id to a client that has asked for it.
    fn nested_query_options(
        &self,
        session: &mut Session,
        statement: &NestedStatement,
        scope: &CallScope,
    ) -> SqlResult<QueryOptions> {
        let plans = self.get_or_create_nested_plans(statement)?;
        let query_ids = || *plans.query_ids.get_or_init(|| normalise::query_ids(&statement.text));
        if session.state.settings.reports_nested_query_ids() {
            let text = normalise::with_parameters(&statement.text);
            let message = format!("query id {}: {text}", query_ids().current);
            session.backend.notice(SqlError::notice(Severity::Debug, SqlState::SUCCESS, message));
        }

        // A change of a stash invalidates the query, so its own catalog has the current advice.
        let steering = Some(session.state.settings.steering_for(plans.query.catalog().configuration(), query_ids)?);
        let reader = self.reader_for_nested_query(session, &plans.query, scope)?;
        let plan_cache_mode = statement.is_dynamic.then_some(PlanCacheMode::GenericByKeys);
        let audit_as = if session.is_audited() { AuditAs::Nested(statement.text.clone()) } else { AuditAs::Query };
        Ok(QueryOptions {
            reader,
            scope: scope.of_statement(),
            plan_cache_mode,
            steering,
            audit_as,
            ..QueryOptions::default()
        })
    }

    /// Starts a query of a function. A read that has waited for a partition's lock gets a snapshot from after the wait.
    fn start_nested_query(
        &self,
        session: &mut Session,
        query: &Arc<CachedQuery>,
        parameters: &[Value],
        scope: &CallScope,
        mut options: QueryOptions,
    ) -> SqlResult<RunningQuery> {
        let mut query = Arc::clone(query);
        let plan = session.plan_and_lock_partitions(&mut query, parameters, &options)?;
        if !plan.locks.is_empty() {
            options.reader = self.reader_for_nested_query(session, &query, scope)?;
        }
        session.start_query(&query, parameters.to_vec(), QueryOptions { plan: Some(plan), ..options })
    }

    /// Runs `work`, which locks, starts or continues `query`, on behalf of a function.
    fn with_session_for_query<T>(
        &self,
        query: &CachedQuery,
        work: impl FnOnce(&mut Session) -> SqlResult<T>,
    ) -> pg::Result<T> {
        // A speculative run cannot undo a nested statement. A write may also learn of other sessions' commits, so reads
        // before and after it must not share a snapshot.
        self.abort_if_speculative_run()?;
        let observe = || {
            if !is_read_only_query(query) {
                invalidate_shared_snapshot();
            }
        };

        observe();
        let result = self.with_session_for_read(work);
        observe();
        result
    }

    /// Takes a cursor's next row if that is stored. No query runs for it, so it changes nothing else in the session.
    fn next_stored_cursor_row(&self, name: &str, row: &mut Vec<Value>) -> pg::Result<bool> {
        self.abort_if_speculative_run()?;
        self.session.borrow_mut().note_portal_moved_or_closed(name);
        self.session.borrow_mut().state.portals.next_stored_row(name, row).map_err(outside)
    }

    /// Runs `work`, which moves the cursor `name`, on behalf of a function.
    fn with_session_for_cursor<T>(&self, name: &str, work: impl FnOnce(&mut Session) -> SqlResult<T>) -> pg::Result<T> {
        let query = self.session.borrow().state.portals.cursor_query(name).map_err(outside)?;
        self.session.borrow_mut().note_portal_moved_or_closed(name);
        self.with_session_for_query(&query, work)
    }
}

impl StatementHost for SessionHost<'_> {
    fn catalog(&self) -> pg::Result<Arc<dyn Catalog>> {
        Ok(self.catalog_seen_by_functions())
    }

    fn has_authority(&self, authority: &Arc<dyn Authority>) -> bool {
        let is_same = |catalog: &Arc<CatalogSnapshot>| std::ptr::addr_eq(Arc::as_ptr(catalog), Arc::as_ptr(authority));
        if self.is_in_rewrite_trigger() {
            return is_same(&self.introspection_catalog());
        }
        self.with_catalog_seen_by_functions(is_same)
    }

    fn described_catalog(&self) -> Option<Arc<dyn Catalog>> {
        self.is_in_rewrite_trigger().then(|| self.introspection_catalog() as Arc<dyn Catalog>)
    }

    fn is_valid(&self, statement: &NestedStatement, accepts_older: bool) -> pg::Result<bool> {
        let query = self.cached_query(statement)?;
        let catalog = self.catalog_seen_by_functions();
        Ok(Arc::ptr_eq(query.catalog(), &catalog) || (accepts_older && query.is_valid(&catalog)))
    }

    fn lock(&self, statement: &NestedStatement) -> pg::Result<bool> {
        let query = self.cached_query(statement)?;
        self.with_session_for_query(query, |session| session.transaction().lock_query_tables(query))
    }

    fn execute(
        &self,
        statement: &NestedStatement,
        parameters: &[Value],
        scope: &CallScope,
        limit: Option<u64>,
        sink: &mut RowSink<'_>,
    ) -> pg::Result<u64> {
        let query = self.cached_query(statement)?;
        let mut rows = 0;
        let demand = limit.filter(|_| !query.writes).map_or(Demand::All, Demand::AtMost);
        self.with_session_for_query(query, |session| {
            // A CALL with output arguments runs as a nested query, and may commit. So run the postponed uniqueness
            // checks of earlier INSERTs first.
            if self.scope.may_commit && calls_procedure(query.statement()) {
                self.run_postponed_unique_checks()?;
            }

            let options = QueryOptions {
                demand,
                may_commit: self.scope.may_commit,
                ..self.nested_query_options(session, statement, scope)?
            };
            let mut running = self.start_nested_query(session, query, parameters, scope, options)?;
            if query.statement().calls_users() {
                running.shared_snapshot = self.shared_snapshot();
            }
            // After many INSERTs, their uniqueness checks are collected and run as one batch.
            running.executor.state.writes.may_carry_keys = self.may_postpone_unique_checks(query);
            running.fetch_rows(session, |executor, _| {
                sink(executor.row().cloned().collect())?;
                rows += 1;
                Ok(demand.rows() != Some(rows))
            })?;

            let count = running.finish(session)?;
            self.postpone_unique_checks(&mut running.executor.state.writes).map(|()| count)
        })
    }

    fn start(
        &self,
        statement: &NestedStatement,
        parameters: &[Value],
        scope: &CallScope,
    ) -> pg::Result<SuspendedQuery> {
        let query = self.cached_query(statement)?;
        // A query that locks rows must fetch them one at a time, so that it locks none that the caller never reads.
        let demand = if query.statement().locks_rows() { Demand::About(1) } else { Demand::All };
        self.with_session_for_query(query, |session| {
            let options = QueryOptions { demand, ..self.nested_query_options(session, statement, scope)? };
            let mut running = self.start_nested_query(session, query, parameters, scope, options)?;
            running.grant_functions(session);
            // The query is resumed later, but must see the tables as they are now.
            if !query.locks.is_empty() {
                running.pin_snapshot(session)?;
            }
            Ok(SuspendedQuery(Box::new(running)))
        })
    }

    fn resume(&self, query: &mut SuspendedQuery) -> pg::Result<Option<Vec<Value>>> {
        let running: &mut RunningQuery =
            query.0.downcast_mut().ok_or_else(|| pg::Error::internal("a foreign query was resumed"))?;
        self.with_session(|session| {
            let mut row = None;
            let is_exhausted = running.fetch_rows(session, |executor, _| {
                row = Some(executor.row().cloned().collect());
                // Stop after one row.
                Ok(false)
            })?;
            if is_exhausted {
                running.finish(session)?;
            }
            Ok(row)
        })
    }

    fn explain(&self, text: &str) -> pg::Result<Vec<String>> {
        self.with_session(|_| self.run_postponed_unique_checks())?;
        self.with_session(|session| self.statement_guard.block_on(Box::pin(session.explain_in_function(text)))?)
    }

    fn utility(&self, text: &str) -> pg::Result<u64> {
        self.with_session(|_| self.run_postponed_unique_checks())?;
        self.with_session(|session| {
            self.statement_guard
                .block_on(Box::pin(session.run_nested_utility(text)))?
                .map_err(|error| error.in_query(text))
        })
    }

    fn prepared_statement(&self, name: &str) -> pg::Result<(String, Vec<u32>)> {
        let prepared = self.with_session(|session| session.preparer().lookup_and_revalidate(name))?;
        Ok((prepared.sql.clone(), prepared.plan.param_types.iter().map(|pg_type| pg_type.oid()).collect()))
    }

    fn new_store(&self) -> Box<dyn ValueStore> {
        Box::new(SpilledSetResult(
            RowStore::new(&self.session.borrow().state.transaction.spill),
            RecordCursor::default(),
        ))
    }

    fn begin_subtransaction(&self) -> pg::Result<usize> {
        // The block could catch the error of an earlier INSERT, so run the postponed checks before it begins.
        self.with_session(|_| self.run_postponed_unique_checks())?;
        self.nested_insert_tracker.subtransactions.update(|open| open + 1);
        self.with_session(|session| self.statement_guard.block_on(session.begin_subtransaction())?)
    }

    fn end_subtransaction(&self, mark: usize, keep: bool) -> pg::Result<()> {
        self.nested_insert_tracker.subtransactions.update(|open| open.saturating_sub(1));
        self.with_session(|session| {
            if !keep {
                self.statement_guard.block_on(Box::pin(session.roll_back_subtransaction(mark)))??;
            }
            session.release_savepoint(&exception_block_savepoint_name(mark))
        })
    }

    fn end_transaction(&self, commit: bool, chain: bool) -> pg::Result<()> {
        if !self.scope.may_commit {
            return Err(invalid_termination());
        }
        self.with_session(|session| {
            self.run_postponed_unique_checks()?;
            thread::block_on(Box::pin(session.end_procedure_transaction(commit, chain)))??;
            // The next transaction needs a valid lease on the catalog.
            self.statement_guard.block_on(session.catalog.held())?.map(drop)
        })
    }

    fn new_cursor_name(&self) -> String {
        self.session.borrow_mut().state.portals.new_cursor_name()
    }

    fn open_cursor(
        &self,
        name: &str,
        statement: &NestedStatement,
        parameters: &[Value],
        scope: &CallScope,
        scroll: Option<bool>,
    ) -> pg::Result<()> {
        let NestedStatementPlans { query, portal_plan, .. } = self.get_or_create_nested_plans(statement)?;
        self.with_session_for_query(query, |session| {
            // A cursor that locks rows locks only those that are fetched.
            let demand = if query.locks_rows { Demand::About(1) } else { Demand::All };
            let options = QueryOptions { demand, ..self.nested_query_options(session, statement, scope)? };
            let mut running = self.start_nested_query(session, query.for_cursor(), parameters, scope, options)?;
            running.grant_functions(session);
            session.open_cursor(name.to_owned(), running, scroll, portal_plan)
        })
    }

    fn open_loop(&self, statement: &NestedStatement, parameters: &[Value], scope: &CallScope) -> pg::Result<String> {
        let NestedStatementPlans { query, portal_plan, .. } = self.get_or_create_nested_plans(statement)?;
        self.with_session_for_query(query, |session| {
            let options = self.nested_query_options(session, statement, scope)?;
            let mut running = self.start_nested_query(session, query, parameters, scope, options)?;
            running.grant_functions(session);
            let name = session.state.portals.new_cursor_name();

            // The loop's cursor only moves forward, and its body must not close it.
            let scroll = Some(false);
            let is_pinned = true;
            session.open_cursor(name.clone(), running, scroll, portal_plan)?;
            session.state.portals.pin_cursor(&name, is_pinned);
            Ok(name)
        })
    }

    fn setting_spelling(&self, name: &str) -> String {
        self.session.borrow().state.settings.setting_display_name(name)
    }

    fn cursor_statement(&self, name: &str) -> pg::Result<Arc<dyn AsRef<pg::Statement>>> {
        Ok(self.session.borrow().state.portals.cursor_query(name).map_err(outside)?)
    }

    fn fetch_cursor(&self, name: &str, motion: CursorMotion, keep_rows: bool) -> pg::Result<RowBatch> {
        let mut values = Vec::new();
        if keep_rows && matches!(motion, CursorMotion::By(1)) && self.next_stored_cursor_row(name, &mut values)? {
            return Ok(RowBatch { values, count: 1 });
        }
        self.with_session_for_cursor(name, |session| session.run_plpgsql_fetch_or_move(name, motion, keep_rows))
    }

    fn read_cursor(&self, name: &str, max_rows: u64, rows: &mut RowBatch) -> pg::Result<bool> {
        if max_rows == 1 && self.next_stored_cursor_row(name, &mut rows.values)? {
            rows.count = 1;
            return Ok(true);
        }
        self.with_session_for_cursor(name, |session| session.read_cursor_batch(name, max_rows, rows))
    }

    fn close_cursor(&self, name: &str) -> pg::Result<()> {
        self.abort_if_speculative_run()?;
        self.session.borrow_mut().note_portal_moved_or_closed(name);
        self.session.borrow_mut().state.portals.close_cursor(name).map_err(outside)
    }

    fn pin_cursor(&self, name: &str, is_pinned: bool) {
        self.session.borrow_mut().state.portals.pin_cursor(name, is_pinned);
    }
}
