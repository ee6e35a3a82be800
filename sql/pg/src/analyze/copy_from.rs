//! Runs COPY FROM as a single INSERT … SELECT. The copied rows are supplied to it through the mechanism that gives
//! triggers their transition tables.

use rupg_analyze::{Case, CteRef, Var};
use rupg_types::{Value, oid};

use crate::Statement;
use crate::{
    functions::call_scope::{CallScope, TransitionRows, TransitionTable},
    parse::walk::visit_mut,
    tree::{self, Expr, ExprKind, Query, Relation, Target},
};

/// The name of the transition table with the copied rows. The NUL keeps SQL text from referring to it.
const ROWS: &str = "\0copy";

impl CallScope {
    /// Creates the execution context for the INSERT that implements COPY FROM (see [`Statement::into_copy`]). It
    /// supplies the copied `rows` as a transition table.
    pub fn of_copy(rows: TransitionRows) -> Self {
        let mut scope = CallScope::default();
        scope.transition_tables.push(TransitionTable { name: ROWS.to_owned(), relation: 0, rows });
        scope
    }
}

impl crate::AnalyzerCatalog {
    /// Returns whether the view with this object id has an INSTEAD OF INSERT trigger.
    pub fn has_instead_of_insert(&self, id: u32) -> bool {
        /// The bits of `pg_trigger.tgtype` for INSTEAD OF and for INSERT.
        const BITS: i16 = 1 << 6 | 1 << 2;
        let view = crate::oids::oid_of_relation(id);
        self.catalog().triggers().any(|trigger| trigger.relation == view && trigger.kind & BITS == BITS)
    }
}

/// Returns the query whose targets are the values that an INSERT assigns to the table's columns. For a table with
/// generated columns, that is a subquery which has the table's name.
fn assignments(insert: &mut Query) -> &mut Query {
    let name = insert.write.as_ref().map(|write| &write.name);
    let is_wrapped = matches!(&insert.relations[..], [rows] if Some(&rows.name) == name && rows.alias.is_none() && rows.subquery.is_some());
    if !is_wrapped {
        return insert;
    }
    insert.relations[0].subquery.get_or_insert_default()
}

/// Appends a boolean column to the copied rows, and passes it up through subqueries. Returns its value in `query`.
fn add_flag(query: &mut Query) -> Option<Expr> {
    let rows = query.relations.first_mut()?;
    if let Some(inner) = rows.subquery.as_deref_mut().filter(|inner| !inner.relations.is_empty()) {
        let flag = add_flag(inner)?;
        inner.targets.push(tree::target(flag));
    }
    rows.columns.push(tree::column("", oid::BOOL, -1));
    let attnum = i16::try_from(rows.columns.len()).ok()?;
    Some(Expr::new(ExprKind::Var(Var { relation: 0, attnum, levels_up: 0 }), oid::BOOL))
}

/// Builds `CASE WHEN flag THEN then ELSE otherwise END`.
fn choice(flag: Expr, then: Expr, otherwise: Expr) -> Expr {
    let (type_oid, typmod) = (otherwise.ty, otherwise.typmod);
    let case = Case { arg: None, whens: vec![(flag, then)], default: Box::new(otherwise) };
    Expr { typmod, ..Expr::new(ExprKind::Case(case), type_oid) }
}

impl Statement {
    /// For `INSERT … DEFAULT VALUES`, returns the default of each of the table's columns; `None` where it has none.
    pub fn into_column_defaults(mut self) -> Vec<Option<Expr>> {
        fn is_null(expr: &Expr) -> bool {
            match &expr.kind {
                ExprKind::CoerceToDomain(operand, _) | ExprKind::Relabel(operand, _) => is_null(operand),
                kind => matches!(kind, ExprKind::Const(Value::Null)),
            }
        }
        let targets = std::mem::take(&mut assignments(&mut self.query).targets);
        targets.into_iter().map(|target| Some(target.expr).filter(|default| !is_null(default))).collect()
    }

    /// Prepares the statement of [`Statement::into_copy`] for the options ON_ERROR and DEFAULT. Booleans then follow
    /// the values of each copied row:
    ///
    /// - One for each of `defaults`, which are the position of a column in the table and its default. If it is true,
    ///   the column gets that default.
    /// - With `skips_rows`, one that is true for a row that only uses up the defaults of the columns that are not copied.
    pub fn with_copy_flags(mut self, defaults: &[(usize, Option<Expr>)], skips_rows: bool) -> Self {
        let rows = assignments(&mut self.query);
        let volatile = rows.targets.iter().filter(|target| tree::is_volatile(&target.expr));
        let is_default = |target: &&Target| {
            target.expr.find(0, &mut |part, _| matches!(part.kind, ExprKind::Var(_)).then_some(())).is_none()
        };
        let null_test = |operand: Expr| Expr::new(ExprKind::NullTest(Box::new(operand), true), oid::BOOL);
        let elements = volatile.filter(is_default).map(|target| null_test(target.expr.clone())).collect();
        for (at, default) in defaults {
            if let (Some(flag), Some(default), Some(target)) = (add_flag(rows), default, rows.targets.get_mut(*at)) {
                target.expr = choice(flag, default.clone(), target.expr.clone());
            }
        }
        if skips_rows && let Some(flag) = add_flag(rows) {
            // An array is never NULL, so this evaluates the defaults and rejects the row.
            let array = Expr::new(ExprKind::Array { element: oid::BOOL, multidims: false, elements }, oid::BOOL_ARRAY);
            rows.filter =
                Some(choice(flag, null_test(array), Expr::new(ExprKind::Const(Value::Bool(true)), oid::BOOL)));
        }
        self
    }

    /// Builds the INSERT that implements COPY FROM, by replacing the subquery of this statement with the copied rows.
    /// The statement must have the form `INSERT … SELECT * FROM (SELECT $1, $2, …) alias`.
    ///
    /// `filter` is COPY's WHERE condition, given as the statement `SELECT * FROM table WHERE …`. The condition is
    /// tested after the column defaults have been filled in.
    pub fn into_copy(mut self, alias: &str, filter: Option<Statement>) -> Self {
        let insert = &mut self.query;
        insert.params.clear();
        visit_mut(insert, &mut |query| {
            for relation in query.relations.iter_mut().filter(|relation| relation.name == alias && relation.oid == 0) {
                relation.cte = Some(CteRef {
                    name: ROWS.to_owned(),
                    work: None,
                    write: None,
                    origins: Vec::new(),
                    transition: true,
                });
                relation.subquery = None;
            }
        });
        if let Some(Statement { query: mut outer, .. }) = filter {
            // Column defaults must be evaluated even for rows that COPY's WHERE rejects. OFFSET 0 keeps the planner
            // from applying that condition first.
            let rows = Query {
                write: None,
                offset: Some(Expr::new(ExprKind::Const(Value::Int8(0)), oid::INT8)),
                ..insert.clone()
            };
            insert.relations = vec![Relation { subquery: Some(Box::new(rows)), ..outer.relations.remove(0) }];
            (insert.from, insert.filter) = (outer.from, outer.filter);
            for (Target { expr, .. }, column) in insert.targets.iter_mut().zip(outer.targets) {
                expr.kind = column.expr.kind;
            }
        }
        self
    }
}
