//! EXPLAIN. With ANALYZE the statement runs as it always does, and a [`Profile`] records the way that it took.

use std::sync::Arc;

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, values},
};
use futures::future::BoxFuture;
use sqlparser::ast::Statement;

use super::{
    Session, Step,
    plan::{PlanKind, StatementPlan},
    portal::{Portal, Prepared, Progress, Running, Tag},
    step::RowShape,
};
use crate::{
    keyplan::run::Rows,
    query::{
        explain,
        profile::{self, Line, Profile},
    },
    row_engine,
    scalar::Env,
    statement::{Command, ExplainStatement, InnerStatement, check_no_parameters},
};

impl Session {
    /// Runs an EXPLAIN. `single`: outside of a transaction and alone in its message.
    pub(super) fn explain_statement<'a>(
        &'a mut self,
        explain: &'a ExplainStatement,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<Running>> {
        Box::pin(async move {
            self.open(false)?;
            let (InnerStatement { sql, at, command }, clock) =
                (&explain.inner, Arc::clone(&self.gateway.config().clock));
            let began = clock.now();
            let prepared =
                self.prepare_command(sql.clone(), command.clone(), Vec::new()).map_err(|error| error.shifted(*at))?;
            let (prepared, params) = match &prepared.command {
                Command::Sql(statement) if matches!(**statement, Statement::Execute { .. }) => {
                    self.executed(statement)?
                }
                _ if explain.analyze => check_no_parameters(sql).map(|()| (Arc::new(prepared), Vec::new()))?,
                _ => (Arc::new(prepared), Vec::new()),
            };
            prepared.plan.check_privileges()?;
            let (planned, mut times) = (clock.now(), Vec::new());
            let mut lines = match explain.analyze {
                true => self.analyzed(prepared, params).await?,
                false => self.planned(&prepared.plan, &params).await?,
            };
            if explain.summary {
                // A statement that runs makes its plan over columns then, and that counts as execution.
                times.push(("Planning Time", if explain.analyze { planned } else { clock.now() }.since(began)));
                times.extend(explain.analyze.then(|| ("Execution Time", clock.now().since(planned))));
            }
            lines.iter_mut().filter(|_| !explain.timing).for_each(|line| line.time = None);
            lines.iter_mut().filter(|_| !explain.costs).for_each(|line| line.estimate = None);
            if single {
                self.commit().await?;
            }
            let column_type = explain.result_type().plain();
            let datums = match explain.json {
                true => vec![values::datum(pg::Value::Text(profile::json(&lines, &times)), column_type)?],
                false => profile::text(&lines, &times).into_iter().map(Datum::text).collect(),
            };
            let shape = Arc::new(RowShape { types: vec![column_type], settings: self.settings.format.clone() });
            Ok(super::run::few(shape, Rows { count: datums.len(), datums }, Tag::Fixed("EXPLAIN".to_owned())))
        })
    }

    async fn planned(&mut self, plan: &StatementPlan, params: &[Datum]) -> SqlResult<Vec<Line>> {
        let (now_us, settings) = (self.now_us(), self.settings.format.clone());
        let lines = match &plan.kind {
            PlanKind::Key(plan) => {
                explain::explain_key(
                    plan,
                    self.gateway.client(),
                    &Env { row: &[], params, now_us, settings: &settings },
                )
                .await?
            }
            PlanKind::Rows(plan) => {
                let parameters = row_engine::parameters(plan, params)?;
                match row_engine::explained_rows(plan, parameters.clone(), self.facts()) {
                    (lines, true) => lines,
                    (lines, false) => {
                        let around = (&self.backend, &self.gateway.config().clock, self.gateway.client());
                        let run = (&parameters[..], &settings, now_us);
                        let over_columns = row_engine::explained(plan, run, around, self.gateway.statistics()).await;
                        match over_columns {
                            Err(error) if error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED => lines,
                            other => return other,
                        }
                    }
                }
            }
            _ => return Err(SqlError::unsupported("EXPLAIN of such a statement")),
        };
        Ok(lines.into_iter().map(Line::new).collect())
    }

    /// Runs the statement and drops its rows.
    async fn analyzed(&mut self, prepared: Arc<Prepared>, params: Vec<Datum>) -> SqlResult<Vec<Line>> {
        let mut lines = if matches!(prepared.plan.kind, PlanKind::Rows(_)) {
            Vec::new()
        } else {
            self.planned(&prepared.plan, &params).await?
        };
        let profile = Arc::new(Profile::new(Arc::clone(&self.gateway.config().clock)));
        let (mut portal, began) = (Portal::new(prepared, params), profile.now());
        self.transaction.profile = Some(Arc::clone(&profile));
        let started = self.start(&mut portal, false).await;
        self.transaction.profile = None;
        portal.progress = Progress::Running(Box::new(started?));
        let tag = loop {
            match self.advance(&mut portal, &mut None).await? {
                Some(Step::Rows(_)) => {}
                Some(Step::Done(tag)) => break tag,
                _ => return Err(SqlError::internal("an explained statement has ended without a tag")),
            }
        };
        let time = profile.now().since(began);
        if lines.is_empty() {
            lines = profile.lines(self.gateway.client()).await?;
        }
        if let Some(top) = lines.first_mut() {
            (top.rows, top.time) = (tag.rsplit(' ').next().and_then(|count| count.parse().ok()), Some(time));
            top.trips = Some(profile.trips().clone());
        }
        Ok(lines)
    }
}
