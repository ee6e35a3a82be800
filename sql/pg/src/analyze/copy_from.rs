//! Runs COPY FROM as a single INSERT … SELECT. The copied rows are supplied to it through the mechanism that gives
//! triggers their transition tables.

use rupg_analyze::CteRef;
use rupg_types::{Value, oid};

use crate::Statement;
use crate::{
    functions::call_scope::{CallScope, TransitionRows, TransitionTable},
    parse::walk::visit_mut,
    tree::{Expr, ExprKind, Query, Relation, Target},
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

impl Statement {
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
