//! Rejects the references to other query levels that the rupg library accepts but PostgreSQL does not.

use rupg_analyze::{Expr, ExprKind, Query, Relation, WriteKind};
use rupg_common::{Error, Result, SqlState};

/// Fails with 42P10 if an item in the FROM of an UPDATE, or the USING of a DELETE, reads the table that it changes.
pub(crate) fn check_lateral_target(statement: &Query) -> Result<()> {
    statement.ctes.iter().try_for_each(|cte| check_lateral_target(&cte.query))?;
    let is_joined = |kind: WriteKind| matches!(kind, WriteKind::Update | WriteKind::Delete);
    if !statement.write.as_ref().is_some_and(|write| is_joined(write.kind)) {
        return Ok(());
    }
    // To compute generated columns and checks, the analyser wraps the query in one over a subquery.
    let query = match &statement.relations[..] {
        [Relation { oid: 0, subquery: Some(inner), .. }] => &**inner,
        _ => statement,
    };
    let mut reads_target = |expr: &Expr, depth: usize| {
        matches!(&expr.kind, ExprKind::Var(var) if (var.relation, var.levels_up) == (0, depth)).then_some(expr.location)
    };
    for item in query.relations.iter().skip(1) {
        let mut exprs =
            item.subquery.as_ref().filter(|_| item.lateral).map_or_else(Vec::new, |subquery| subquery.all_exprs(1));
        exprs.extend(item.function.iter().flat_map(|function| &function.calls).map(|(call, _)| (call, 0)));
        if let Some(location) = exprs.into_iter().find_map(|(expr, depth)| expr.find(depth, &mut reads_target)) {
            let name = &query.relations[0].name;
            let message = format!("invalid reference to FROM-clause entry for table \"{name}\"");
            let hint = format!(
                "There is an entry for table \"{name}\", but it cannot be referenced from this part of the query."
            );
            return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message)
                .with_hint(hint)
                .with_position(location));
        }
    }
    Ok(())
}

/// Fails with 42803 if a direct argument of an aggregate reads a query below the one that the aggregate belongs to.
pub(crate) fn check_direct_arguments(query: &Query) -> Result<()> {
    let mut lower_variable = |expr: &Expr, _: usize| {
        let ExprKind::Agg(call) = &expr.kind else { return None };
        let mut is_lower = |part: &Expr, depth: usize| {
            let levels = depth..depth + call.levels_up;
            matches!(&part.kind, ExprKind::Var(var) if levels.contains(&var.levels_up)).then_some(part.location)
        };
        call.direct.iter().find_map(|argument| argument.find(0, &mut is_lower))
    };
    let found = query.exprs().into_iter().find_map(|expr| expr.find(0, &mut lower_variable));
    found.map_or(Ok(()), |location| {
        let message = "outer-level aggregate cannot contain a lower-level variable in its direct arguments";
        Err(Error::new(SqlState::GROUPING_ERROR, message).with_position(location))
    })
}
