//! The access path through a vector index or a spatial index, for `ORDER BY key <-> query LIMIT n`.

use pg::{
    Value,
    eval::as_column,
    extensions::vector_index::Metric,
    oid,
    operators::is_same,
    tree::{self, BoolOp, Expr, ExprKind},
};
use table::{codec::TermKind, write::expression_indexes};

use super::{Condition, PathGoal, index::bind_to_registers, scan::ScanPlanner};
use crate::{
    cost::ROUND_TRIP,
    plan::{Access, ColumnId, DistanceKey, Estimate, NearestIndex, NearestScan, Scalar},
    predicate::operands,
};

/// The cost of searching a graph, for each doubling of its size.
const SEARCH_STEP: f64 = 10.0;
/// The cost of finding one candidate, and of computing its distance, per dimension.
const CANDIDATE_DIMENSION: f64 = 0.02;
/// The cost of computing the distance of a row without an index, per dimension. The executor converts vectors to text.
const ROW_DIMENSION: f64 = 0.15;
/// The cost of computing the distance of two shapes.
const SHAPE_DISTANCE: f64 = 1.0;

impl ScanPlanner<'_> {
    /// Returns the search of an index that serves the first key of `goal`, with its estimate. `rows` of the
    /// table's rows pass the filter, whose test costs `test_cost`. A partial index is preferred.
    pub(super) fn nearest_scan(&self, goal: &PathGoal, rows: f64, test_cost: f64) -> Option<(NearestScan, Estimate)> {
        let distance = goal.distance.as_ref()?;
        goal.order.first().filter(|(first, _)| is_same(first, &distance.expr))?;
        let ExprKind::Func(call) = &distance.expr.kind else { return None };
        let (key, query) = match &call.args[..] {
            [key, query] | [query, key] if !self.reads_row(query) => (key, query),
            _ => return None,
        };

        if let Some(scan) = self.spatial_scan(distance, call.oid, [key, query], rows, test_cost) {
            return Some(scan);
        }

        let metric = Metric::of_function(call.oid)?;
        let columns = &self.table.columns;
        let searches = expression_indexes::of(&self.table.table).into_iter().filter_map(|index| {
            let definition =
                index.vector().filter(|vector_index| vector_index.metric == metric && vector_index.serves(query.ty))?;
            let stored = index.definition().filter(|_| index.descriptor.public)?;
            let predicate = stored.predicate.as_ref().map(|predicate| bind_to_registers(predicate, columns));
            if !is_same(&bind_to_registers(stored.keys.first()?, columns), key)
                || !self.has_all_rows(predicate.as_ref(), &[])
            {
                return None;
            }

            let entries =
                self.rows_for(&Vec::from_iter(predicate.iter().flat_map(|predicate| operands(BoolOp::And, predicate))));
            let per_entry = f64::from(definition.dimensions) * CANDIDATE_DIMENSION + self.fetch_cost() + test_cost;
            let startup = 2.0 * ROUND_TRIP + entries.log2() * SEARCH_STEP;
            let estimate = Estimate { rows, width: 0.0, startup, total: startup + entries * per_entry };
            let query = Scalar::new(query.clone());
            let distance = distance.clone();
            let definition = NearestIndex::Vector(definition);
            Some((NearestScan { index, definition, query, distance, bounds: Vec::new() }, estimate))
        });
        searches.min_by(|(_, left), (_, right)| left.total.total_cmp(&right.total))
    }

    /// Like [`ScanPlanner::nearest_scan`], for a spatial index and the operator with the oid `function`. A condition
    /// that the index serves is preferred, because this scan would go on beyond it if too few rows pass.
    fn spatial_scan(
        &self,
        distance: &DistanceKey,
        function: u32,
        [key, query]: [&Expr; 2],
        rows: f64,
        test_cost: f64,
    ) -> Option<(NearestScan, Estimate)> {
        self.table.inverted.iter().find_map(|index| {
            let place = index.keys.iter().position(|candidate| is_same(candidate, key))?;
            let Some(TermKind::Cells(spatial_key)) = index.terms[place] else { return None };
            if !spatial_key.orders_by(function)
                || !self.has_all_rows(index.predicate.as_ref(), &[])
                || self.clauses.iter().any(|clause| self.spatial_index_path(index, clause).is_some())
            {
                return None;
            }

            let predicate = index.predicate.iter().flat_map(|predicate| operands(BoolOp::And, predicate));
            let entries = self.rows_for(&Vec::from_iter(predicate));
            let startup = 3.0 * ROUND_TRIP;
            let total = startup + entries * (SHAPE_DISTANCE + self.fetch_cost() + test_cost);
            let scan = NearestScan {
                index: index.codec.clone(),
                definition: NearestIndex::Spatial(place, spatial_key),
                query: Scalar::new(query.clone()),
                distance: distance.clone(),
                bounds: Vec::new(),
            };
            Some((scan, Estimate { rows, width: 0.0, startup, total }))
        })
    }

    /// Returns the filter of a scan with these conditions. For a search of a vector index, the filter reads the
    /// distance that the search has computed, and the search gets its bounds.
    pub(super) fn filter_of(&self, access: &mut Access, conditions: &[&Condition]) -> Vec<Scalar> {
        let Access::Nearest(scan) = access else {
            return conditions.iter().map(|condition| condition.scalar.clone()).collect();
        };

        let mut filter = Vec::with_capacity(conditions.len());
        for condition in conditions {
            let mut expr = condition.expr().clone();
            scan.distance.reuse_in(&mut expr);
            if !condition.is_volatile
                && !self.reads_row(&expr)
                && increases_with_distance(&expr, scan.distance.column) == Some(false)
            {
                scan.bounds.push(Scalar::new(expr.clone()));
            }
            filter.push(Scalar::new(expr));
        }
        filter
    }
}

/// Returns whether a number or a comparison rises or falls with `distance`, where true is above false. `None` if that
/// is unknown. The accepted operators cannot fail because of a distance, so they reveal nothing about hidden rows.
fn increases_with_distance(expr: &Expr, distance: ColumnId) -> Option<bool> {
    let ExprKind::Func(call) = &expr.kind else { return (as_column(expr) == Some(distance)).then_some(true) };
    let is_fixed = |expr: &Expr| expr.find(0, &mut |part, _| as_column(part).filter(|id| *id == distance)).is_none();
    let (operand, constant, is_left) = match &call.args[..] {
        [operand] => (operand, None, false),
        [operand, other] if is_fixed(other) => (operand, other.as_const(), true),
        [other, operand] if is_fixed(other) => (operand, other.as_const(), false),
        _ => return None,
    };

    let operand_rises = increases_with_distance(operand, distance).filter(|_| operand.ty == oid::FLOAT8)?;
    let follows_operand = match (tree::operator(call.oid)?, constant) {
        ("+", _) => true,
        ("-" | ">" | ">=", _) => is_left,
        ("<" | "<=", _) => !is_left,
        ("*", Some(Value::Float8(factor))) if factor.abs() == 1.0 => *factor > 0.0,
        _ => return None,
    };
    Some(operand_rises == follows_operand)
}

/// Returns the cost of computing the distances of `rows` rows, which the search `scan` saves.
pub(super) fn saved_cost(scan: &NearestScan, rows: f64) -> f64 {
    match scan.definition {
        NearestIndex::Vector(index) => rows * f64::from(index.dimensions) * ROW_DIMENSION,
        NearestIndex::Spatial(..) => rows * SHAPE_DISTANCE,
    }
}
