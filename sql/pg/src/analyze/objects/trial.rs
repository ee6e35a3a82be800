//! Analyses a new definition as its first use would, so that DDL can refuse what no statement could use.

use std::sync::Arc;

use rupg_analyze::{Expr, ExprKind, Query, types::is_polymorphic};
use rupg_common::{Result, SqlState};

use crate::{
    AnalyzerCatalog, Runtime, SessionSnapshot, Statement, User,
    analyze::{privileges::StatementOrigin, sql_body::SqlBody, sql_body_rules},
    catalog::thread_types,
    eval::function::Function,
    oids::{self, SQL, VIEWS, object_of},
    parse::{
        parsed::{parse, qualified_name, quoted},
        walk::clauses,
    },
};

impl AnalyzerCatalog {
    /// Returns the simplest statement that uses the view or rule with this id; `None` for another object.
    pub fn trial_text(&self, id: u32) -> Option<String> {
        let catalog = self.catalog();
        let rule = catalog.rules().find(|rule| object_of(rule.oid) == Some(id) && rule.event != VIEWS);
        let relation = catalog.relation(rule.map_or_else(|| self.oid_of_object(id), |rule| Some(rule.relation))?)?;
        let name = match self.relation(relation.oid) {
            Some((schema, name)) => qualified_name(schema, name),
            None => self.object(object_of(relation.oid)?).map(|view| qualified_name(&view.schema, &view.name))?,
        };
        Some(match rule.map(|rule| rule.event) {
            None => format!("TABLE {name}"),
            Some(b'2') => {
                let column = relation.columns.iter().find(|column| !column.dropped)?;
                format!("UPDATE {name} SET {} = DEFAULT", quoted(&column.name))
            }
            Some(b'3') => format!("INSERT INTO {name} DEFAULT VALUES"),
            Some(_) => format!("DELETE FROM {name}"),
        })
    }
}

impl Statement {
    /// Analyses a text with one statement, and returns what the rules make of it.
    pub fn of_trial_text(
        text: &str,
        names: &Arc<AnalyzerCatalog>,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Vec<Self>> {
        let Some(parsed) = parse(text)?.pop() else { return Ok(Vec::new()) };
        match Statement::by_rules(&parsed, Arc::clone(names), &[], false, session_snapshot)? {
            Some((statements, ..)) => Ok(statements.into_iter().map(|(statement, _)| statement).collect()),
            None => Ok(vec![Statement::new(&parsed, Arc::clone(names), &[], false, session_snapshot)?]),
        }
    }

    /// Analyses each statement of the SQL function with this id as a call would. Returns nothing for another object,
    /// and for a body whose meaning depends on the call or that `check_function_bodies` exempts.
    pub fn of_trial_call(id: u32, runtime: &Runtime<'_>) -> Vec<Result<Vec<Self>>> {
        let function = runtime.names().and_then(|names| names.catalog().function(names.oid_of_object(id)?));
        let function = function.filter(|candidate| {
            candidate.lang == SQL && (candidate.src.is_empty() || runtime.session_snapshot.check_bodies)
        });
        let Some(function) =
            function.filter(|candidate| !candidate.argtypes.iter().any(|type_oid| is_polymorphic(*type_oid)))
        else {
            return Vec::new();
        };
        let body = match SqlBody::new(function.oid, runtime) {
            Ok(body) => body,
            Err(error) => return vec![Err(error)],
        };
        let analyse = |at: usize| {
            let rewritten =
                sql_body_rules::rewrite((function.oid, at), &function.argtypes, runtime, runtime.session_snapshot);
            runtime.activate();
            match rewritten? {
                Some(statements) => Ok(statements.into_iter().map(|(statement, _)| statement).collect()),
                None => Ok(vec![body.analyse(at, &function.argtypes, runtime)?]),
            }
        };
        (0..body.script.statements.len()).filter(|at| body.script.planned(*at)).map(analyse).collect()
    }

    /// Fails with 0A000 if the statement calls a built-in function that FlareDB lacks. A call within CASE, COALESCE or
    /// a system view does not count, as it may never run.
    pub fn check_functions_exist(&self, runtime: &Runtime<'_>) -> Result<()> {
        check_query(&self.query, runtime)
    }
}

/// Fails with the 0A000 that the expressions of a new definition, such as a check, a default or a trigger's condition,
/// would give when they are evaluated. `query` selects them. A definition that is only rewritten has no user, and passes.
pub(in crate::analyze) fn check_expressions(query: &Query, runtime: &Runtime<'_>) -> Result<()> {
    let Some(names) = runtime.names().filter(|_| runtime.authority().is_some()) else { return Ok(()) };
    let (names, session_snapshot) =
        (Arc::new(names.clone()), SessionSnapshot { user: User::default(), ..runtime.session_snapshot.clone() });
    let outcome = thread_types::with_types_restored(|| {
        let runtime = Runtime::for_analysis(&session_snapshot, &names);
        Statement::from_analysed_query(query.clone(), &names, &runtime, None, &StatementOrigin::User)?
            .check_functions_exist(&runtime)
    });
    outcome.or_else(|error| if error.state() == SqlState::FEATURE_NOT_SUPPORTED { Err(error) } else { Ok(()) })
}

fn check_query(query: &Query, runtime: &Runtime<'_>) -> Result<()> {
    let relations = query.relations.iter().filter(|relation| relation.oid == 0 || !oids::is_system(relation.oid));
    let writes = query.ctes.iter().filter(|cte| cte.write.is_some()).map(|cte| &*cte.query);
    let mut inner = relations.filter_map(|relation| relation.subquery.as_deref()).chain(writes).chain(clauses(query));
    inner.try_for_each(|inner| check_query(inner, runtime))?;
    query.exprs().into_iter().try_for_each(|expr| check_expression(expr, runtime))
}

fn check_expression(expr: &Expr, runtime: &Runtime<'_>) -> Result<()> {
    match &expr.kind {
        ExprKind::Case(_) | ExprKind::Coalesce(_) => return Ok(()),
        ExprKind::SubLink(link) => check_query(&link.query, runtime)?,
        ExprKind::Func(call) => Function::of_call(call, expr.ty, runtime)?.0.check_exists()?,
        _ => {}
    }
    expr.children().into_iter().try_for_each(|operand| check_expression(operand, runtime))
}
