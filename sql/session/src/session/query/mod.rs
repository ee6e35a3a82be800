//! One query or write in the executor, for the client or within another statement. All of this runs on the session's
//! thread.
//!
//! ```text
//!   lock_query_tables ─► start_query ─► fetch_rows, fetch_rows, … ─► finish
//! ```

pub(super) mod counted_run;
pub(super) mod create_as;
pub(super) mod execute_arguments;
pub(super) mod explain;
mod key_plans;
mod past_source;
pub(super) mod query_portal;
pub(super) mod remote_rows;
pub(super) mod run;
pub(super) mod running;
mod speculation;

use std::{borrow::Cow, cell::RefCell, sync::Arc};

use catalog::{
    Table,
    error::{SqlError, SqlResult},
};
use executor::{
    Executor,
    plan_cache::{CachedPlan, CachedQuery, PlanMaker, PlanSettings},
};
use pg::{Runtime, Value, authority::Authority};
use planner::{
    PlanRequest,
    plan::{ColumnarMode, Plan},
};
use proto::Timestamp;
use table::reader::Reader;

use super::{
    Session,
    host::{HostScope, SessionHost, nested_reads::is_read_only_query, shared_snapshot::SharedSnapshot},
    transaction::serializable::add_enums_to_read_set,
};

pub(super) use self::running::{QueryOptions, RunningQuery};

/// Makes a plan for a query when the plan cache has no suitable one.
struct SessionPlanMaker<'a> {
    session: &'a mut Session,
    query: &'a CachedQuery,
    settings: &'a PlanSettings,
    /// The query's parameter values in the current execution.
    parameters: &'a [Value],
    /// The transaction's snapshot, if taken. The planner must not use indexes built after it.
    read_ts: Option<Timestamp>,
    /// See [`PlanRequest::missing_indexes`].
    missing_indexes: &'a [(u64, u32)],
    /// Whether the snapshot may see several rows with the same unique key ([`PlanRequest::has_dead_rows`]).
    has_dead_rows: bool,
}

impl PlanMaker for SessionPlanMaker<'_> {
    fn make_plan(&mut self, parameters: Option<&[Value]>) -> SqlResult<CachedPlan> {
        let SessionPlanMaker { query, settings, read_ts, missing_indexes, has_dead_rows, .. } = *self;
        // A generic plan has no parameter values. It uses those of this execution for its estimates.
        let example_parameters = if parameters.is_none() { self.parameters } else { &[] };
        let gateway = Arc::clone(&self.session.gateway);
        let database = self.session.backend.database.id;
        let statement = query.statement();

        self.session.node.planner.count_run();
        self.session.with_runtime(
            statement.catalog(),
            HostScope { query: Some(query), ..HostScope::default() },
            |host, runtime| {
                // The planner's callback cannot fail. So it notes its error, which is raised after planning.
                let versions = RefCell::new(Vec::<(Table, u64)>::new());
                let failure = RefCell::new(Ok(()));
                let statistics = |table: &Table| {
                    let load = || host.statement_guard.block_on(gateway.statistics().of_table(database, table))?;
                    let statistics = match gateway.statistics().cached(database, table).map_or_else(load, Ok) {
                        Ok(statistics) => statistics,
                        Err(error) => {
                            *failure.borrow_mut() = Err(error);
                            return None;
                        }
                    };

                    let version = statistics.as_ref().map_or(0, |statistics| statistics.version());
                    versions.borrow_mut().push((Arc::clone(table), version));
                    statistics
                };

                let calls_before = pg::user_function_calls();
                let plan = planner::plan(PlanRequest {
                    statement,
                    catalog: query.catalog(),
                    runtime,
                    parameters,
                    example_parameters,
                    statistics: &statistics,
                    columnar: gateway
                        .config()
                        .columnar
                        .as_ref()
                        .filter(|_| settings.columnar != ColumnarMode::Off)
                        .map(|engine| (engine, settings.columnar)),
                    wanted_rows: settings.wanted_rows.map(|rows| rows as f64),
                    steering: &settings.steering,
                    read_ts,
                    missing_indexes,
                    has_dead_rows,
                })?;
                failure.into_inner()?;

                let mut plan = CachedPlan::new(plan, query);
                for table in &plan.scanned {
                    table.check_populated()?;
                }
                // Remember the versions of the statistics, so that the cache can tell when the plan is outdated.
                plan.statistics = versions.into_inner();
                // A plan for which a user's function has run may depend on this session's state.
                plan.is_private = pg::user_function_calls() != calls_before;
                plan.statistics.sort_by_key(|(table, _)| table.id);
                plan.statistics.dedup_by_key(|(table, _)| table.id);
                Ok(plan)
            },
        )
    }

    fn statistics_version(&self, table: &Table) -> u64 {
        // 0 stands for a table without statistics. `u64::MAX`, for statistics that are not cached, matches no plan.
        self.session
            .gateway
            .statistics()
            .cached(self.session.backend.database.id, table)
            .map_or(u64::MAX, |cached| cached.map_or(0, |statistics| statistics.version()))
    }
}

