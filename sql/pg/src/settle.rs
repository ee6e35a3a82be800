//! The tree of one run, for a planner of its own: parameters, the session's settings and the time have become constants.

use rupg_common::Result;
use rupg_types::Value;

use crate::{
    Facts, NoHost, calls, fold,
    statement::{Rows, Statement, Tables},
    tree::{
        Column, Expr, ExprKind, FromItem, Query, Relation, Var, Volatility, behaviour, is_closed, put_parameters,
        target,
    },
};

impl Statement {
    /// The tree of a run with these parameters. 22012 and the like for what PostgreSQL computes when it plans.
    pub fn settled(&self, parameters: &[Value], facts: &Facts) -> Result<Query> {
        let tables = Tables::default();
        let here = calls::running(facts, &self.names, &NoHost, &tables);
        let mut query = self.query.clone();
        put_parameters(&mut query, parameters);
        let mut query = fold::folded(query, &[], &here)?.query().clone();
        // What hangs on the session alone is the same for all rows.
        query.each_expr_mut(0, &mut |expr, _| {
            expr.each_mut(0, &mut |expr, _| {
                // In FROM only the call itself has the columns of its definition list.
                if matches!(expr.kind, ExprKind::Func(_)) && expr.ty == rupg_types::oid::RECORD {
                    return false;
                }
                // The comparisons of a row's fields are no values by themselves.
                if matches!(expr.kind, ExprKind::RowCompare(_)) && !is_closed(expr) {
                    return true;
                }
                let constant = matches!(expr.kind, ExprKind::Const(_));
                if constant || !is_closed(expr) || behaviour(expr) >= (Volatility::Volatile, false) {
                    return constant;
                }
                // An error is one when a row needs the value.
                if let Ok(value) = rupg_exec::evaluate(expr, &here) {
                    expr.kind = ExprKind::Const(value);
                }
                true
            });
        });
        Ok(query)
    }

    /// The rows of a function in FROM whose arguments are constants.
    pub fn made(&self, relation: &Relation, facts: &Facts) -> Result<Rows> {
        let tables = Tables::default();
        let here = calls::running(facts, &self.names, &NoHost, &tables);
        let column = |(at, column): (usize, &Column)| {
            let attnum = i16::try_from(at + 1).unwrap_or(i16::MAX);
            target(Expr::new(ExprKind::Var(Var { relation: 0, attnum, levels_up: 0 }), column.ty))
        };
        let query = Query {
            relations: vec![relation.clone()],
            from: vec![FromItem::Relation(0)],
            targets: relation.columns.iter().enumerate().map(column).collect(),
            ..Query::default()
        };
        rupg_exec::prepare(query, &here)?.unchecked().run_unchecked(&[], &here)
    }
}
