//! Finds the calls of built-in functions that FlareDB lacks, so that DDL can refuse a definition that would fail at each
//! use. A call within CASE, COALESCE or a system view does not count, as it may never run.

use rupg_common::Result;

use super::function::Function;
use crate::{
    Runtime, oids,
    tree::{self, Expr, ExprKind, Query},
};

/// Fails with 0A000 if a finished query calls a function that is not implemented.
pub fn check_query(query: &Query, runtime: &Runtime<'_>) -> Result<()> {
    let relations = query.relations.iter().filter(|relation| relation.oid == 0 || !oids::is_system(relation.oid));
    let writes = query.ctes.iter().filter(|cte| cte.write.is_some()).map(|cte| &*cte.query);
    let mut inner =
        relations.filter_map(|relation| relation.subquery.as_deref()).chain(writes).chain(tree::write_clauses(query));
    inner.try_for_each(|inner| check_query(inner, runtime))?;
    query.exprs().into_iter().try_for_each(|expr| check_expression(expr, runtime))
}

/// Fails with 0A000 if a finished expression calls a function that is not implemented.
pub fn check_expression(expr: &Expr, runtime: &Runtime<'_>) -> Result<()> {
    match &expr.kind {
        ExprKind::Case(_) | ExprKind::Coalesce(_) => return Ok(()),
        ExprKind::SubLink(link) => check_query(&link.query, runtime)?,
        ExprKind::Func(call) if !oids::is_user_defined(call.oid) => {
            Function::of_call(call, expr.ty, runtime)?.check_exists()?
        }
        _ => {}
    }
    expr.children().into_iter().try_for_each(|operand| check_expression(operand, runtime))
}
