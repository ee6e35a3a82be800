//! The output of a physical operator with what the planner knows about its rows, and the operators that rearrange them.

use std::sync::Arc;

use datafusion::{
    common::{DFSchema, Result},
    logical_expr::{Expr, SortExpr, expr_rewriter::unnormalize_col},
    physical_expr::{LexOrdering, PhysicalExpr, PhysicalSortExpr, expressions::Column},
    physical_plan::{
        ExecutionPlan, ExecutionPlanProperties, Partitioning,
        coalesce_partitions::CoalescePartitionsExec,
        projection::ProjectionExec,
        repartition::RepartitionExec,
        sorts::{sort::SortExec, sort_preserving_merge::SortPreservingMergeExec},
    },
};

use super::barrier::{ASCENDING, PropertyBarrier};
use crate::{expression::without_alias, state};

/// The rows of a physical operator. Columns are identified by their names, which are unique in a plan.
#[derive(Clone)]
pub(super) struct RowStream {
    pub operator: Arc<dyn ExecutionPlan>,
    /// The leading columns of a primary key, if each partition has the rows of a scan in their order.
    pub key_order: Vec<String>,
    /// Each list of columns whose hash has chosen the rows' partitions.
    pub hash_keys: Vec<Vec<String>>,
}

impl RowStream {
    /// Returns the rows of `operator`, about which nothing is known.
    pub fn new(operator: Arc<dyn ExecutionPlan>) -> Self {
        RowStream { operator, key_order: Vec::new(), hash_keys: Vec::new() }
    }

    pub fn is_single_partition(&self) -> bool {
        self.operator.output_partitioning().partition_count() == 1
    }

    /// Returns the schema with which to compile an expression whose columns have no qualifiers.
    pub fn schema(&self) -> Result<DFSchema> {
        DFSchema::try_from(self.operator.schema())
    }

    pub fn compile(&self, expr: &Expr) -> Result<Arc<dyn PhysicalExpr>> {
        state::physical_expr(&unnormalize_col(expr.clone()), &self.schema()?)
    }

    pub fn column(&self, name: &str) -> Result<Arc<dyn PhysicalExpr>> {
        Ok(Arc::new(Column::new_with_schema(name, &self.operator.schema())?))
    }

    /// Returns the operator behind a barrier, which declares the first `sorted_columns` of the key order.
    pub fn behind_barrier(&self, sorted_columns: usize) -> Result<Arc<dyn ExecutionPlan>> {
        let schema = self.operator.schema();
        let order = self.key_order[..sorted_columns].iter().map(|name| schema.index_of(name));
        Ok(Arc::new(PropertyBarrier::try_new(Arc::clone(&self.operator), order.collect::<Result<_, _>>()?)?))
    }

    /// Computes `exprs`, which are columns or have aliases.
    pub fn project(self, exprs: &[Expr]) -> Result<Self> {
        let schema = self.operator.schema();
        let names = exprs.iter().map(|expr| expr.try_as_col().map(|column| &column.name));
        if names.eq(schema.fields().iter().map(|field| Some(field.name()))) {
            return Ok(self);
        }

        let operator = ProjectionExec::try_new(self.compile_named(exprs)?, Arc::clone(&self.operator))?;
        Ok(RowStream {
            operator: Arc::new(operator),
            key_order: self.key_order.iter().map_while(|name| output_name(exprs, name)).collect(),
            hash_keys: self.hash_keys_among(exprs),
        })
    }

    pub fn compile_named(&self, exprs: &[Expr]) -> Result<Vec<(Arc<dyn PhysicalExpr>, String)>> {
        exprs.iter().map(|expr| Ok((self.compile(expr)?, expr.qualified_name().1))).collect()
    }

    /// Returns those hash keys whose columns are all among `exprs`, under the names that they have there.
    pub fn hash_keys_among(&self, exprs: &[Expr]) -> Vec<Vec<String>> {
        self.hash_keys.iter().filter_map(|key| key.iter().map(|name| output_name(exprs, name)).collect()).collect()
    }

    /// Returns all rows as one partition, in any order.
    pub fn gather(self) -> Self {
        if self.is_single_partition() {
            return self;
        }
        RowStream::new(Arc::new(CoalescePartitionsExec::new(self.operator)))
    }

    /// Divides the rows into `partitions` by the hash of `keys`.
    pub fn shuffle(&self, keys: Vec<Arc<dyn PhysicalExpr>>, partitions: usize) -> Result<Self> {
        let shuffle = RepartitionExec::try_new(self.behind_barrier(0)?, Partitioning::Hash(keys, partitions))?;
        Ok(RowStream::new(Arc::new(shuffle)))
    }

    /// Divides the rows into `partitions` by the hash of the columns `key`, unless they already are.
    pub fn partition_by(self, key: Vec<String>, partitions: usize) -> Result<Self> {
        if self.hash_keys.contains(&key) {
            return Ok(self);
        }
        let columns = key.iter().map(|name| self.column(name)).collect::<Result<_>>()?;
        Ok(RowStream { hash_keys: vec![key], ..self.shuffle(columns, partitions)? })
    }

    /// Sorts each partition, and keeps at most `fetch` rows of it.
    pub fn sort_partitions(&self, keys: &[SortExpr], fetch: Option<usize>) -> Result<Self> {
        let Some(ordering) = self.ordering(keys)? else { return self.behind_barrier(0).map(RowStream::new) };

        // The sort passes on rows whose order the barrier declares.
        let is_key_column = |(at, key): (usize, &SortExpr)| {
            let name = key.expr.try_as_col().map(|column| &column.name);
            name.is_some() && name == self.key_order.get(at) && key.asc && key.nulls_first == ASCENDING.nulls_first
        };
        let sorted_columns = if keys.iter().enumerate().all(is_key_column) { keys.len() } else { 0 };

        let sort = SortExec::new(ordering, self.behind_barrier(sorted_columns)?);
        Ok(RowStream::new(Arc::new(sort.with_preserve_partitioning(true).with_fetch(fetch))))
    }

    /// Returns all rows as one sorted partition, or the first `fetch` of them.
    pub fn sort(&self, keys: &[SortExpr], fetch: Option<usize>) -> Result<Self> {
        let runs = self.sort_partitions(keys, fetch)?;
        if runs.is_single_partition() {
            return Ok(runs);
        }

        let Some(ordering) = self.ordering(keys)? else { return Ok(runs.gather()) };
        let merge = SortPreservingMergeExec::new(ordering, runs.operator).with_fetch(fetch);
        Ok(RowStream::new(Arc::new(merge)))
    }

    fn ordering(&self, keys: &[SortExpr]) -> Result<Option<LexOrdering>> {
        let compile = |key: &SortExpr| {
            let options = arrow::compute::SortOptions::new(!key.asc, key.nulls_first);
            Ok(PhysicalSortExpr::new(self.compile(&key.expr)?, options))
        };
        Ok(LexOrdering::new(keys.iter().map(compile).collect::<Result<Vec<_>>>()?))
    }
}

/// Returns the name under which `exprs` return the column `name` unchanged.
pub(super) fn output_name(exprs: &[Expr], name: &str) -> Option<String> {
    let is_copy = |expr: &&Expr| without_alias(expr).try_as_col().is_some_and(|column| column.name == name);
    exprs.iter().find(is_copy).map(|expr| expr.qualified_name().1)
}
