//! Plans joins. All partitions share one hash table of the left input, unless `optimizer::join_mode` has marked the
//! join as partitioned.

use std::sync::Arc;

use arrow::datatypes::Schema;
use datafusion::{
    common::{DFSchema, Result},
    logical_expr::{Expr, Join, JoinType, LogicalPlan, expr_rewriter::unnormalize_col, ident},
    physical_plan::{
        ExecutionPlan,
        joins::{
            CrossJoinExec, HashJoinExec, NestedLoopJoinExec, PartitionMode,
            utils::{JoinFilter, build_join_schema},
        },
    },
};

use super::{PhysicalPlanner, positions_of, stream::RowStream};
use crate::state;

impl PhysicalPlanner {
    /// Plans a join that returns at least the columns `outputs`, and if possible no others.
    pub(super) fn plan_join(&mut self, join: &Join, outputs: &[String]) -> Result<RowStream> {
        let (left, mode) = match &*join.left {
            LogicalPlan::Repartition(mark) => (&*mark.input, PartitionMode::Partitioned),
            other => (other, PartitionMode::CollectLeft),
        };
        let left = self.plan(left)?;
        let right = self.plan(&join.right)?;
        if join.on.is_empty() {
            return plan_nested_loop(join, &left.gather(), &right, outputs);
        }

        let (mut left, left_key) = self.add_key_columns(left, join.on.iter().map(|(key, _)| key))?;
        let (mut right, right_key) = self.add_key_columns(right, join.on.iter().map(|(_, key)| key))?;
        let key_pairs =
            left_key.iter().zip(&right_key).map(|(one, other)| Ok((left.column(one)?, right.column(other)?)));
        let key_pairs = key_pairs.collect::<Result<_>>()?;

        if mode == PartitionMode::Partitioned {
            left = left.partition_by(left_key, self.partitions)?;
            right = right.partition_by(right_key, self.partitions)?;
        } else {
            left = left.gather();
        }

        let operator = HashJoinExec::try_new(
            Arc::clone(&left.operator),
            Arc::clone(&right.operator),
            key_pairs,
            compile_filter(join, &left, &right)?,
            &join.join_type,
            output_positions(join, &left, &right, outputs)?,
            mode,
            join.null_equality,
            join.null_aware,
        )?;

        // The rows of an input stay in their partitions. Rows in which the join fills its columns with NULLs do not.
        let hash_keys = match (join.join_type, mode) {
            (JoinType::Inner, PartitionMode::Partitioned) => [left.hash_keys, right.hash_keys].concat(),
            (JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti, PartitionMode::Partitioned) => left.hash_keys,
            (JoinType::Inner | JoinType::Right | JoinType::RightSemi | JoinType::RightAnti, _) => right.hash_keys,
            _ => Vec::new(),
        };
        Ok(RowStream { hash_keys, ..RowStream::new(Arc::new(operator)) })
    }

    /// Adds a column to `input` for each of `keys` that is computed. Returns the names of all the keys' columns.
    fn add_key_columns<'e>(
        &mut self,
        input: RowStream,
        keys: impl Iterator<Item = &'e Expr>,
    ) -> Result<(RowStream, Vec<String>)> {
        let mut exprs = Vec::from_iter(input.operator.schema().fields().iter().map(|field| ident(field.name())));
        let mut names = Vec::new();
        for key in keys {
            if let Expr::Column(column) = key {
                names.push(column.name.clone());
                continue;
            }

            // None of the binder's names starts with `#`.
            self.computed_key_count += 1;
            let name = format!("#key{}", self.computed_key_count);
            exprs.push(key.clone().alias(&name));
            names.push(name);
        }
        Ok((input.project(&exprs)?, names))
    }
}

fn plan_nested_loop(join: &Join, left: &RowStream, right: &RowStream, outputs: &[String]) -> Result<RowStream> {
    let filter = compile_filter(join, left, right)?;
    let projection = output_positions(join, left, right, outputs)?;
    let left = Arc::clone(&left.operator);
    let right = Arc::clone(&right.operator);

    let operator: Arc<dyn ExecutionPlan> = if filter.is_none() && join.join_type == JoinType::Inner {
        Arc::new(CrossJoinExec::new(left, right))
    } else {
        Arc::new(NestedLoopJoinExec::try_new(left, right, filter, &join.join_type, projection)?)
    };
    Ok(RowStream::new(operator))
}

fn output_positions(
    join: &Join,
    left: &RowStream,
    right: &RowStream,
    outputs: &[String],
) -> Result<Option<Vec<usize>>> {
    let (schema, _) = build_join_schema(&left.operator.schema(), &right.operator.schema(), &join.join_type);
    positions_of(outputs, &schema)
}

/// Compiles the condition that a join tests besides its keys.
fn compile_filter(join: &Join, left: &RowStream, right: &RowStream) -> Result<Option<JoinFilter>> {
    let Some(condition) = &join.filter else { return Ok(None) };
    let columns = condition.column_refs();

    let mut fields = Vec::new();
    let mut positions = [Vec::new(), Vec::new()];
    for (input, positions) in [left, right].into_iter().zip(&mut positions) {
        for (at, field) in input.operator.schema().fields().iter().enumerate() {
            if columns.iter().any(|column| column.name == *field.name()) {
                fields.push(Arc::clone(field));
                positions.push(at);
            }
        }
    }

    let schema = Arc::new(Schema::new(fields));
    let logical_schema = DFSchema::try_from(Arc::clone(&schema))?;
    let test = state::physical_expr(&unnormalize_col(condition.clone()), &logical_schema)?;

    let [left_positions, right_positions] = positions;
    Ok(Some(JoinFilter::new(test, JoinFilter::build_column_indices(left_positions, right_positions), schema)))
}
