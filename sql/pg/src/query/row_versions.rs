//! The uses of the system column `xmin`. Its values identify row versions, but are no transaction ids and have no order.

use rupg_common::Result;

use crate::{
    oids,
    parse::parsed::not_yet,
    statement::Statement,
    tree::{self, Expr, ExprKind, Var, visit_queries},
};

/// `pg_attribute.attnum` of `xmin`.
pub(super) const XMIN: i16 = -2;
/// `pg_attribute.attnum` of `xmax`.
const XMAX: i16 = -4;
/// The C names of the functions that return transaction ids, or take one for its age.
pub(super) const TRANSACTION_FUNCTIONS: [&str; 4] =
    ["xid_age", "pg_current_xact_id", "pg_current_xact_id_if_assigned", "pg_current_snapshot"];

/// Returns whether `expr`, outside of its subqueries, has a column reference that passes `test`.
fn has_column(expr: &Expr, test: impl Fn(&Var) -> bool) -> bool {
    let mut is_match =
        |expr: &Expr, depth: usize| (depth == 0 && matches!(&expr.kind, ExprKind::Var(var) if test(var))).then_some(());
    expr.find(0, &mut is_match).is_some()
}

impl Statement {
    /// Fails with 0A000 if the statement is made to compare transaction ids with what is not one in FlareDB.
    pub fn check_transaction_id_uses(&self) -> Result<()> {
        self.check_xmax_uses()?;
        self.check_snapshot_uses()
    }

    /// Fails with 0A000 if the statement reads a table's `xmax`, and asks for transaction ids to compare it with.
    fn check_xmax_uses(&self) -> Result<()> {
        let mut called = self.functions.iter().filter_map(|oid| tree::function(*oid));
        match called.find(|function| TRANSACTION_FUNCTIONS.contains(&function.body)) {
            Some(function) if self.reads_system_column(XMAX) => {
                Err(not_yet(&format!("xmax of a table together with {}()", function.name)))
            }
            _ => Ok(()),
        }
    }

    /// Fails with 0A000 if the statement returns a snapshot of transaction ids beside a WAL position. A consumer does
    /// that to skip the streamed transactions that its copy has, but their ids cannot be compared with a snapshot.
    fn check_snapshot_uses(&self) -> Result<()> {
        let returns = |prefix: &str| {
            self.query.targets.iter().any(|target| match &target.expr.kind {
                ExprKind::Func(call) => {
                    tree::function(call.oid).is_some_and(|function| function.body.starts_with(prefix))
                }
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
        visit_queries(&self.query, &mut |query| {
            let is_system = |var: &Var| {
                let relation = query.relations.get(var.relation).filter(|_| var.levels_up == 0);
                relation.is_some_and(|relation| {
                    relation.subquery.is_some() || (relation.oid != 0 && oids::is_system(relation.oid))
                })
            };
            let is_stored = |var: &Var| var.attnum == attnum && !is_system(var);
            is_read |= query.exprs().into_iter().any(|expr| has_column(expr, is_stored));
        });
        is_read
    }
}
