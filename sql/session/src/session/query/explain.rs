//! Runs EXPLAIN. It takes the same locks and chooses the same plan as the explained statement would. With ANALYZE the
//! statement also runs, and its result rows are discarded.

use std::{sync::Arc, time::Duration};

use analyzer::ddl::Utility;
use catalog::{
    error::{SqlError, SqlResult},
    types::{Datum, PgType, values},
};
use executor::{Executor, execution::Demand, plan_cache::CachedQuery};
use futures::future::BoxFuture;
use gateway::Gateway;
use kv::{RoundTrips, critical_path::PathMark};
use pg::Value;
use planner::{
    constraints::{PlanConstraints, generate_advice},
    explain::{self, ExplainNode, ExplainQuery, Options, PlanExplainer, Properties, Property},
    plan::{ColumnarOperator, Estimate, Instrumentation},
};
use proto::KeyRange;
use scalar::Env;
use syntax::{Command, ExplainStatement, InnerStatement, check_no_parameters, parse_one};

use super::{
    create_as::{
        build_fill_insert, grant_owner_write_privileges, is_create_as_execute, over_past, set_table_access_control,
    },
    execute_arguments::Arguments,
    query_portal::BoundPlan,
    running::QueryOptions,
};
use crate::{
    keyplan::{self, KeyPlan, explain::region_lines, run::Rows},
    plan::PlanKind,
    session::{
        Session, Step,
        audit::AuditAs,
        host::HostScope,
        protocol::step::RowShape,
        settings::definitions::{ADVICE_STASH_NAME_SETTING, ALWAYS_EXPLAIN_ADVICE_SETTING, COMPUTE_QUERY_ID_SETTING},
        state::{CommandTag, CursorOptions, Portal, PortalState, RunningStatement, completed_statement_with_rows},
    },
};

/// The plan of one query, with the time and the round trips of its run.
struct ExplainedQuery {
    plan: ExplainNode,
    execution_time: Duration,
    round_trips: RoundTrips,
    /// The feedback on the supplied advice, and the generated advice, as far as they are shown.
    advice: Properties,
}

impl Session {
    /// Runs an EXPLAIN, whose own portal is `outer`. `single` means alone in its message and outside of a transaction.
    pub(crate) fn explain_statement<'a>(
        &'a mut self,
        explain: &'a ExplainStatement,
        outer: &'a mut Portal,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(async move {
            let rows = self.explain_output_lines(explain, &outer.plan.param_types, &outer.params, single).await?;
            let column_type = explain.result_type().plain();
            let datums = rows.into_iter().map(|row| values::datum(Value::Text(row), column_type));
            let datums = datums.collect::<SqlResult<Vec<Datum>>>()?;

