//! COPY FROM as one INSERT, which reads the copied rows as a trigger's function reads a transition table.

use rupg_analyze::CteRef;
use rupg_types::{Value, oid};

use crate::Statement;
use crate::{
    functions::call_scope::{CallScope, TransitionRows, TransitionTable},
    parse::walk::visit_mut,
    tree::{Expr, ExprKind, Query, Relation, Target},
};

/// No statement can say this name.
const ROWS: &str = "\0copy";

impl CallScope {
    /// The scope in which a statement of [`Statement::into_copy`] finds its rows.
    pub fn of_copy(rows: TransitionRows) -> Self {
        let mut scope = CallScope::default();
        scope.tables.push(TransitionTable { name: ROWS.to_owned(), relation: 0, rows });
        scope
    }
}

impl Statement {
    /// For `INSERT … SELECT * FROM (SELECT $1, $2, …) alias`: the copied rows take the place of the one row of parameters.
    ///
    /// `filter` is `SELECT * FROM table WHERE …`, also over such a row. It sees each new row with its defaults.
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
            // OFFSET 0 keeps the condition above the defaults, which also skipped rows draw.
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