impl Session {
    /// Returns the plan that the query would run with these parameter values.
    pub(super) fn plan_query(&mut self, query: &CachedQuery, parameters: &[Value]) -> SqlResult<Arc<Plan>> {
        self.choose_plan(query, parameters, &QueryOptions::default()).map(|chosen| Arc::clone(&chosen.plan))
    }

    /// Returns a query's cached plan, or makes a new one. Does not lock the partitions that the plan scans.
    pub(super) fn choose_plan(
        &mut self,
        query: &CachedQuery,
        parameters: &[Value],
        options: &QueryOptions,
    ) -> SqlResult<Arc<CachedPlan>> {
        let read_ts = match &options.reader {
            Some(reader) => reader.main().read_ts_taken(),
            None => self.state.transaction.as_open_mut().and_then(|open| open.fixed_snapshot()),
        };

        let parsed_settings = self.state.settings.parsed;
        let columnar = match parsed_settings.columnar {
            ColumnarMode::Auto if options.takes_batches => ColumnarMode::AutoForBatches,
            mode => mode,
        };
        let steering = options.steering.as_ref().unwrap_or(self.state.settings.steering()).clone();
        let settings = &PlanSettings { columnar, wanted_rows: options.demand.rows(), steering };

        let mut maker = SessionPlanMaker {
            session: self,
            query,
            settings,
            parameters,
            read_ts: None,
            missing_indexes: &[],
            has_dead_rows: false,
        };
        let mode = options.plan_cache_mode.unwrap_or(parsed_settings.plan_cache_mode);
        let plan = query.plan(parameters, settings, mode, &mut maker)?;

        // The cached plan assumes a current snapshot. If it is wrong for this one, make a plan that is not cached.
        let has_newer_index =
            |table| matches!(query.catalog().readable_at(table, read_ts), Cow::Owned(older) if older != *table);
        let has_dead_rows = maker.session.state.transaction.key_lookup_may_miss_rows(&plan.scanned, query.catalog());
        let missing_indexes = match &options.reader {
            Some(reader) => maker.session.indexes_built_after_reader(reader, &plan.scanned),
            None => Vec::new(),
        };
        let is_snapshot_older = read_ts.is_some() && plan.scanned.iter().any(has_newer_index);
        if has_dead_rows || is_snapshot_older || !missing_indexes.is_empty() {
            let mut maker = SessionPlanMaker { read_ts, missing_indexes: &missing_indexes, has_dead_rows, ..maker };
            return maker.make_plan(Some(parameters)).map(Arc::new);
        }
        Ok(plan)
    }

    /// Returns the indexes that the transaction has built on the uncommitted ones of `tables` since `reader` was made,
    /// as (storage id, index id). A STABLE function has the reader of its caller, but the current catalog.
    fn indexes_built_after_reader(&mut self, reader: &Reader, tables: &[Table]) -> Vec<(u64, u32)> {
        let Some(open) = self.state.transaction.as_open_mut() else { return Vec::new() };
        let Some(pending) = &open.pending else { return Vec::new() };

        let mut indexes = Vec::new();
        for &(storage_id, index_id) in &pending.unpublished_indexes {
            let is_scanned = tables.iter().any(|table| table.storage_id == storage_id);
            if is_scanned && reader.misses_index((storage_id, index_id)) {
                indexes.push((storage_id, index_id));
            }
        }
        indexes
    }

