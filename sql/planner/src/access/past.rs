//! Plans scans of tables with AS OF SYSTEM TIME.
//!
//! The conditions of the statement belong to today's catalog, so they are tested above the scan. Built-in comparisons of
//! a column with a value also go to the query of the past, whose own plan then chooses an index. No other code of the
//! statement gets there, and so none can run before row security.

use pg::{
    eval::as_column,
    oids::is_user_defined,
    operators::{Strategy, order_class},
    tree::{Expr, PastColumn},
};

use super::{Path, PathRequest, add_filter};
use crate::{
    columns::Columns,
    cost::{self, ColumnEstimate, Estimator},
    plan::{ColumnId, Estimate, Node, NodeKind, PastKey, PastScan, PastTest, Scalar},
    predicate::{Predicate, Test},
};

/// The cost of starting the query of the past and of waiting for its first rows, in microseconds. The lookups of a join
/// are not batched, so each pays it.
const STARTUP: f64 = 3.0 * cost::ROUND_TRIP;
/// The cost of reading a row and handing it over, in microseconds.
const PASSED_ROW: f64 = 2.0 * cost::SCAN_ROW;
/// The assumed number of distinct values of a column outside of the primary key, as in PostgreSQL.
const UNKNOWN_DISTINCT: f64 = 200.0;

/// Registers estimates for the scan's columns with `estimator`.
pub(crate) fn register_estimates(scan: &PastScan, estimator: &Estimator) {
    let table_rows = cost::clamp_rows(scan.table.rows);
    let key_length = scan.table.columns.iter().filter(|column| column.is_in_primary_key).count();
    for (id, at) in &scan.columns {
        let distinct = if scan.table.columns[*at].is_in_primary_key {
            table_rows.powf(1.0 / key_length as f64)
        } else {
            UNKNOWN_DISTINCT.min(table_rows)
        };
        let estimate = ColumnEstimate {
            distinct,
            null_share: 0.0,
            collision_share: 0.0,
            width: 8.0,
            table_rows,
            measured_in: None,
        };
        estimator.forget_column(*id);
        estimator.add_column(*id, estimate);
    }
}

/// Plans `scan`, which has all columns and no keys yet.
pub(crate) fn plan(scan: &PastScan, request: PathRequest, estimator: &Estimator) -> Path {
    let own = Columns::from_iter(scan.columns.iter().map(|(id, _)| *id));
    let is_own = |id: ColumnId| own.contains(&id);
    let repeatable = request.conditions.iter().filter(|condition| !condition.is_volatile);
    let keys = Vec::from_iter(repeatable.filter_map(|condition| {
        let predicate = Predicate::of(condition.expr(), &|expr| estimator.reads(expr, is_own))?;
        key_of(scan, condition.expr(), &predicate)
    }));

    let is_read = |id: &ColumnId| {
        request.needed.contains(id) || request.conditions.iter().any(|condition| condition.columns.contains(id))
    };
    let columns = Vec::from_iter(scan.columns.iter().filter(|(id, _)| is_read(id)).copied());

    let table_rows = cost::clamp_rows(scan.table.rows);
    let key_conditions = Vec::from_iter(keys.iter().map(|key| &key.condition));
    let found_rows = table_rows * estimator.selectivity_for(&key_conditions, &is_own);
    let has_index = keys.iter().any(|key| scan.table.columns[key.column].is_indexed);
    let total = STARTUP + PASSED_ROW * if has_index { found_rows } else { table_rows };

    // The filter's estimate counts the keys again, so the scan claims all rows.
    let width = estimator.width(columns.iter().map(|(id, _)| *id));
    let scan = PastScan { columns, keys, ..scan.clone() };
    let input = Node::new(NodeKind::PastScan(scan), Estimate { rows: table_rows, width, startup: STARTUP, total });
    let mut node = add_filter(input, request.conditions, &own, estimator);
    node.estimate.total = total + found_rows * request.conditions.iter().map(|condition| condition.cost).sum::<f64>();
    Path { node, presorted: 0 }
}

/// Returns the key for a condition, if the same comparison in the past finds all rows that satisfy it.
fn key_of(scan: &PastScan, condition: &Expr, predicate: &Predicate) -> Option<PastKey> {
    let id = as_column(predicate.subject)?;
    let (_, at) = *scan.columns.iter().find(|(register, _)| *register == id)?;
    let PastColumn { column, is_comparable, .. } = &scan.table.columns[at];
    if !is_comparable || predicate.class != order_class(column.ty) {
        return None;
    }

    let (test, values) = match &predicate.test {
        Test::Compare(strategy, value) if *strategy != Strategy::NotEqual => {
            (PastTest::Compare(*strategy), vec![*value])
        }
        Test::OneOf(values) => (PastTest::OneOf, values.clone()),
        Test::ElementOf(array) => (PastTest::ElementOf, vec![*array]),
        _ => return None,
    };

    // The past compares by the column's collation. Texts with the same bytes are equal in any.
    let is_range = matches!(test, PastTest::Compare(strategy) if strategy != Strategy::Equal);
    let has_collation_operand = matches!(test, PastTest::Compare(_)) && condition.children().into_iter().count() > 2;
    if has_collation_operand || (is_range && condition.input_collation != column.collation) {
        return None;
    }

    let ty = values.first()?.ty;
    let is_known_type = !is_user_defined(ty) || ty == column.ty;
    if !is_known_type || values.iter().any(|value| value.ty != ty) {
        return None;
    }

    let values = values.into_iter().cloned().map(Scalar::new).collect();
    Some(PastKey { column: at, test, values, condition: condition.clone() })
}
