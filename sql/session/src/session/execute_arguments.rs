//! Computes the arguments of EXECUTE. Constants and other simple expressions need no plan.

use std::ops::ControlFlow;

use catalog::{
    analyzer_catalog,
    error::{SqlError, SqlResult, SqlState},
    system::functions,
    types::{Datum, PgType, values},
};
use executor::plan_cache::CachedQuery;
use sqlparser::ast::{Expr, Value, visit_expressions_mut};

use super::{Session, query::QueryOptions};
use crate::thread;

/// Returns the SQL text of an argument. Strings are printed as `E'…'`, because sqlparser does not escape every quote
/// in a plain string.
fn text_of(argument: &Expr) -> String {
    let mut argument = argument.clone();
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

impl Session {
    /// Computes an argument of EXECUTE in the executor, as a value of type `to`. Fails with 0A000 for a subquery.
    pub(super) async fn planned_argument(&mut self, argument: &Expr, to: PgType) -> SqlResult<Datum> {
        thread::enter().await?;
        let query = loop {
            let catalog = self.snapshot();
            let type_name = functions::call("format_type", &catalog, &[Datum::Oid(to.oid()), Datum::Int4(-1)]);
            let Some(Datum::Text(type_name)) = type_name.transpose()? else {
                return Err(SqlError::internal("a parameter's type has no name"));
            };
            let text = format!("SELECT CAST(({}) AS {})", text_of(argument), type_name.as_str());
            let parsed = pg::parse(&text)?.pop().ok_or_else(|| SqlError::internal("an empty argument"))?;
            let statement =
                pg::Statement::new(&parsed, analyzer_catalog::of(&text, &catalog)?, &[], false, &self.facts())?;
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
