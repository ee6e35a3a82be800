//! The system column `ctid`: a row's locator, which the caller derives from the row's key.
//!
//! The engine numbers rows by their position in memory, which differs from run to run. It also carries one value of the caller's behind
//! each row, for `xmin`. So the analysed tree reads that value in the place of `ctid`.

use rupg_analyze::{Expr, ExprKind, Query, Var};
use rupg_common::Result;
use rupg_types::oid::TID;

use crate::{
    oids::is_system,
    parsed::not_yet,
    statement::Statement,
    tree::{XMAX, XMIN},
    walk::{clauses, each_query, visit},
};

/// `pg_attribute.attnum` of `ctid`.
const CTID: i16 = -1;

/// The column number of a locator in [`crate::Scan::equal`].
pub const COLUMN: usize = usize::MAX;

/// The key in [`crate::Tables`] of a table's locators: one row of one value for each row of the table.
pub fn of_table(oid: u32) -> u32 {
    oid + 1
}

/// The variable, if the expression reads a row's locator.
pub fn read_by(expr: &Expr) -> Option<Var> {
    match expr.kind {
        ExprKind::Var(var) if expr.ty == TID && var.attnum == XMIN => Some(var),
        _ => None,
    }
}

/// Some expression of the query reads a column of the query's own relations for which `is_meant` holds.
fn reads(query: &Query, is_meant: impl Fn(&Expr, Var) -> bool) -> bool {
    let mut found = |expr: &Expr, depth| match expr.kind {
        ExprKind::Var(var) if var.levels_up == depth && is_meant(expr, var) => Some(()),
        _ => None,
    };
    query.all_exprs(0).into_iter().any(|(expr, depth)| expr.find(depth, &mut found).is_some())
}

fn reads_locator(query: &Query) -> bool {
    reads(query, |expr, _| read_by(expr).is_some())
}

/// Has a statement read locators. 0A000 where rows have none: in system tables, and in the clauses of a write.
pub(crate) fn put_in(query: &mut Query) -> Result<()> {
    let mut found = false;
    each_query(query, &mut |query| {
        query.each_expr_mut(0, &mut |expr, _| {
            expr.each_mut(0, &mut |expr, _| {
                if let (ExprKind::Var(var @ Var { attnum: CTID, .. }), TID) = (&mut expr.kind, expr.ty) {
                    (var.attnum, found) = (XMIN, true);
                }
                false
            });
        });
    });
    if !found {
        return Ok(());
    }
    let mut refused = None;
    visit(query, &mut |query| {
        let of_system = |var: Var| query.relations.get(var.relation).is_some_and(|relation| is_system(relation.oid));
        if clauses(query).any(reads_locator) {
            refused = Some("ctid in RETURNING, ON CONFLICT or an action of MERGE");
        } else if reads(query, |expr, var| expr.ty == TID && var.attnum == XMIN && of_system(var)) {
            refused = Some("ctid of a system table");
        } else if reads(query, |expr, var| expr.ty != TID && [XMIN, XMAX].contains(&var.attnum) && !of_system(var)) {
            refused = Some("a transaction id of a row");
        }
    });
    refused.map_or(Ok(()), |what| Err(not_yet(what)))
}

impl Statement {
    /// The statement reads `ctid`, so its [`crate::Tables`] need locators.
    pub fn reads_locators(&self) -> bool {
        let mut found = false;
        visit(&self.query, &mut |query| found |= reads_locator(query));
        found
    }
}
