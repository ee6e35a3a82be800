//! The Limit operator, for OFFSET, LIMIT and FETCH … WITH TIES.

use catalog::error::{SqlError, SqlResult, SqlState};
use pg::tree::ExprKind;
use planner::plan::{Limit, Scalar};

use crate::execution::{Demand, Execution, Operator, OperatorInput, TypedPlanNode};

#[derive(Default)]
pub(super) struct LimitState {
    input: OperatorInput,
    rows_to_skip: u64,
    /// The number of rows still to return; `None` without a limit.
    rows_to_return: Option<u64>,
    /// WITH TIES: the key of the last row within the limit.
    with_ties_key: Option<Vec<u8>>,
    ties_key_buffer: Vec<u8>,
}

impl Operator for LimitState {
    type Node = Limit;

    fn rescan(&mut self, node: TypedPlanNode<Limit>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        (self.rows_to_skip, self.rows_to_return) = evaluate_offset_limit(&node, execution)?;
        self.with_ties_key = None;
        self.input.rescan(input_rows_needed(&node, (self.rows_to_skip, self.rows_to_return), demand));
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<Limit>, execution: &mut Execution) -> SqlResult<bool> {
        // Past the limit, only WITH TIES returns more rows: those with the last row's key.
        if self.rows_to_return == Some(0) {
            if self.with_ties_key.is_none() || !self.input.next(&node.input, execution)? {
                return Ok(false);
            }
            execution.encode_group(&node.ties, &mut self.ties_key_buffer)?;
            return Ok(self.with_ties_key.as_ref() == Some(&self.ties_key_buffer));
        }

        // Skip the OFFSET, the first time, and read one more row to return.
        for _ in 0..=std::mem::take(&mut self.rows_to_skip) {
            if !self.input.next(&node.input, execution)? {
                return Ok(false);
            }
        }

        self.rows_to_return = self.rows_to_return.map(|rows| rows - 1);
        if self.rows_to_return == Some(0) && !node.ties.is_empty() {
            execution.encode_group(&node.ties, self.with_ties_key.insert(Vec::new()))?;
        }
        Ok(true)
    }

    fn prefetch(&mut self, node: TypedPlanNode<Limit>, execution: &mut Execution, demand: Demand) {
        // A prefetch must have no side effects, so it evaluates only constants and parameters.
        let is_plain = |bound: &Scalar| matches!(bound.expr().kind, ExprKind::Const(_) | ExprKind::Param(_));
        if node.offset.iter().chain(&node.count).all(is_plain)
            && let Ok(bounds) = evaluate_offset_limit(&node, execution)
        {
            self.input.prefetch(&node.input, execution, input_rows_needed(&node, bounds, demand));
        }
    }
}

/// Evaluates OFFSET and LIMIT. Fails with 2201X for a negative OFFSET, and 2201W for a negative LIMIT.
pub(super) fn evaluate_offset_limit(node: &Limit, execution: &mut Execution) -> SqlResult<(u64, Option<u64>)> {
    let mut evaluate = |bound: &Option<Scalar>, clause: &str, code: &'static str| -> SqlResult<Option<u64>> {
        let Some(bound) = bound else { return Ok(None) };
        let rows = execution.eval(bound)?.as_i64().map(u64::try_from).transpose();
        rows.map_err(|_| SqlError::new(SqlState(code), format!("{clause} must not be negative")))
    };

    let offset = evaluate(&node.offset, "OFFSET", "2201X")?.unwrap_or(0);
    let count = evaluate(&node.count, "LIMIT", "2201W")?;
    Ok((offset, count))
}

pub(super) fn input_rows_needed(node: &Limit, (offset, count): (u64, Option<u64>), demand: Demand) -> Demand {
    match count {
        Some(count) if node.ties.is_empty() => Demand::AtMost(offset + count),
        // WITH TIES reads at least one more row, to see whether it ties.
        Some(count) => Demand::About(offset + count + 1),
        None => demand.rows().map_or(Demand::All, |rows| Demand::About(rows.saturating_add(offset))),
    }
}