            let shape = Arc::new(RowShape { types: vec![column_type], settings: self.state.settings.format.clone() });
            let rows = Rows { count: datums.len(), datums };
            Ok(completed_statement_with_rows(shape, rows, CommandTag::Fixed("EXPLAIN".to_owned())))
        })
    }

    /// Runs an EXPLAIN inside a function. It shows an executor plan, because functions never use key plans.
    pub(crate) async fn explain_in_function(&mut self, text: &str) -> SqlResult<Vec<String>> {
        let Command::Explain(explain) = parse_one(text)? else { return Err(SqlError::internal("no EXPLAIN")) };
        if !explain.is_generic {
            check_no_parameters(text)?;
        }

        let mut explain = Arc::unwrap_or_clone(explain);
        explain.inner.command = force_executor_plan(&explain.inner.command);
        let commits = false;
        self.explain_output_lines(&explain, &[], &[], commits).await
    }

    /// Returns the output of an EXPLAIN. With `commits` it commits first, so that the commit's round trips count.
    async fn explain_output_lines(
        &mut self,
        explain: &ExplainStatement,
        types: &[PgType],
        params: &[Datum],
        commits: bool,
    ) -> SqlResult<Vec<String>> {
        let mark = PathMark::now();
        self.ensure_open_transaction()?;

        // The explained statement installs its own counter of round trips. Restore that of an enclosing EXPLAIN
        // afterwards.
        let outer_trips = self.statement.round_trips.clone();
        let queries = match &explain.inner.command {
            Command::Utility(parsed) => Box::pin(self.explain_create_as(parsed, explain, types, params)).await,
            // A key plan needs the values of its parameters.
            command if explain.is_generic => {
                let inner = InnerStatement { command: force_executor_plan(command), ..explain.inner.clone() };
                Box::pin(self.explain_inner_statement(&inner, types, Arguments::default(), explain.options)).await
            }
            _ => self.explain_inner_statement(&explain.inner, types, Arguments::of(params), explain.options).await,
        };
        self.statement.round_trips = outer_trips;

        // Unused sequence values are given back even if the statement has failed.
        let cleanup = self.transaction().return_unused_sequence_values();
        let mut queries = queries?;
        cleanup?;

        if commits {
            self.commit().await?;
        }

        if let Some(last) = queries.last_mut().filter(|_| explain.options.analyze && explain.options.summary)
            && let round_trips @ 1.. = mark.round_trips() as usize
        {
            last.summary.insert(0, ("Sequential Round Trips", round_trips.into()));
        }

        // IF NOT EXISTS found that the table exists.
        let is_skipped = queries.is_empty() && matches!(explain.inner.command, Command::Utility(_));
        let has_rows = !is_skipped || !matches!(explain.options.format, explain::Format::Text);
        Ok(if has_rows { explain::render(&queries, explain.options) } else { Vec::new() })
    }

    /// Produces the EXPLAIN output for an inner statement that is a query, DML, EXECUTE or DECLARE.
    async fn explain_inner_statement(
        &mut self,
        inner: &InnerStatement,
        types: &[PgType],
        arguments: Arguments,
        options: Options,
    ) -> SqlResult<Vec<ExplainQuery>> {
        let start_time = self.gateway.config().clock.now();
        let prepared =
            self.preparer().analyze_and_plan_command(inner.sql.clone(), inner.command.clone(), types.to_vec());
        let prepared = prepared.map_err(|error| error.shifted(inner.at))?;
        self.preparer().queue_analysis_notices(&prepared, inner.at);

        let Arguments { values: params, mut view, .. } = arguments;
        let portal = match &inner.command {
            Command::Execute(execute) => {
                let bound = self.bind_execute_arguments(execute).await.map_err(|error| error.shifted(inner.at));
                let (prepared, arguments) = bound?;
                view = arguments.view;
                Portal::new(prepared, arguments.values)
            }
            Command::Declare(declare) => {
                let sql = declare.cursor.query.clone();
                let command = force_executor_plan(&declare.query);
                let query = self.preparer().analyze_and_plan_command(sql, command, types.to_vec())?;
                let cursor = CursorOptions { scroll: declare.cursor.scroll, is_binary: false, is_pinned: false };
                Portal { cursor: Some(cursor), ..Portal::new(Arc::new(query), params) }
            }
            _ => Portal::new(Arc::new(prepared), params),
        };
        Box::pin(self.plan_and_explain_portal(portal, view, options, start_time)).await
    }

    /// Explains the query of a new table or materialized view. With ANALYZE, creates the relation and explains the
    /// INSERT that fills it.
    async fn explain_create_as(
        &mut self,
        parsed: &pg::ParsedStatement,
        explain: &ExplainStatement,
        types: &[PgType],
        params: &[Datum],
    ) -> SqlResult<Vec<ExplainQuery>> {
        let (create, is_view) = match Utility::of(parsed, &self.backend.database.name)? {
            Some(Utility::CreateTableAs(create)) => (create, false),
            Some(Utility::CreateMaterializedView(create)) => (create, true),
            _ => return Err(SqlError::unsupported("EXPLAIN of REFRESH MATERIALIZED VIEW")),
        };

        if is_create_as_execute(&create)? && self.should_skip_existing_table(&create.table)? {
            return Ok(Vec::new());
        }

        let (create, types, arguments) = self.inline_prepared_query(&create, types, params).await?;
        let at = explain.inner.at + create.query_at as u32;
        let mut inner = InnerStatement { sql: create.query.clone(), at, command: Command::Rows(None) };
        let past = self.open_past_for_table(&create, None, &types, params).await?;
        if past.is_some() {
            inner.command = over_past(parse_one(&create.query)?, past.as_ref());
        }

        let (_, exists) = self.view().resolve_new_relation_name(&create.table)?;
        if !explain.options.analyze && !exists {
            return self.explain_inner_statement(&inner, &types, arguments, explain.options).await;
        }

        let name = self.create_result_table(&create, &types, past.as_ref(), is_view).await;
        let Some(name) = name.map_err(|error| error.shifted(explain.inner.at))? else { return Ok(Vec::new()) };
        if create.with_data {
            self.audit_fill(&name);
            let (sql, command) = build_fill_insert(&create, &name)?;
            inner.sql = sql;
            inner.command = over_past(command, past.as_ref());
        }
        let options = Options { analyze: create.with_data, ..explain.options };

        // The owner's privileges may have been revoked by default privileges, so grant them for the INSERT only.
        let saved_protection = grant_owner_write_privileges(&mut self.transaction(), &name)?;
        let queries = self.explain_inner_statement(&inner, &types, arguments, options).await?;
        set_table_access_control(&mut self.transaction(), saved_protection)?;
        self.rename_filled_table(&create, name, is_view).await.map(|()| queries)
    }

    /// Locks and plans a portal's statement, and explains each of its queries. Planning has begun at `start_time`.
    async fn plan_and_explain_portal(
        &mut self,
        mut portal: Portal,
        view: Option<kv::Txn>,
        options: Options,
        start_time: kv::Instant,
    ) -> SqlResult<Vec<ExplainQuery>> {
        let is_autocommit = false;
        let mut bound = self.lock_tables_and_plan(&mut portal, is_autocommit).await?;
        if let Some(view) = view {
            bound = self.apply_read_view(&mut portal, bound, view)?;
        }
        let plan = Arc::clone(&portal.plan);
        let planning_time = time_since(&self.gateway, start_time);
        plan.check_privileges()?;
        let query_id = (options.verbose && self.shows_query_id()).then(|| portal.prepared.query_ids().current);

        let reports = match &plan.kind {
            PlanKind::Key(key_plan) => vec![self.explain_key_plan(key_plan, portal, options).await?],
            PlanKind::Query(statement) => {
                let parameters = statement.parameters(&portal.params)?;
                // Rules can make several queries of one statement. Only the first has been planned yet.
                let reports = statement
                    .queries
                    .iter()
                    .map(|query| self.explain_query(query, std::mem::take(&mut bound), &parameters, options));
                reports.collect::<SqlResult<_>>()?
            }
            _ => return Err(SqlError::unsupported("EXPLAIN of a statement other than a query or a write")),
        };

        let with_summary = |ExplainedQuery { plan, execution_time: time, round_trips: trips, advice }| {
            let summary = [
                options.analyze.then(|| ("Total Round Trips", Property::from(trips.requests()))),
                Some(("Planning Time", Property::Time(planning_time))),
                options.analyze.then_some(("Execution Time", Property::Time(time))),
            ];
            let settings = options
                .settings
                .then(|| ("Settings", Property::Pairs(self.state.settings.non_default_planner_settings())));
            let summary = summary.into_iter().flatten().filter(|_| options.summary);
            let query_id = query_id.map(|id| ("Query Identifier", Property::Integer(id)));
            ExplainQuery { plan, summary: settings.into_iter().chain(query_id).chain(advice).chain(summary).collect() }
        };
        Ok(reports.into_iter().map(with_summary).collect())
    }

    /// Returns whether EXPLAIN VERBOSE shows the query id. By default it does if something makes use of query ids.
    fn shows_query_id(&self) -> bool {
        match self.state.settings.show(COMPUTE_QUERY_ID_SETTING) {
            Ok("auto") => {
                self.catalog.current().counts_statements()
                    || self.state.settings.show(ADVICE_STASH_NAME_SETTING).is_ok_and(|name| !name.is_empty())
            }
            value => matches!(value, Ok("on")),
        }
    }

    /// Explains one query of the executor, by its bound plan if any. With ANALYZE, first runs it and discards its rows.
    fn explain_query(
        &mut self,
        query: &Arc<CachedQuery>,
        BoundPlan { plan, view, .. }: BoundPlan,
        parameters: &[Value],
        options: Options,
    ) -> SqlResult<ExplainedQuery> {
        let start_time = self.gateway.config().clock.now();
        let trips = RoundTrips::default();
        let mut executor = if options.analyze {
            self.statement.round_trips = Some(trips.clone());
            let query_options =
                QueryOptions { plan, view, instruments: true, audit_as: AuditAs::Explained, ..QueryOptions::default() };
            let mut running = self.start_query(query, parameters.to_vec(), query_options)?;
            running.fetch_rows(self, |_, _| Ok(true))?;
            running.finish(self)?;
            running.executor
        } else {
            let plan = match plan {
                Some(cached) => Arc::clone(&cached.plan),
                None => self.plan_query(query, parameters)?,
            };
            if self.is_audited() {
                self.audit_query(query, &AuditAs::Explained)?;
            }
            executor::check_replica_identities(&plan, &self.snapshot())?;
            let reader = self.guard().block_on(self.transaction().reader())??;
            let spill = self.state.transaction.spill.clone();
            Executor::start(plan, parameters.to_vec(), Some(reader), spill, Demand::All)
        };
        let time = time_since(&self.gateway, start_time);

        let gateway = Arc::clone(&self.gateway);
        let plan = Arc::clone(executor.plan());
        // Add up the round trips of all plan nodes, including the operators of the columnar engine.
        executor.state.instrumentation.resize_with(plan.node_count, Default::default);
        for node in &executor.state.instrumentation {
            trips.include(&node.round_trips);
            if let Some(top) = &node.columnar {
                add_columnar_round_trips(&trips, top);
            }
        }

        let constraints = PlanConstraints { steering: &plan.steering, catalog: query.catalog() };
        let mut advice = Properties::new();
        if plan.steering.has_advice()
            && (options.plan_advice || self.state.settings.is_on(ALWAYS_EXPLAIN_ADVICE_SETTING))
        {
            advice.push(("Supplied Plan Advice", Property::Paragraph(constraints.feedback(&plan))));
        }
        if options.plan_advice
            && let lines = generate_advice(&plan)
            && !lines.is_empty()
        {
            advice.push(("Generated Plan Advice", Property::Paragraph(lines)));
        }

        let scope = HostScope { query: Some(query), ..HostScope::default() };
        let catalog = self.snapshot();
        let plan = self.with_runtime(query.statement().catalog(), scope, |host, runtime| {
            executor.describe_columnar_leaves(host, runtime)?;
            let regions = |ranges: &[KeyRange]| {
                let lines =
                    host.statement_guard.block_on(region_lines(gateway.client(), &catalog, ranges, "range")).flatten();
                lines.unwrap_or_else(|error| vec![format!("Regions unknown: {}", error.message)])
            };
            let instrumentation = &executor.state.instrumentation;
            let explainer = PlanExplainer {
                plan: &plan,
                constraints,
                options,
                runtime,
                parameters,
                instrumentation,
                regions: &regions,
            };
            pg::interrupt::abortable(|| Ok(explainer.explain()))
        })?;
        Ok(ExplainedQuery { plan, execution_time: time, round_trips: trips, advice })
    }

    /// Returns the planner's estimate for the statement of a portal that has a key plan. Clients such as `postgres_fdw`
    /// parse the estimate of a plan's top node.
    fn estimate_key_plan(&mut self, key_plan_portal: &Portal) -> SqlResult<Option<Estimate>> {
        let mut portal = Portal::new(Arc::clone(&key_plan_portal.prepared), key_plan_portal.params.clone());
        let catalog = self.snapshot();
        self.preparer().replan_for_executor(&mut portal, &catalog)?;

        let PlanKind::Query(statement) = &portal.plan.kind else {
            return Err(SqlError::internal("a key plan was kept"));
        };
        let bound_plan = self.plan_for_parameters(statement, &portal)?;
        Ok(bound_plan.plan.map(|cached_plan| cached_plan.plan.root.estimate))
    }

    /// Explains a key plan (direct key accesses). With ANALYZE, also runs it and discards its rows.
    async fn explain_key_plan(
        &mut self,
        key_plan: &KeyPlan,
        mut portal: Portal,
        options: Options,
    ) -> SqlResult<ExplainedQuery> {
        let now_us = self.view().transaction_start_us();
        let settings = self.state.settings.format.clone();
        let env = Env { row: &[], params: &portal.params, now_us, settings: &settings };
        let mut plan = keyplan::explain::node(key_plan, self.gateway.client(), &self.snapshot(), &env).await?;
        if options.costs {
            plan.estimate = self.estimate_key_plan(&portal)?;
        }

        let start_time = self.gateway.config().clock.now();
        let trips = RoundTrips::default();
        if !options.analyze {
            if self.is_audited() {
                self.audit_portal(&portal)?;
            }
            return Ok(ExplainedQuery { plan, execution_time: Duration::ZERO, round_trips: trips, advice: Vec::new() });
        }

        self.statement.round_trips = Some(trips.clone());
        portal.progress = PortalState::Running(Box::new(self.start_portal(&mut portal, false).await?));
        let tag = loop {
            match self.advance_portal(&mut portal, &mut None).await? {
                Some(Step::Rows(_)) => {}
                Some(Step::Done(tag)) => break tag,
                _ => return Err(SqlError::internal("an explained statement has ended without a tag")),
            }
        };

        // The row count is the last word of the command tag.
        let rows = tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
        let time = time_since(&self.gateway, start_time);
        plan.actual = Some(Instrumentation { loops: 1, rows, startup: time, total: time, ..Default::default() });
        plan.add_round_trips(&trips);
        Ok(ExplainedQuery { plan, execution_time: time, round_trips: trips, advice: Vec::new() })
    }
}

/// Returns the command in a form that is always planned for the executor, never as a key plan (direct key accesses).
pub(crate) fn force_executor_plan(command: &Command) -> Command {
    match command {
        Command::Sql(_, parsed) => Command::Rows(Some(Arc::clone(parsed))),
        other => other.clone(),
    }
}

fn add_columnar_round_trips(total: &RoundTrips, operator: &ColumnarOperator) {
    if let Some(trips) = &operator.trips {
        total.include(trips);
    }
    for input in operator.inputs.iter().chain(&operator.init_plans) {
        add_columnar_round_trips(total, input);
    }
}

fn time_since(gateway: &Gateway, start_time: kv::Instant) -> Duration {
    gateway.config().clock.now().since(start_time)
}
