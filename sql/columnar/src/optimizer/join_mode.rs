//! Chooses for each hash join whether its smaller input is broadcast to all partitions on all nodes, or both inputs are
//! partitioned by the key. Only a partitioned join can spill.
//!
//! A logical join has no mode. So [`mark_partitioned`] puts a repartition above its left input, which `physical` reads.

use std::sync::Arc;

use datafusion::{
    common::{
        Result,
        tree_node::{Transformed, TransformedResult, TreeNode},
    },
    logical_expr::{JoinType, LogicalPlan, Partitioning, Repartition},
};

use crate::{estimate::Estimate, join_runner::HASH_ENTRY_BYTES};

/// The cost of sending a row to a node and adding it to its hash table, in units of partitioning and sending a row.
const BROADCAST_ROW_COST: f64 = 1.5;
/// The most rows that are broadcast to several nodes. Each builds their hash table on one thread.
const MOST_BROADCAST_ROWS: f64 = 1e6;
/// The assumed size of a value that has no fixed width, in bytes.
const VARIABLE_WIDTH_BYTES: usize = 32;

/// Marks the joins that should be partitioned over `node_count` nodes, and those whose hash table is estimated to
/// exceed `most_bytes`. Otherwise inputs below `least_rows` are broadcast if the type of the join allows it.
pub fn mark_partitioned(
    plan: LogicalPlan,
    node_count: usize,
    least_rows: f64,
    most_bytes: usize,
) -> Result<LogicalPlan> {
    let rows = |plan: &LogicalPlan| Estimate::of(plan).map_or(0.0, |estimate| estimate.rows);
    let mark = |node| match node {
        LogicalPlan::Join(mut join) if !join.on.is_empty() && !join.null_aware => {
            use JoinType::{Inner, Right, RightAnti, RightMark, RightSemi};
            let left = rows(&join.left);
            let widths = join.left.schema().fields().iter().map(|field| field.data_type().primitive_width());
            let row_bytes = HASH_ENTRY_BYTES + widths.map(|width| width.unwrap_or(VARIABLE_WIDTH_BYTES)).sum::<usize>();

            // If a join returns left rows without a match, no single node can tell which those are.
            let suits_nodes = || {
                !matches!(join.join_type, Inner | Right | RightSemi | RightAnti | RightMark)
                    || left > MOST_BROADCAST_ROWS
                    || (left >= least_rows && left * node_count as f64 * BROADCAST_ROW_COST > left + rows(&join.right))
            };

            if left * row_bytes as f64 >= most_bytes as f64 || (node_count > 1 && suits_nodes()) {
                let partitioning_scheme = Partitioning::RoundRobinBatch(1);
                join.left = Arc::new(LogicalPlan::Repartition(Repartition { input: join.left, partitioning_scheme }));
            }
            Ok(Transformed::yes(LogicalPlan::Join(join)))
        }
        other => Ok(Transformed::no(other)),
    };
    plan.transform_down(mark).data()
}
