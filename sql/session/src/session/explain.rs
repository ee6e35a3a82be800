//! EXPLAIN. It takes the locks and the plan that the statement itself would. With ANALYZE the statement runs, and its rows are dropped.

use std::{sync::Arc, time::Duration};

use catalog::{
    error::{SqlError, SqlResult},
    types::{Datum, values},
};
use executor::{
    Executor,
    execution::Demand,
    plan_cache::{CachedPlan, CachedQuery},
};
use futures::future::BoxFuture;
use kv::RoundTrips;
use pg::Value;
use planner::{
    explain::{self, ExplainNode, ExplainQuery, Options, PlanExplainer, Property},
    plan::{ColumnarOperator, Instrumentation},
};
use proto::KeyRange;
use sqlparser::ast::Statement;

use super::{
    Session, Step,
    host::HostScope,
    portal::{Portal, Progress, Running, Tag},
    query::QueryOptions,
    step::RowShape,
};
use crate::{
    keyplan::{self, KeyPlan, explain::region_lines, run::Rows},
    plan::PlanKind,
    scalar::Env,
    statement::{Command, ExplainStatement, InnerStatement},
};

/// The plan of one query, and what its run has taken.
struct QueryReport {
    plan: ExplainNode,
    time: Duration,
    trips: RoundTrips,
}

