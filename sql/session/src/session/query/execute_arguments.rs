//! Runs EXECUTE, and computes its arguments. Constants and other simple expressions need no plan.

use std::sync::Arc;

use analyzer::{Analyzer, Coercion, ExpressionScope, Place};
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, PgType, values},
};
use executor::plan_cache::CachedQuery;
use futures::FutureExt;
use gateway::thread;
use pg::{
    ast::Node,
    tree::{self, Query},
};
use syntax::{
    ExecuteStatement,
    scalar::{CompileError, Compiler, Env, StatementInputs},
};

use super::QueryOptions;
use crate::{
    plan::PlanKind,
    session::{
        Session, SessionView,
        protocol::portal::{Portal, PreparedStatement, RunningStatement},
    },
};

/// Analyses the argument for the parameter `number`, from 1, of the EXECUTE in `text`, as a query
/// that returns a value of the type `to`.
fn argument_query(
    view: &SessionView<'_>,
    text: &str,
    (number, to): (usize, u32),
    catalog: &Arc<CatalogSnapshot>,
) -> SqlResult<Arc<CachedQuery>> {
    let located = |error| SqlError::located(error, text);
    let parsed = pg::parse(text).map_err(located)?.pop();
    let Some(Node::ExecuteStmt(execute)) = parsed.as_ref().map(pg::ParsedStatement::node) else {
        return Err(SqlError::internal("a statement is no EXECUTE"));
    };
    let node =
        execute.params.iter().flatten().nth(number - 1).ok_or_else(|| SqlError::internal("an empty argument"))?;
    let shared = catalog.shared();
    let session_snapshot = view.session_snapshot();
    let mut analyzer = Analyzer::new(&shared, &session_snapshot);
    let value = analyzer.standalone(node, Place::ExecuteParameter, ExpressionScope::Empty, None).map_err(located)?;
    let from = value.ty;
    let at = value.place();
    let Some(value) = analyzer.coerce(value, to, -1, Coercion::Assignment, None).map_err(located)? else {
        let [from, to] = [from, to].map(|type_oid| analyzer.type_text(type_oid));
        let message = format!("parameter ${number} of type {from} cannot be coerced to the expected type {to}");
        let error = pg::Error::new(pg::SqlState::DATATYPE_MISMATCH, message).with_position(at);
        return Err(located(error.with_hint("You will need to rewrite or cast the expression.")));
    };
    let analysis = analyzer.compile(Query { targets: vec![tree::target(value)], ..Query::default() })?;
    CachedQuery::new(analysis.into_single()?, text.into(), catalog)
}

impl Session {
    /// Computes the argument of the EXECUTE in `text` for the parameter `number`, from 1, as a value of type `to`. Fails with 42804
    /// if no assignment cast gives that type, and with 0A000 for a subquery.
    pub(crate) async fn eval_argument(&mut self, text: &str, number: usize, to: PgType) -> SqlResult<Datum> {
        thread::enter().await?;
        let query = loop {
            let query = argument_query(&self.view(), text, (number, to.oid()), &self.snapshot())?;
            if self.transaction().lock_query(&query)? {
                break query;
            }
        };
        let mut value = pg::Value::Null;
        self.run_query(&query, Vec::new(), QueryOptions::default(), |executor, _| {
            value = executor.row().next().cloned().unwrap_or(pg::Value::Null);
            Ok(false)
        })?;
        values::datum(value, to.plain())
    }

    /// Resolves an EXECUTE to its prepared statement and parameter values.
    pub(crate) async fn bind_execute_arguments(
        &mut self,
        execute: &ExecuteStatement,
    ) -> SqlResult<(Arc<PreparedStatement>, Vec<Datum>)> {
        let ExecuteStatement { name, text, arguments } = execute;
        let prepared = self.preparer().prepared_statement(name)?;
        let types = &prepared.plan.param_types;
        if arguments.len() != types.len() {
            return Err(SqlError::syntax(format!("wrong number of parameters for prepared statement \"{name}\""))
                .with_detail(format!("Expected {} parameters but got {}.", types.len(), arguments.len())));
        }
        let mut params = Vec::with_capacity(arguments.len());
        let now_us = self.gateway.config().clock.wall_us() as i64;
        for (argument, pg_type) in arguments.iter().zip(types) {
            let scalar = match argument {
                Some(expr) => Compiler::new(StatementInputs::default()).assigned(expr, pg_type.plain(), "parameter"),
                None => Err(CompileError::Unknown),
            };
            params.push(match scalar.map_err(|refusal| refusal.into_error("this argument of EXECUTE")) {
                Ok(scalar) => scalar.eval(&Env { row: &[], params: &[], now_us, settings: &self.settings.format })?,
                Err(error)
                    if ![SqlState::FEATURE_NOT_SUPPORTED, SqlState::DATATYPE_MISMATCH].contains(&error.sqlstate) =>
                {
                    return Err(error);
                }
                Err(_) => self.eval_argument(text, params.len() + 1, *pg_type).boxed().await?,
            });
        }
        Ok((prepared, params))
    }

    /// Runs an SQL EXECUTE, which is the statement of the portal `outer`.
    pub(crate) async fn execute_prepared(
        &mut self,
        execute: &ExecuteStatement,
        outer: &mut Portal,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        let (prepared, params) = self.bind_execute_arguments(execute).await?;
        let runs = matches!(prepared.plan.kind, PlanKind::Key(_) | PlanKind::Query(_) | PlanKind::Empty);
        if !runs {
            return Err(SqlError::unsupported("EXECUTE of a statement that is no query or change"));
        }
        let formats = outer.formats.clone();
        let is_paged = outer.is_paged;
        let rule_rows = outer.rule_rows.clone();
        let mut portal = Portal { formats, is_paged, rule_rows, ..Portal::new(prepared, params) };
        let started = self.start_portal(&mut portal, single).await;
        outer.rule_rows = portal.rule_rows;
        started
    }
}
