//! The access path through a vector index, for `ORDER BY key <-> query LIMIT n`.

use pg::{
    extensions::vector_index::Metric,
    operators::is_same,
    tree::{BoolOp, ExprKind},
};
use table::write::expression_indexes;

use super::{PathGoal, index::over_registers, scan::ScanPlanner};
use crate::{
    cost::ROUND_TRIP,
    plan::{Estimate, NearestScan, Scalar},
    predicate::operands,
};

/// The cost of searching a graph, for each doubling of its size.
const SEARCH_STEP: f64 = 10.0;
/// The cost of finding one candidate, and of computing its distance, per dimension.
const CANDIDATE_DIMENSION: f64 = 0.02;
/// The cost of computing the distance of a row without an index, per dimension. The executor converts vectors to text.
const ROW_DIMENSION: f64 = 0.15;

impl ScanPlanner<'_> {
    /// Returns the search of a vector index that serves the first key of `goal`, with its estimate. `rows` of the
    /// table's rows pass the filter, whose test costs `test_cost`. A partial index is preferred.
    pub(super) fn nearest_scan(&self, goal: &PathGoal, rows: f64, test_cost: f64) -> Option<(NearestScan, Estimate)> {
        let distance = goal.distance.as_ref()?;
        goal.order.first().filter(|(first, _)| is_same(first, &distance.expr))?;
        let ExprKind::Func(call) = &distance.expr.kind else { return None };
        let (key, query) = match &call.args[..] {
            [key, query] | [query, key] if !self.reads_row(query) => (key, query),
            _ => return None,
        };
        let (metric, columns) = (Metric::of_function(call.oid)?, &self.table.columns);
        let searches = expression_indexes::of(&self.table.table).into_iter().filter_map(|index| {
            let definition = index.vector().filter(|own| own.metric == metric && index.descriptor.public)?;
            let stored = index.definition()?;
            let predicate = stored.predicate.as_ref().map(|predicate| over_registers(predicate, columns));
            if !is_same(&over_registers(stored.keys.first()?, columns), key)
                || !self.has_all_rows(predicate.as_ref(), &[])
            {
                return None;
            }
            let entries = self.rows_for(&Vec::from_iter(predicate.iter().flat_map(|own| operands(BoolOp::And, own))));
            let per_entry = f64::from(definition.dimensions) * CANDIDATE_DIMENSION + self.fetch_cost() + test_cost;
            let startup = 2.0 * ROUND_TRIP + entries.log2() * SEARCH_STEP;
            let estimate = Estimate { rows, width: 0.0, startup, total: startup + entries * per_entry };
            let (query, distance) = (Scalar::new(query.clone()), distance.clone());
            Some((NearestScan { index, definition, query, distance }, estimate))
        });
        searches.min_by(|(_, left), (_, right)| left.total.total_cmp(&right.total))
    }
}

/// Returns the cost of computing the distances of `rows` rows, which the search `scan` saves.
pub(super) fn saved_cost(scan: &NearestScan, rows: f64) -> f64 {
    rows * f64::from(scan.definition.dimensions) * ROW_DIMENSION
}
