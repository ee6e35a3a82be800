//! Finds the scans that a join's keys can filter, and attaches join filters to them ("sideways information passing").
//! No I/O.

use std::sync::Arc;

use datafusion::{
    common::{
        DFSchema, NullEquality, Result,
        tree_node::{Transformed, TreeNode},
    },
    datasource::provider_as_source,
    logical_expr::{Expr, ExprSchemable, Join, JoinType, LogicalPlan, TableScan},
};

use crate::{
    estimate::{self, Estimate},
    scan::{RegionTable, join_filter::JoinFilter},
};

/// A join filter is worthwhile if it has at most this share of the scanned column's distinct values.
const MOST_KEY_SHARE: f64 = 0.5;

/// Returns the join's keys by which its right input can be filtered: each as the expression over the left input, and the
/// position of the column in the right input.
pub fn filterable_keys(join: &Join) -> Vec<(&Expr, usize)> {
    use JoinType::{Inner, Left, LeftAnti, LeftSemi, RightSemi};
    let drops_unmatched = matches!(join.join_type, Inner | Left | LeftSemi | LeftAnti | RightSemi) && is_plain(join);
    let keys = join.on.iter().filter(|(left, _)| {
        drops_unmatched
            && left
                .get_type(join.left.schema())
                .is_ok_and(|found| found.is_signed_integer() || found == arrow::datatypes::DataType::Date32)
    });
    keys.filter_map(|(left, right)| Some((left, position_of(right, join.right.schema())?))).collect()
}

/// Returns whether a NULL key matches nothing and has no other effect.
fn is_plain(join: &Join) -> bool {
    join.null_equality == NullEquality::NullEqualsNothing && !join.null_aware
}

/// Returns the position of the column whose values `expr` returns, at most as another type of integer.
fn position_of(expr: &Expr, schema: &DFSchema) -> Option<usize> {
    match expr {
        Expr::Column(column) => schema.maybe_index_of_column(column),
        Expr::Alias(alias) => position_of(&alias.expr, schema),
        Expr::Cast(cast) if cast.field.data_type().is_signed_integer() => {
            position_of(&cast.expr, schema).filter(|at| schema.field(*at).data_type().is_signed_integer())
        }
        _ => None,
    }
}

/// Adds `filter` to the scans from which the column at position `at` of `plan` comes, where that is worthwhile and the
/// scan reads at least `least_rows`. The plan then lacks some rows whose value in that column is not in `filter`.
pub fn attach(
    plan: LogicalPlan,
    at: usize,
    filter: &Arc<JoinFilter>,
    least_rows: f64,
) -> Result<Transformed<LogicalPlan>> {
    let positions = match &plan {
        LogicalPlan::TableScan(scan) => {
            let filtered = attach_to_scan(scan, at, filter, least_rows).map(LogicalPlan::TableScan);
            return Ok(filtered.map_or(Transformed::no(plan), Transformed::yes));
        }
        LogicalPlan::Filter(_) | LogicalPlan::Union(_) => {
            vec![Some(at); plan.inputs().len()]
        }
        LogicalPlan::Projection(projection) => vec![position_of(&projection.expr[at], projection.input.schema())],
        LogicalPlan::Aggregate(aggregate) => {
            vec![aggregate.group_expr.get(at).and_then(|key| position_of(key, aggregate.input.schema()))]
        }
        LogicalPlan::Join(join) => positions_in_inputs(join, at).into(),
        _ => Vec::new(),
    };

    let mut positions = positions.into_iter();
    plan.map_children(|input| match positions.next().flatten() {
        Some(at) => attach(input, at, filter, least_rows),
        None => Ok(Transformed::no(input)),
    })
}

/// Returns the columns of a join's two inputs that a filter on its output column `at` can be moved to: the column
/// itself, and the key that it is joined with.
fn positions_in_inputs(join: &Join, at: usize) -> [Option<usize>; 2] {
    let schemas = [join.left.schema(), join.right.schema()];
    let mut positions = [None, None];
    let (side, at) = match (join.join_type, at.checked_sub(schemas[0].fields().len())) {
        (JoinType::RightSemi | JoinType::RightAnti, _) => (1, at),
        (JoinType::Inner | JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti, None) => (0, at),
        (JoinType::Inner | JoinType::Right, Some(at)) => (1, at),
        _ => return positions,
    };

    positions[side] = Some(at);
    let mut keys = join.on.iter().map(|(left, right)| [left, right]).filter(|_| is_plain(join));
    let key = keys.find(|key| position_of(key[side], schemas[side]) == Some(at));
    positions[1 - side] = key.and_then(|key| position_of(key[1 - side], schemas[1 - side]));
    positions
}

fn attach_to_scan(scan: &TableScan, at: usize, filter: &Arc<JoinFilter>, least_rows: f64) -> Option<TableScan> {
    let table = RegionTable::of(scan).filter(|_| scan.fetch.is_none() && estimate::rows_read(scan) >= least_rows)?;
    let column = Expr::Column(scan.projected_schema.qualified_field(at).into());
    if filter.key_count as f64 > MOST_KEY_SHARE * Estimate::of_scan(scan, &[])?.distinct(&column) {
        return None;
    }
    let mut table = table.clone();
    table.join_filters.push((scan.projection.as_ref().map_or(at, |columns| columns[at]), Arc::clone(filter)));
    Some(TableScan { source: provider_as_source(Arc::new(table)), ..scan.clone() })
}