    /// Fails with 0A000 if the transaction has rewritten or refreshed one of `tables` since `reader` was made. The
    /// reader would find the new storage empty, which is right only after CREATE TABLE and TRUNCATE.
    fn check_not_rewritten_since(&mut self, reader: &Reader, tables: &[Table]) -> SqlResult<()> {
        let Some(open) = self.state.transaction.as_open_mut() else { return Ok(()) };
        let Some(pending) = &open.pending else { return Ok(()) };

        for table in tables {
            let storage_id = table.storage_id;
            if reader.is_unpublished(storage_id) || !pending.unpublished.contains(&storage_id) {
                continue;
            }
            if table.origin() != storage_id || table.family.materialized.is_some() {
                return Err(SqlError::unsupported(format!(
                    "reading \"{}\" in a cursor or statement that began before its rewrite",
                    table.name
                )));
            }
        }
        Ok(())
    }

    /// Plans a query and locks the partitions that it scans. If one of these has changed during a wait, the query is
    /// planned again.
    pub(super) fn plan_and_lock_partitions(
        &mut self,
        query: &mut Arc<CachedQuery>,
        parameters: &[Value],
        options: &QueryOptions,
    ) -> SqlResult<Arc<CachedPlan>> {
        loop {
            let plan = self.choose_plan(query, parameters, options)?;
            if plan.locks.is_empty() || self.transaction().lock_tables_and_recheck_query(query, &plan.locks)? {
                return Ok(plan);
            }

            // The catalog has changed. The analysed statement can be kept only if the scanned tables have the same
            // columns.
            let catalog = self.snapshot();
            let is_changed =
                |table: &Table| catalog.by_id(table.id).is_none_or(|current| current.columns != table.columns);
            if plan.scanned.iter().any(is_changed) {
                return Err(SqlError::serialization("A table was changed while the statement waited for it."));
            }
            *query = CachedQuery::new(query.statement().clone(), Arc::clone(query.text()), &catalog)?;
        }
    }

    /// Plans a query whose tables are locked and takes its snapshot, but reads no row yet. Fails with 25006 for a write
    /// in a read-only transaction.
    pub(super) fn start_query(
        &mut self,
        query: &Arc<CachedQuery>,
        parameters: Vec<Value>,
        mut options: QueryOptions,
    ) -> SqlResult<RunningQuery> {
        let mut query = Arc::clone(query);
        let plan = match options.plan.take() {
            Some(plan) => plan,
            None => self.plan_and_lock_partitions(&mut query, &parameters, &options)?,
        };

        if self.is_audited() {
            self.audit_query(&query, &options.audit_as)?;
            self.audit_plan(&query, &plan)?;
        }

        self.transaction().check_query_access_mode(&query)?;
        self.statement.check_rewrite_trigger_query(&query, &plan.plan)?;
        query.check_populated()?;
        if let Some(reader) = &options.reader {
            self.check_not_rewritten_since(reader, &plan.scanned)?;
        }

        let shares_snapshot = options.is_fetched_at_once
            && options.view.is_none()
            && is_read_only_query(&query)
            && query.statement().calls_users();
        let mut shared_snapshot = None;
        let reader = self.guard().block_on(async {
            let mut reader = match options.reader.take() {
                Some(reader) => reader,
                None => {
                    let knowledge = shares_snapshot.then(|| self.knowledge());
                    let reader = self.transaction().reader_with_read_view(options.view.take()).await?;
                    shared_snapshot =
                        knowledge.map(|knowledge| Box::new(SharedSnapshot { reader: reader.clone(), knowledge }));
                    reader.as_statement()
                }
            };

            // Snapshots are normally taken at the first read. Take it now if the query calls a function that may wait,
            // so that the query does not see commits made during that wait.
            if query.may_wait && (!plan.scanned.is_empty() || query.statement().calls_users()) {
                reader.main().read_ts().await?;
            }
            if !plan.scanned_enums.is_empty() {
                Box::pin(add_enums_to_read_set(reader.main(), self.backend.database.id, &plan.scanned_enums)).await?;
            }

            // Tables that were rewritten after the snapshot must be read from their old storage.
            let mut access = self.transaction();
            access.make_readable(if query.writes { query.tables() } else { &query.locks }, &mut reader).await?;
            access.make_readable(&plan.locks, &mut reader).await.map(|()| reader)
        })??;

        let is_outdated =
            options.reads_latest && self.state.transaction.isolation(&self.state.settings)?.keeps_snapshot();
        let reader = if is_outdated { reader.at_fresh_snapshot() } else { reader };

        // A function may have changed the limit since the client's statement began.
        self.apply_temp_file_limit();
        let spill = self.state.transaction.spill.clone();
        let mut executor = Executor::new(Arc::clone(&plan.plan), parameters, reader.clone(), spill, options.demand);
        if options.instruments {
            executor.state.instrumentation.resize_with(plan.plan.node_count, Default::default);
        }

        let QueryOptions { scope, may_commit, .. } = options;
        Ok(RunningQuery {
            query,
            executor,
            reader,
            shared_snapshot,
            initial_catalog: plan.has_system_scan.then(|| self.snapshot()),
            caller_context: scope,
            allows_transaction_control: may_commit,
            granted_functions: Vec::new(),
            row_count: 0,
            is_exhausted: false,
            deferred_error: None,
            may_read_ahead: None,
        })
    }

