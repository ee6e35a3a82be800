//! Decides bounds on `ctid` that hold for all rows or for none, so that a client which reads a table by ranges of
//! blocks causes only one scan. [`pg::row_locator`] says why its ranges are of these two kinds.

use std::{borrow::Cow, rc::Rc};

use pg::{Value, eval::as_column, row_locator, tree::Expr};

use super::{Condition, TableRelation};
use crate::plan::{ColumnId, ScanColumn};

/// Returns `conditions` without the bounds on `ctid` that all rows of `relation` satisfy, or `None` if no row can
/// satisfy one of the bounds.
pub(super) fn simplify_ctid_bounds<'a>(
    relation: &TableRelation,
    conditions: &'a [Rc<Condition>],
) -> Option<Cow<'a, [Rc<Condition>]>> {
    let ctid = relation.columns.iter().rev().find(|(_, column)| *column == ScanColumn::Ctid).map(|(id, _)| *id);
    let Some(ctid) = ctid.filter(|ctid| conditions.iter().any(|condition| condition.columns.contains(ctid))) else {
        return Some(Cow::Borrowed(conditions));
    };

    let mut remaining = Vec::new();
    for condition in conditions {
        match constant_result(condition.expr(), ctid) {
            Some(false) => return None,
            Some(true) => {}
            None => remaining.push(Rc::clone(condition)),
        }
    }
    Some(Cow::Owned(remaining))
}

/// If `condition` is a bound on the column `ctid` with the same result for all rows, returns that result.
fn constant_result(condition: &Expr, ctid: ColumnId) -> Option<bool> {
    let (first, second, or_equal) = row_locator::as_comparison(condition)?;
    let result_for = |row: &Value| {
        let operand = |expr: &Expr| if as_column(expr) == Some(ctid) { Some(row) } else { expr.as_const() }.cloned();
        row_locator::precedes(&operand(first)?, &operand(second)?, or_equal).ok()?.as_bool()
    };

    let result = result_for(&row_locator::LEAST)?;
    (result_for(&row_locator::GREATEST)? == result).then_some(result)
}
