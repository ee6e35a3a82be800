//! Plans scans of system tables. They have no statistics, so estimates assume a database of a few hundred tables.

use pg::{
    eval::as_column,
    oid,
    operators::{Strategy, order_class},
    tree::{Expr, ExprKind},
};

use super::{Path, PathRequest, sort_by_cost};
use crate::{
    cost::{self, ColumnEstimate, Estimator},
    plan::{ColumnId, Estimate, Node, NodeKind, Scalar, SystemKey, SystemRelation, SystemScan},
    predicate::{Predicate, Test},
};

/// The cost of copying one row from memory, in microseconds.
const SYSTEM_ROW: f64 = 0.15;

fn table_rows(relation: &SystemRelation) -> f64 {
    let SystemRelation::Table { name, .. } = relation else { return 1.0 };
    match name.as_str() {
        "pg_attribute" | "pg_depend" | "pg_description" | "pg_proc" => 5000.0,
        "pg_am" | "pg_authid" | "pg_database" | "pg_extension" | "pg_language" | "pg_namespace" | "pg_tablespace" => {
            10.0
        }
        _ => 1000.0,
    }
}

/// Guesses a catalog column's number of distinct values from its name, since the names follow a pattern (PostgreSQL
/// manual, chapter 53).
fn distinct_values(column: &str, rows: f64) -> f64 {
    match column {
        "oid" | "indexrelid" | "seqrelid" | "partrelid" | "inhrelid" => rows,
        "classid" | "refclassid" | "classoid" | "tableoid" => 5.0,
        _ if column.ends_with("subid") || column.ends_with("kind") || column.ends_with("type") => 3.0,
        "attrelid" | "attname" => rows / 10.0,
        _ if column.ends_with("name") => rows / 2.0,
        _ if column.ends_with("id") || column == "ev_class" => rows / 3.0,
        _ => 5.0,
    }
}

/// Registers estimates for the scan's columns with `estimator`.
pub(crate) fn register_estimates(scan: &SystemScan, estimator: &Estimator) {
    let table_rows = table_rows(&scan.relation);
    for (id, name) in &scan.columns {
        let distinct = distinct_values(name, table_rows).clamp(1.0, table_rows);
        estimator.forget_column(*id);
        estimator.add_column(
            *id,
            ColumnEstimate {
                distinct,
                null_share: 0.1,
                collision_share: 0.0,
                width: 8.0,
                table_rows,
                measured_in: None,
            },
        );
    }
}

/// Plans a scan of a system table, using its most selective equality as the lookup key.
pub(crate) fn plan(scan: &SystemScan, request: PathRequest, estimator: &Estimator) -> Path {
    let total_rows = table_rows(&scan.relation);
    let is_own = |id: ColumnId| scan.columns.iter().any(|column| column.0 == id);
    let rows_for = |conditions: &[&Expr]| cost::clamp_rows(total_rows * estimator.selectivity_for(conditions, &is_own));

    let keys = request.conditions.iter().filter(|condition| !condition.is_volatile).filter_map(|condition| {
        let predicate = Predicate::of(condition.expr(), &|expr| estimator.reads(expr, is_own))?;
        Some((lookup_key(scan, condition.expr(), &predicate)?, rows_for(&[condition.expr()])))
    });
    let (key, rows_read) = keys.min_by(|left, right| left.1.total_cmp(&right.1)).unzip();

    let is_read = |id: &ColumnId| {
        request.needed.contains(id) || request.conditions.iter().any(|candidate| candidate.columns.contains(id))
    };
    let columns = Vec::from_iter(scan.columns.iter().filter(|(id, _)| is_read(id)).cloned());
    let estimate = Estimate {
        rows: rows_for(&Vec::from_iter(request.conditions.iter().map(|condition| condition.expr()))),
        width: estimator.width(columns.iter().map(|(id, _)| *id)),
        startup: cost::HASH_PROBE,
        total: cost::HASH_PROBE
            + rows_read.unwrap_or(total_rows)
                * request.conditions.iter().fold(SYSTEM_ROW, |sum, condition| sum + condition.cost),
    };

    let relation = scan.relation.clone();
    let alias = scan.alias.clone();
    let filter = sort_by_cost(request.conditions);
    let scan = SystemScan {
        relation,
        is_through_view: scan.is_through_view,
        alias,
        target: scan.target.clone(),
        columns,
        key,
        filter,
    };
    Path { node: Node::new(NodeKind::SystemScan(scan), estimate), presorted: 0 }
}

fn lookup_key(scan: &SystemScan, condition: &Expr, predicate: &Predicate) -> Option<SystemKey> {
    let (_, column) = scan
        .columns
        .iter()
        .find(|(id, name)| as_column(predicate.subject) == Some(*id) && name != "tableoid" && name != "ctid")?;
    let value = match (&predicate.test, &condition.kind) {
        (Test::Compare(Strategy::Equal, value), _) => *value,
        (_, ExprKind::ScalarArrayOp { args, .. }) => args.last()?,
        _ => return None,
    };

    let is_hashed = matches!(predicate.class, oid::OID | oid::INT8 | oid::TEXT);
    (is_hashed && predicate.class == order_class(predicate.subject.ty))
        .then(|| SystemKey { column: column.clone(), value: Scalar::new(value.clone()) })
}