    /// Starts a query whose tables are locked, hands its rows to `sink` while that returns `true`, and ends it.
    pub(super) fn run_query(
        &mut self,
        query: &Arc<CachedQuery>,
        parameters: Vec<Value>,
        options: QueryOptions,
        sink: impl FnMut(&Executor, &Runtime<'_>) -> SqlResult<bool>,
    ) -> SqlResult<u64> {
        let mut running = self.start_query(query, parameters, options)?;
        running.fetch_rows(self, sink)?;
        running.finish(self)
    }
}

impl RunningQuery {
    /// Takes the query's snapshot now, instead of lazily at its first read.
    pub(super) fn pin_snapshot(&self, session: &Session) -> SqlResult<()> {
        Ok(session.guard().block_on(self.reader.main().read_ts())?.map(drop)?)
    }

    /// Lets a query that is read in parts call the functions that it names and the current user may execute, whoever
    /// fetches from it.
    pub(super) fn grant_functions(&mut self, session: &Session) {
        if !self.query.statement().calls_users() {
            return;
        }

        let catalog = session.snapshot();
        let functions = self.query.statement().function_oids().iter().copied();
        self.granted_functions =
            functions.filter(|oid| pg::oids::is_user_defined(*oid) && catalog.check_execute(*oid).is_ok()).collect();
    }

    /// Runs `work` with a query's executor. The query is listed in `active_queries` meanwhile.
    pub(super) fn with_executor<T>(
        &mut self,
        session: &mut Session,
        work: impl FnOnce(&mut Executor, &SessionHost<'_>, &Runtime<'_>) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let RunningQuery {
            query,
            executor,
            reader,
            shared_snapshot,
            initial_catalog,
            caller_context,
            granted_functions,
            ..
        } = self;
        session.statement.active_queries.push(Arc::clone(query));

        let scope = HostScope {
            query: Some(query),
            reader: Some(reader),
            initial_catalog: initial_catalog.as_ref(),
            call: caller_context,
            may_commit: self.allows_transaction_control,
            granted_functions,
        };
        let result = session.with_runtime(query.statement().catalog(), scope, |host, runtime| {
            if let Some(snapshot) = shared_snapshot.take() {
                host.share_snapshot(snapshot);
            }
            work(executor, host, runtime)
        });

        session.statement.active_queries.pop();
        result
    }

    /// Hands rows to `sink` while it returns `true`. Returns whether the query has no more rows.
    pub(super) fn fetch_rows(
        &mut self,
        session: &mut Session,
        mut sink: impl FnMut(&Executor, &Runtime<'_>) -> SqlResult<bool>,
    ) -> SqlResult<bool> {
        if let Some(error) = self.deferred_error.take() {
            return Err(*error);
        }

        if self.is_exhausted {
            return Ok(true);
        }

        let mut count = 0;
        self.is_exhausted = self.with_executor(session, |executor, host, runtime| {
            while executor.next_row(host, runtime)? {
                count += 1;
                if !sink(executor, runtime)? {
                    return Ok(false);
                }
            }
            Ok(true)
        })?;
        self.row_count += count;
        Ok(self.is_exhausted)
    }

    /// Ends a query. A write first runs to completion, including its AFTER triggers. Returns the number of rows written
    /// or returned.
    pub(super) fn finish(&mut self, session: &mut Session) -> SqlResult<u64> {
        if self.query.write_kind.is_some() {
            self.fetch_rows(session, |_, _| Ok(true))?;
        }

        if self.query.writes {
            tracing::trace!(write_path = "executor");
            if self.executor.needs_finish() {
                self.with_executor(session, |executor, host, runtime| executor.finish(host, runtime))?;
            }
        }

        Ok(if self.query.write_kind.is_some() { self.executor.state.writes.row_count } else { self.row_count })
    }
}
