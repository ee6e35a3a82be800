//! Refuses a definition that no statement could use, so that a migration fails rather than the application after it.
//!
//! A new view, rule or SQL function is planned as its first use would be, and the expressions of a domain or a trigger
//! are compiled. Nothing runs. Materialized views and policies are stored as views, so they are covered too.

use std::sync::Arc;

use analyzer::{Analysis, Analyzer, ExpressionScope, FunctionCall, Place, deparse::Deparser, standard_statements};
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState},
};
use pg::{
    Kind, NoHost, Runtime, SessionSnapshot, Statement,
    catalog::{Catalog, Definition, Function, Relation, Row, Rule, RuleEvent, StoredSql, with_current},
    eval::support,
    oids, quoted,
    tree::Expr,
};
use planner::{PlanRequest, advice::Steering};

/// The levels of views that are planned with a new definition. Deeper ones were checked when they were new, and a chain
/// of views would take quadratic time.
const CHECKED_VIEW_LEVELS: usize = 6;
/// Up to this number of rules on a relation, a new one is planned together with the others.
const CHECKED_RULES: usize = 8;

/// Fails with the 0A000 that a use of a new definition would give. Other errors are left to the use, as in PostgreSQL:
/// a privilege or an index may come later.
pub(crate) fn check(
    catalog: &Arc<CatalogSnapshot>,
    definition: &Definition,
    session: &SessionSnapshot,
) -> SqlResult<()> {
    let session = SessionSnapshot { user: pg::User::default(), ..session.clone() };
    let checker = Checker { snapshot: catalog, catalog: catalog.shared(), session: &session };
    let outcomes =
        with_current(&checker.catalog, || Vec::from_iter(definition.rows.iter().flat_map(|row| checker.row(row))));

    let refusal =
        outcomes.into_iter().filter_map(Result::err).find(|error| error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED);
    match refusal {
        Some(error) => Err(error.without_position()),
        None => Ok(()),
    }
}

/// Fails with the 0A000 that an analysed expression, such as a new check or default, would give when it is evaluated.
pub(crate) fn check_expression(catalog: &Arc<dyn Catalog>, expr: Expr) -> SqlResult<()> {
    let session = SessionSnapshot::without_path();
    let runtime = Runtime::for_analysis(&session, catalog);
    let outcome = Analyzer::new(catalog, &session)
        .finish_expression(expr)
        .and_then(|expr| support::check_expression(&expr, &runtime));
    let refusal = outcome.err().map(SqlError::from).filter(|error| error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED);
    refusal.map(SqlError::without_position).map_or(Ok(()), Err)
}

struct Checker<'a> {
    snapshot: &'a Arc<CatalogSnapshot>,
    catalog: Arc<dyn Catalog>,
    session: &'a SessionSnapshot,
}

