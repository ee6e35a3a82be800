//! The uses of the system column `xmin`. Its values identify row versions, but are no transaction ids and have no order.

use rupg_analyze::{Expr, ExprKind, Query, Var};
use rupg_common::Result;

use crate::{
    oids,
    parse::{parsed::not_yet, walk::visit},
    query::statement::Statement,
    tree,
};

/// `pg_attribute.attnum` of `xmin`.
const XMIN: i16 = -2;
/// `pg_attribute.attnum` of `xmax`.
const XMAX: i16 = -4;
/// The C names of the functions that return transaction ids, or take one for its age.
const TRANSACTION_FUNCTIONS: [&str; 4] =
    ["xid_age", "pg_current_xact_id", "pg_current_xact_id_if_assigned", "pg_current_snapshot"];

/// Returns whether `expr`, outside of its subqueries, has a column reference that passes `test`.
fn has_column(expr: &Expr, test: impl Fn(&Var) -> bool) -> bool {
    let mut is_it =
        |expr: &Expr, depth: usize| (depth == 0 && matches!(&expr.kind, ExprKind::Var(var) if test(var))).then_some(());
    expr.find(0, &mut is_it).is_some()
}

/// Returns whether `expr` is `xmin`, or a number or text that casts and arithmetic make of it.
fn is_from_xmin(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Var(var) => var.attnum == XMIN,
        ExprKind::Agg(_) | ExprKind::Window(_) | ExprKind::SubLink(_) => false,
        _ => expr.ty != rupg_types::oid::BOOL && expr.children().into_iter().any(is_from_xmin),
    }
}

/// Returns whether a query, outside of its subqueries, sorts by `xmin` or compares it for order.
fn orders_by_xmin(query: &Query) -> bool {
    let mut compares = |expr: &Expr, _: usize| {
        let operands = match &expr.kind {
            ExprKind::Func(call) if matches!(tree::operator(call.oid), Some("<" | "<=" | ">" | ">=")) => &call.args,
            ExprKind::Agg(call) if tree::function(call.oid).is_some_and(|own| matches!(own.name, "min" | "max")) => {
                &call.args
            }
            _ => return None,
        };
        operands.iter().any(is_from_xmin).then_some(())
    };
    query.sort.iter().filter_map(|key| query.targets.get(key.target)).any(|target| is_from_xmin(&target.expr))
        || query.exprs().into_iter().any(|expr| expr.find(0, &mut compares).is_some())
}

impl Statement {
    /// Returns whether the statement reads `xmin` of a table other than a system table.
    pub fn reads_xmin(&self) -> bool {
        self.reads_system_column(XMIN)
    }

    /// Fails with 0A000 if the statement reads a table's `xmax`, and asks for transaction ids to compare it with.
    pub(crate) fn check_xmax_uses(&self) -> Result<()> {
        let mut called = self.query.funcs.iter().filter_map(|oid| tree::function(*oid));
        match called.find(|function| TRANSACTION_FUNCTIONS.contains(&function.body)) {
            Some(function) if self.reads_system_column(XMAX) => {
                Err(not_yet(&format!("xmax of a table together with {}()", function.name)))
            }
            _ => Ok(()),
        }
    }

    /// Fails with 0A000 if the statement returns a snapshot of transaction ids beside a WAL position. A consumer does
    /// that to skip the streamed transactions that its copy has, but their ids cannot be compared with a snapshot.
    pub(crate) fn check_snapshot_uses(&self) -> Result<()> {
        let returns = |prefix: &str| {
            self.query.targets.iter().any(|target| match &target.expr.kind {
                ExprKind::Func(call) => tree::function(call.oid).is_some_and(|own| own.body.starts_with(prefix)),
                _ => false,
            })
        };
        if returns("pg_current_snapshot") && returns("pg_current_wal_") {
            let hint = "Transaction ids in logical decoding have no order. Copy in the snapshot of a replication slot.";
            return Err(not_yet("pg_current_snapshot() together with a WAL position").with_hint(hint));
        }
        Ok(())
    }

    fn reads_system_column(&self, attnum: i16) -> bool {
        let mut is_read = false;
        visit(&self.query, &mut |query| {
            let is_system = |var: &Var| {
                let relation = query.relations.get(var.relation).filter(|_| var.levels_up == 0);
                relation.is_some_and(|own| own.subquery.is_some() || (own.oid != 0 && oids::is_system(own.oid)))
            };
            let is_stored = |var: &Var| var.attnum == attnum && !is_system(var);
            is_read |= query.exprs().into_iter().any(|expr| has_column(expr, is_stored));
        });
        is_read
    }

    /// For a statement that reads a table's `xmin`: fails with 0A000 if it orders the values, or asks for transaction
    /// ids to compare them with.
    pub fn check_xmin_uses(&self) -> Result<()> {
        let mut is_ordered = false;
        visit(&self.query, &mut |query| is_ordered |= orders_by_xmin(query));
        let mut called = self.query.funcs.iter().filter_map(|oid| tree::function(*oid));
        let feature = match called.find(|function| TRANSACTION_FUNCTIONS.contains(&function.body)) {
            Some(function) => format!("xmin of a table together with {}()", function.name),
            None if is_ordered => "the order of xmin".to_owned(),
            None => return Ok(()),
        };
        Err(not_yet(&feature)
            .with_hint("xmin identifies a row version. Compare it only with an earlier value of xmin."))
    }
}
