//! Finds what stored definitions use of the differences between PostgreSQL 15 and 18.

use std::sync::Arc;

use pg::{
    Result, SessionSnapshot,
    catalog::{Catalog, Definition, Row, StoredSql},
    dialect::{Differences, difference_of_call, differences_in_query},
    tree::{Expr, Query, target},
};

use crate::{Analyzer, ExpressionScope, Place};

/// Returns the differences in expressions whose locations refer to `source`.
pub fn of_expressions(exprs: impl IntoIterator<Item = Expr>, source: &str) -> Differences {
    differences_in_query(&Query { targets: exprs.into_iter().map(target).collect(), ..Query::default() }, source)
}

fn of_stored(
    analyzer: &mut Analyzer<'_>,
    sql: &StoredSql,
    scope: ExpressionScope<'_>,
    ty: Option<u32>,
) -> Result<Differences> {
    let target = ty.map(|ty| (ty, -1));
    let expr = analyzer.stored(sql, |analyzer| analyzer.standalone(sql.node()?, Place::Other, scope, target))?;
    Ok(of_expressions([expr], &sql.source()))
}

/// Returns the differences in the analysed trees of an object. Fails if one of them cannot be analysed.
pub fn of_definition(catalog: &Arc<dyn Catalog>, definition: &Definition) -> Result<Differences> {
    let session = SessionSnapshot::without_path();
    let _current = pg::Runtime::for_analysis(&session, catalog);
    let analyzer = &mut Analyzer::new(catalog, &session);
    let mut found = Differences::new();
    for row in &definition.rows {
        match row {
            Row::Relation(view) => {
                for (column, sql) in view.columns.iter().filter_map(|column| Some((column, column.default.as_ref()?))) {
                    found.extend(of_stored(analyzer, sql, ExpressionScope::Empty, Some(column.ty))?);
                }
                if let Some(sql) = view.view.as_ref().map(|view| &view.query) {
                    let query = analyzer.stored(sql, |analyzer| analyzer.statement(sql.node()?))?;
                    found.extend(differences_in_query(&query, &sql.source()));
                }
            }
            Row::Type(row) if let Some(domain) = row.domain() => {
                if let Some(sql) = &domain.default {
                    found.extend(of_stored(analyzer, sql, ExpressionScope::Empty, Some(domain.base))?);
                }
                for sql in domain.constraints.iter().filter_map(|constraint| constraint.check.as_ref()) {
                    let scope =
                        ExpressionScope::Domain { ty: domain.base, typmod: domain.typmod, collation: row.collation };
                    found.extend(of_stored(analyzer, sql, scope, None)?);
                }
            }
            Row::Function(function) => {
                for (argument, sql) in function.arguments.iter().filter_map(|one| Some((one, one.default.as_ref()?))) {
                    found.extend(of_stored(analyzer, sql, ExpressionScope::Empty, Some(argument.ty))?);
                }
                if let Some(sql) = &function.sql_body {
                    let queries = analyzer.stored(sql, |analyzer| analyzer.standard_body(function, sql.node()?))?;
                    found.extend(queries.iter().flat_map(|query| differences_in_query(query, &sql.source())));
                }
            }
            Row::Rule(rule) => {
                let body = analyzer.stored_rule(rule, &*analyzer.relation_by_oid(rule.relation)?)?;
                let source =
                    rule.condition.iter().chain(&rule.actions).next().map(StoredSql::source).unwrap_or_default();
                found.extend(body.actions.iter().flatten().flat_map(|query| differences_in_query(query, &source)));
                found.extend(of_expressions(body.condition, &source));
            }
            Row::Trigger(trigger) if let Some(sql) = &trigger.condition => {
                let table = analyzer.relation_by_oid(trigger.relation)?;
                found.extend(of_stored(analyzer, sql, ExpressionScope::OldAndNew(&table), None)?);
            }
            Row::Statistics(statistics) => {
                let table = analyzer.relation_by_oid(statistics.relation)?;
                for sql in &statistics.expressions {
                    found.extend(of_stored(analyzer, sql, ExpressionScope::Table(&table), None)?);
                }
            }
            Row::Operator(operator) => found.extend(difference_of_call(operator.function, &[])),
            _ => {}
        }
    }
    Ok(found)
}
