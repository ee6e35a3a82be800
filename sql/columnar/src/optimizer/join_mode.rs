//! Chooses for each hash join whether its smaller input is broadcast to all partitions on all nodes, or both inputs are
//! partitioned by the key. Only a partitioned join can spill.
//!
//! DataFusion has no join hints. So [`mark_partitioned`] puts a repartition above the left input of a logical join, and
//! the physical rule [`PartitionedJoins`] turns that mark into the join's mode.

use std::sync::Arc;

use datafusion::{
    common::{
        Result,
        tree_node::{Transformed, TransformedResult, TreeNode},
    },
    config::ConfigOptions,
    logical_expr::{JoinType, LogicalPlan, Partitioning, Repartition},
    physical_optimizer::PhysicalOptimizerRule,
    physical_plan::{
        ExecutionPlan,
        joins::{HashJoinExec, PartitionMode},
        projection::ProjectionExec,
        repartition::RepartitionExec,
    },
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

/// Makes the joins that [`mark_partitioned`] has marked partitioned. It must run before any rule adds repartitions.
#[derive(Debug)]
pub struct PartitionedJoins;

/// Returns a join's left input without its mark; `None` if it has none. DataFusion may have put a projection of the
/// join's keys above the mark.
fn without_mark(input: &Arc<dyn ExecutionPlan>) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let Some(projection) = input.downcast_ref::<ProjectionExec>() else {
        return Ok(input.downcast_ref::<RepartitionExec>().map(|mark| Arc::clone(mark.input())));
    };
    let rebuild = |input| Ok(Arc::new(ProjectionExec::try_new(projection.expr().to_vec(), input)?) as _);
    without_mark(projection.input())?.map(rebuild).transpose()
}

impl PhysicalOptimizerRule for PartitionedJoins {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _config: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        let partition = |node: Arc<dyn ExecutionPlan>| {
            let Some(join) = node.downcast_ref::<HashJoinExec>() else { return Ok(Transformed::no(node)) };
            let Some(left) = without_mark(join.left())? else { return Ok(Transformed::no(node)) };
            let builder = join.builder().with_partition_mode(PartitionMode::Partitioned);
            let builder = builder.with_new_children(vec![left, Arc::clone(join.right())])?;
            Ok(Transformed::yes(Arc::new(builder.recompute_properties().build()?) as _))
        };
        plan.transform_up(partition).data()
    }

    fn name(&self) -> &str {
        "PartitionedJoins"
    }

    fn schema_check(&self) -> bool {
        true
    }
}