impl Checker<'_> {
    /// Returns the outcome of each use of a row.
    fn row(&self, row: &Row) -> Vec<SqlResult<()>> {
        match row {
            Row::Relation(view) if view.view.is_some() => vec![self.relation(view, None)],
            Row::Rule(rule) => {
                Vec::from_iter(self.catalog.relation(rule.relation).map(|table| self.relation(&table, Some(rule))))
            }
            Row::Function(function) => {
                let defaults = function.arguments.iter().filter_map(|argument| argument.default.as_ref());
                let defaults = defaults.map(|sql| self.expression(sql, Place::FunctionDefault, ExpressionScope::Empty));
                let is_checked =
                    function.language == oids::SQL && (function.sql_body.is_some() || self.session.check_bodies);
                defaults.chain(if is_checked { self.function(function) } else { Vec::new() }).collect()
            }
            Row::Trigger(trigger) if let Some(table) = self.catalog.relation(trigger.relation) => {
                let conditions = trigger.condition.iter();
                conditions
                    .map(|sql| self.expression(sql, Place::TriggerWhen, ExpressionScope::OldAndNew(&table)))
                    .collect()
            }
            Row::Type(row) if let Some(domain) = row.domain() => {
                let scope =
                    || ExpressionScope::Domain { ty: domain.base, typmod: domain.typmod, collation: row.collation };
                let checks = domain.constraints.iter().filter_map(|constraint| constraint.check.as_ref());
                let default =
                    domain.default.iter().map(|sql| self.expression(sql, Place::ColumnDefault, ExpressionScope::Empty));
                default.chain(checks.map(|sql| self.expression(sql, Place::DomainCheck, scope()))).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Plans the simplest statement that reads a view, or that fires a rule.
    fn relation(&self, relation: &Relation, rule: Option<&Rule>) -> SqlResult<()> {
        let name = Deparser::stored(&self.catalog).relation_name(relation.oid)?;
        let text = match (rule.map(|rule| rule.event), relation.columns.first()) {
            (None, _) => format!("TABLE {name}"),
            (Some(RuleEvent::Update), None) => return Ok(()),
            (Some(RuleEvent::Update), Some(column)) => format!("UPDATE {name} SET {} = DEFAULT", quoted(&column.name)),
            (Some(RuleEvent::Insert), _) => format!("INSERT INTO {name} DEFAULT VALUES"),
            (Some(RuleEvent::Delete), _) => format!("DELETE FROM {name}"),
        };

        let has_many = |rule: &&Rule| self.catalog.rules(rule.relation).len() > CHECKED_RULES;
        let mut analyzer = Analyzer::new(&self.catalog, self.session)
            .with_view_levels(CHECKED_VIEW_LEVELS)
            .with_only_rule(rule.filter(has_many).map(|rule| rule.oid));
        let query = analyzer.statement(super::parse_statement(&text)?.node())?;
        self.plan_all(&analyzer.compile(query)?)
    }

    /// Plans each statement of a function, unless their meaning depends on the call.
    fn function(&self, function: &Arc<Function>) -> Vec<SqlResult<()>> {
        if function.input_types.iter().any(|ty| self.catalog.type_of(*ty).is_some_and(|row| row.kind_code() == b'p')) {
            return Vec::new();
        }
        let source = self.session.standard_body(function).unwrap_or_default();
        let parsed = pg::parse_within_memory(&source).unwrap_or_default();
        let standard = function.sql_body.iter().filter_map(|body| body.node().ok()).flat_map(standard_statements);
        let strings =
            parsed.iter().filter(|statement| statement.kind() == Kind::Rows).map(|statement| statement.node());

        let plan = |node| {
            let mut analyzer = Analyzer::new(&self.catalog, self.session);
            let query = analyzer.function_statement(FunctionCall::declared(function), node)?;
            self.plan_all(&analyzer.compile(query)?)
        };
        standard.chain(strings).map(plan).collect()
    }

    fn expression(&self, sql: &StoredSql, place: Place, scope: ExpressionScope<'_>) -> SqlResult<()> {
        let mut analyzer = Analyzer::new(&self.catalog, self.session);
        let expr = analyzer.stored(sql, |analyzer| analyzer.standalone(sql.node()?, place, scope, None))?;
        check_expression(&self.catalog, expr)
    }

    fn plan_all(&self, analysis: &Analysis) -> SqlResult<()> {
        analysis.statements.iter().try_for_each(|statement| self.plan(statement))
    }

    fn plan(&self, statement: &Statement) -> SqlResult<()> {
        // Without a host, the planner calls no function of a user.
        let runtime = Runtime::new(self.session, statement.catalog(), &NoHost).with_types(statement.user_types());
        planner::plan(PlanRequest {
            statement,
            catalog: self.snapshot,
            read_ts: None,
            missing_indexes: &[],
            has_dead_rows: false,
            runtime: &runtime,
            parameters: None,
            example_parameters: &[],
            statistics: &|_| None,
            columnar: None,
            wanted_rows: None,
            steering: &Steering::default(),
        })?;
        Ok(support::check_query(statement.query(), &runtime)?)
    }
}
