//! What is decided about a write after its analysis.

use rupg_common::Result;
use rupg_types::Value;

use crate::{
    Runtime, Statement,
    eval::implication::implies,
    fold,
    parse::parsed::not_yet,
    tree::{BoolOp, Expr, ExprKind, NOTIFY_COLUMN, OnConflict},
};

fn conjuncts(expr: &Expr) -> Vec<&Expr> {
    match &expr.kind {
        ExprKind::Bool(BoolOp::And, terms) => terms.iter().flat_map(conjuncts).collect(),
        _ => vec![expr],
    }
}

impl OnConflict {
    /// Returns whether the WHERE after the clause's keys implies the predicate of a partial index. Fails with 0A000 if
    /// that depends on the statement's parameters, and they are `None`.
    pub fn implies(&self, predicate: &Expr, parameters: Option<&[Value]>, runtime: &Runtime<'_>) -> Result<bool> {
        let condition = self.predicate.clone().unwrap_or_else(|| Expr::boolean(true));
        if parameters.is_none() && condition.find_local(&|part| matches!(part.kind, ExprKind::Param(_))).is_some() {
            return Err(not_yet("a generic plan for a parameter in the index condition of ON CONFLICT"));
        }
        let condition = fold::condition(condition, parameters, runtime)?;
        let premises = conjuncts(&condition);
        let predicate = fold::condition(predicate.clone(), None, runtime)?;
        let reads_row = |expr: &Expr| expr.first_var().is_some();
        Ok(conjuncts(&predicate)
            .into_iter()
            .all(|part| premises.contains(&part) || implies(&premises, part, &reads_row)))
    }
}

impl Statement {
    /// Returns whether a statement that rules have produced is an action that returns rows, which NOTIFY does not.
    pub fn is_select_action(&self) -> bool {
        match &self.query.write {
            Some(write) => write.returning.is_some(),
            None => self.query.targets.first().is_none_or(|target| target.name != NOTIFY_COLUMN),
        }
    }
}
