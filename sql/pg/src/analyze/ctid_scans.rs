//! The queries by which tools copy a table in parts. They take `ctid` for a row's position in a file, but in FlareDB it
//! follows from the row's key, and may lie far beyond the table's size.

use rupg_analyze::{BoolOp, Expr, ExprKind, Query};
use rupg_common::Result;
use rupg_types::{Value, oid};

use crate::parse::{parsed::not_yet, walk::visit};

/// `pg_attribute.attnum` of `ctid`.
const CTID: i16 = -1;
/// The `pg_proc.oid` of `tidge`.
const TID_GE: u32 = 2792;
/// The `pg_proc.oid` of `tidle`.
const TID_LE: u32 = 2793;

fn is_ctid(expr: &Expr) -> bool {
    expr.ty == oid::TID && matches!(&expr.kind, ExprKind::Var(var) if var.attnum == CTID)
}

/// If `condition` compares `ctid` by `function`, returns the other operand.
fn bound(condition: &Expr, function: u32) -> Option<&Expr> {
    let ExprKind::Func(call) = &condition.kind else { return None };
    let [column, value] = &call.args[..] else { return None };
    (call.oid == function && is_ctid(column)).then_some(value)
}

/// Returns whether a `tid` is a parameter, or the end of a page other than the highest one.
fn may_end_page(tid: &Expr) -> bool {
    match &tid.kind {
        ExprKind::Const(Value::Int8(packed)) => *packed as u16 == u16::MAX && (*packed >> 16) < i64::from(u32::MAX),
        other => matches!(other, ExprKind::Param(_)),
    }
}

/// Fails with 0A000 for `ctid BETWEEN` up to the end of a page. A tool that reads such ranges stops at the table's
/// size, and would miss most rows. Tools that cut at the beginnings of pages leave their last range open.
pub(super) fn check_page_ranges(query: &Query) -> Result<()> {
    let mut is_page_range = |expr: &Expr, _: usize| {
        let ExprKind::Bool(BoolOp::And, parts) = &expr.kind else { return None };
        let has_start = parts.iter().any(|part| bound(part, TID_GE).is_some());
        (has_start && parts.iter().any(|part| bound(part, TID_LE).is_some_and(may_end_page))).then_some(())
    };
    let mut is_found = false;
    visit(query, &mut |query| {
        is_found |= query.filter.as_ref().is_some_and(|filter| filter.find(0, &mut is_page_range).is_some());
    });
    if is_found {
        let hint = "A row's ctid may lie beyond the table's size. Divide the table by its primary key.";
        return Err(not_yet("a closed range of pages by ctid").with_hint(hint));
    }
    Ok(())
}
