//! Decides bounds on `ctid` that hold for all rows or for none, so that a client which reads a table by ranges of
//! blocks causes only one scan. [`table::codec::locator`] says why its ranges are of these two kinds.

use std::{borrow::Cow, rc::Rc};

use pg::{eval::as_column, tree::Expr};
use table::codec::locator;

use super::{Condition, TableRelation};
use crate::{
    plan::{ColumnId, ScanColumn},
    predicate::{Predicate, Test},
};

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
    let predicate = Predicate::of(condition, &|expr| as_column(expr) == Some(ctid))?;
    let Test::Compare(strategy, bound) = predicate.test else { return None };
    if as_column(predicate.subject) != Some(ctid) || bound.ty != pg::oid::TID {
        return None;
    }

    let are_rows_above = locator::compare_all(bound.as_const()?)?.is_gt();
    (strategy.is_lower_bound() != strategy.is_upper_bound()).then(|| strategy.is_lower_bound() == are_rows_above)
}
