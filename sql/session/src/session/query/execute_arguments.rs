//! Runs EXECUTE, and computes its arguments. Constants and other simple expressions need no plan.

use std::{ops::ControlFlow, sync::Arc};

use catalog::{
    CatalogSnapshot, analyzer_catalog,
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, PgType, values},
};
use executor::plan_cache::CachedQuery;
use futures::FutureExt;
use gateway::thread;
use sqlparser::ast::{Expr, Value, visit_expressions_mut};
use syntax::{
    ExecuteArgument, ExecuteStatement,
    scalar::{CompileError, Compiler, Env, StatementInputs},
};
use system::functions;

use super::QueryOptions;
use crate::{
    plan::PlanKind,
    session::{
        Session, SessionView,
        protocol::portal::{Portal, PreparedStatement, RunningStatement},
    },
};

/// Returns the SQL text of an argument. Strings are printed as `E'…'`, because sqlparser does not escape every quote
/// in a plain string.
fn argument_sql(argument: &ExecuteArgument) -> String {
    let mut argument = match argument {
        ExecuteArgument::Tree(expr) => expr.clone(),
        ExecuteArgument::Text(text) => return text.clone(),
    };
    let _ = visit_expressions_mut(&mut argument, |part| {
        if let Expr::Value(literal) = part
            && let Value::SingleQuotedString(text) = &literal.value
        {
            literal.value = Value::EscapedStringLiteral(text.clone());
        }
        ControlFlow::<()>::Continue(())
    });
    argument.to_string()
}

fn type_name(oid: u32, catalog: &Arc<CatalogSnapshot>) -> SqlResult<String> {
    match functions::call("format_type", catalog, &[Datum::Oid(oid), Datum::Int4(-1)]).transpose()? {
        Some(Datum::Text(name)) => Ok(name.as_str().to_owned()),
        _ => Err(SqlError::internal("a parameter's type has no name")),
    }
}

impl Session {
    /// Computes the argument of EXECUTE for the parameter `number`, from 1, as a value of type `to`. Fails with 42804
    /// if no assignment cast gives that type, and with 0A000 for a subquery.
    pub(crate) async fn eval_argument(
        &mut self,
        argument: &ExecuteArgument,
        number: usize,
        to: PgType,
    ) -> SqlResult<Datum> {
        thread::enter().await?;
        let query = loop {
            let (catalog, argument) = (self.snapshot(), argument_sql(argument));
            let parameter_type = type_name(to.oid(), &catalog)?;
            // The cast that computes the value is explicit, and so allows more than PostgreSQL does.
            let text = format!("SELECT pg_catalog.pg_typeof({argument}), NULL::{parameter_type}");
            let typed = analyse_text(&self.view(), &text, &catalog)?;
            let argument_type = typed.query().targets.first().and_then(|call| Some(call.expr.children().first()?.ty));
            if let Some(argument_type) =
                argument_type.filter(|argument_type| !pg::tree::is_assignable(*argument_type, to.oid()))
            {
                let argument_type = type_name(argument_type, &catalog)?;
                let message = format!(
                    "parameter ${number} of type {argument_type} cannot be coerced to the expected type \
                     {parameter_type}"
                );
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                    .with_hint("You will need to rewrite or cast the expression."));
            }
            let text = format!("SELECT CAST(({argument}) AS {parameter_type})");
            let statement = analyse_text(&self.view(), &text, &catalog)?;
            let mut queries = 0;
            pg::tree::visit_queries(statement.query(), &mut |_| queries += 1);
            if queries > 1 {
                let message = "cannot use subquery in EXECUTE parameter";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            if statement.query().grouped || !statement.query().windows.is_empty() || statement.query().has_target_srfs()
            {
                return Err(SqlError::unsupported(
                    "an aggregate, window or set-returning function in an EXECUTE parameter",
                ));
            }
            let query = CachedQuery::new(statement, text.into(), &catalog)?;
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
        let ExecuteStatement { name, arguments } = execute;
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
                ExecuteArgument::Tree(expr) => {
                    Compiler::new(StatementInputs::default()).assigned(expr, pg_type.plain(), "parameter")
                }
                ExecuteArgument::Text(_) => Err(CompileError::Unknown),
            };
            params.push(match scalar.map_err(|refusal| refusal.into_error("this argument of EXECUTE")) {
                Ok(scalar) => scalar.eval(&Env { row: &[], params: &[], now_us, settings: &self.settings.format })?,
                Err(error)
                    if ![SqlState::FEATURE_NOT_SUPPORTED, SqlState::DATATYPE_MISMATCH].contains(&error.sqlstate) =>
                {
                    return Err(error);
                }
                Err(_) => self.eval_argument(argument, params.len() + 1, *pg_type).boxed().await?,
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
        let (formats, is_paged, rule_rows) = (outer.formats.clone(), outer.is_paged, outer.rule_rows.clone());
        let mut portal = Portal { formats, is_paged, rule_rows, ..Portal::new(prepared, params) };
        let started = self.start_portal(&mut portal, single).await;
        outer.rule_rows = portal.rule_rows;
        started
    }
}

fn analyse_text(view: &SessionView<'_>, text: &str, catalog: &Arc<CatalogSnapshot>) -> SqlResult<pg::Statement> {
    let parsed = pg::parse(text)?.pop().ok_or_else(|| SqlError::internal("an empty argument"))?;
    Ok(pg::Statement::new(&parsed, analyzer_catalog::of(text, catalog)?, &[], false, &view.session_snapshot())?)
}