impl Session {
    /// Runs an EXPLAIN, whose own portal is `outer`. `single`: outside of a transaction and alone in its message.
    pub(super) fn explain_statement<'a>(
        &'a mut self,
        explain: &'a ExplainStatement,
        outer: &'a mut Portal,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<Running>> {
        Box::pin(async move {
            self.open(false)?;
            let (began, InnerStatement { sql, at, command }) = (self.gateway.config().clock.now(), &explain.inner);
            let prepared = self.prepare_command(sql.clone(), command.clone(), outer.plan.param_types.clone());
            let prepared = prepared.map_err(|error| error.shifted(*at))?;
            let (prepared, params) = match &prepared.command {
                Command::Sql(statement) if matches!(**statement, Statement::Execute { .. }) => {
                    self.executed(statement)?
                }
                _ => (Arc::new(prepared), outer.params.clone()),
            };
            let queries = self.explain_portal(Portal::new(prepared, params), explain.options, began).await;
            self.transaction.round_trips = None;
            let returned = self.return_sequence_values();
            let rows = explain::render(&queries?, explain.options);
            returned?;
            if single {
                self.commit().await?;
            }
            let column_type = explain.result_type().plain();
            let datums = rows.into_iter().map(|row| values::datum(Value::Text(row), column_type));
            let datums = datums.collect::<SqlResult<Vec<Datum>>>()?;
            let shape = Arc::new(RowShape { types: vec![column_type], settings: self.settings.format.clone() });
            Ok(super::run::few(shape, Rows { count: datums.len(), datums }, Tag::Fixed("EXPLAIN".to_owned())))
        })
    }

    async fn explain_portal(
        &mut self,
        mut portal: Portal,
        options: Options,
        began: kv::Instant,
    ) -> SqlResult<Vec<ExplainQuery>> {
        let mut first_plan = self.come_in(&mut portal, false).await?.plan;
        let (plan, planning) = (Arc::clone(&portal.plan), self.time_since(began));
        plan.check_privileges()?;
        let reports = match &plan.kind {
            PlanKind::Key(key_plan) => vec![self.explain_key_plan(key_plan, portal, options).await?],
            PlanKind::Query(statement) => {
                if let Some(moment) = plan.as_of.as_ref().filter(|_| options.analyze) {
                    Box::pin(self.look_back(moment, &plan)).await?;
                }
                let parameters = statement.parameters(&portal.params)?;
                let each = statement
                    .queries
                    .iter()
                    .map(|query| self.explain_query(query, first_plan.take(), &parameters, options));
                each.collect::<SqlResult<_>>()?
            }
            _ => return Err(SqlError::unsupported("EXPLAIN of such a statement")),
        };
        let with_summary = |QueryReport { plan, time, trips }| {
            let summary = [
                options.analyze.then(|| ("Total Round Trips", Property::from(trips.requests()))),
                Some(("Planning Time", Property::Time(planning))),
                options.analyze.then_some(("Execution Time", Property::Time(time))),
            ];
            ExplainQuery { plan, summary: summary.into_iter().flatten().filter(|_| options.summary).collect() }
        };
        Ok(reports.into_iter().map(with_summary).collect())
    }

    fn time_since(&self, began: kv::Instant) -> Duration {
        self.gateway.config().clock.now().since(began)
    }

    fn explain_query(
        &mut self,
        query: &Arc<CachedQuery>,
        plan: Option<Arc<CachedPlan>>,
        parameters: &[Value],
        options: Options,
    ) -> SqlResult<QueryReport> {
        let (began, trips) = (self.gateway.config().clock.now(), RoundTrips::default());
        let mut executor = if options.analyze {
            self.transaction.round_trips = Some(trips.clone());
            let measured = QueryOptions { plan, instruments: true, ..QueryOptions::default() };
            let mut running = self.start_query(query, parameters.to_vec(), measured)?;
            self.fetch_rows(&mut running, |_, _| Ok(true))?;
            self.finish_query(&mut running)?;
            running.executor
        } else {
            let plan = plan.map_or_else(|| self.plan_query(query, parameters), |known| Ok(Arc::clone(&known.plan)))?;
            let (reader, _) = self.guard().block_on(self.reader())??;
            Executor::new(plan, parameters.to_vec(), reader, self.gateway.config().spill.clone(), Demand::All)
        };
        let (time, gateway, plan) = (self.time_since(began), Arc::clone(&self.gateway), Arc::clone(executor.plan()));
        executor.state.instrumentation.resize_with(plan.node_count, Default::default);
        for measured in &executor.state.instrumentation {
            trips.include(&measured.round_trips);
            measured.columnar.iter().for_each(|top| include_columnar(&trips, top));
        }
        let scope = HostScope { query: Some(query), ..HostScope::default() };
        let plan = self.with_runtime(query.statement().names(), scope, |host, runtime| {
            executor.describe_columnar_leaves(host, runtime)?;
            let regions = |ranges: &[KeyRange]| {
                let lines = host.guard.block_on(region_lines(gateway.client(), ranges, "range")).flatten();
                lines.unwrap_or_else(|error| vec![format!("Regions unknown: {}", error.message)])
            };
            let instrumentation = &executor.state.instrumentation;
            Ok(PlanExplainer { plan: &plan, options, runtime, parameters, instrumentation, regions: &regions }
                .explain())
        })?;
        Ok(QueryReport { plan, time, trips })
    }

    async fn explain_key_plan(
        &mut self,
        key_plan: &KeyPlan,
        mut portal: Portal,
        options: Options,
    ) -> SqlResult<QueryReport> {
        let (now_us, settings) = (self.now_us(), self.settings.format.clone());
        let env = Env { row: &[], params: &portal.params, now_us, settings: &settings };
        let mut plan = keyplan::explain::node(key_plan, self.gateway.client(), &env).await?;
        let (began, trips) = (self.gateway.config().clock.now(), RoundTrips::default());
        if !options.analyze {
            return Ok(QueryReport { plan, time: Duration::ZERO, trips });
        }
        self.transaction.round_trips = Some(trips.clone());
        portal.progress = Progress::Running(Box::new(self.start(&mut portal, false).await?));
        let tag = loop {
            match self.advance(&mut portal, &mut None).await? {
                Some(Step::Rows(_)) => {}
                Some(Step::Done(tag)) => break tag,
                _ => return Err(SqlError::internal("an explained statement has ended without a tag")),
            }
        };
        let (rows, time) =
            (tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0), self.time_since(began));
        plan.actual = Some(Instrumentation { loops: 1, rows, startup: time, total: time, ..Default::default() });
        plan.add_round_trips(&trips);
        Ok(QueryReport { plan, time, trips })
    }
}

fn include_columnar(total: &RoundTrips, operator: &ColumnarOperator) {
    operator.trips.iter().for_each(|trips| total.include(trips));
    operator.inputs.iter().for_each(|input| include_columnar(total, input));
}
