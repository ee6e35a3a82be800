//! Computes the arguments of EXECUTE. Constants and other simple expressions need no plan.

use std::{ops::ControlFlow, sync::Arc};

use catalog::{
    CatalogSnapshot, analyzer_catalog,
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, PgType, values},
};
use executor::plan_cache::CachedQuery;
use gateway::thread;
use sqlparser::ast::{Expr, Value, visit_expressions_mut};
use syntax::ExecuteArgument;
use system::functions;

use super::QueryOptions;
use crate::session::Session;

/// Returns the SQL text of an argument. Strings are printed as `E'…'`, because sqlparser does not escape every quote
/// in a plain string.
fn text_of(argument: &ExecuteArgument) -> String {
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
    fn analyse_text(&self, text: &str, catalog: &Arc<CatalogSnapshot>) -> SqlResult<pg::Statement> {
        let parsed = pg::parse(text)?.pop().ok_or_else(|| SqlError::internal("an empty argument"))?;
        Ok(pg::Statement::new(&parsed, analyzer_catalog::of(text, catalog)?, &[], false, &self.session_snapshot())?)
    }

    /// Computes the argument of EXECUTE for the parameter `number`, from 1, as a value of type `to`. Fails with 42804
    /// if no assignment cast gives that type, and with 0A000 for a subquery.
    pub(crate) async fn planned_argument(
        &mut self,
        argument: &ExecuteArgument,
        number: usize,
        to: PgType,
    ) -> SqlResult<Datum> {
        thread::enter().await?;
        let query = loop {
            let (catalog, argument) = (self.snapshot(), text_of(argument));
            let parameter_type = type_name(to.oid(), &catalog)?;
            // The cast that computes the value is explicit, and so allows more than PostgreSQL does.
            let typed = self
                .analyse_text(&format!("SELECT pg_catalog.pg_typeof({argument}), NULL::{parameter_type}"), &catalog)?;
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
            let statement = self.analyse_text(&text, &catalog)?;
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
            if self.lock_query(&query)? {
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
}
