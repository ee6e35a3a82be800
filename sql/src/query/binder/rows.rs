//! A query's clauses behind FROM and WHERE, by `pg` over the rows that are left: for what no operator of DataFusion does.
//!
//! ```text
//!   SELECT k, percentile_cont(0.5) WITHIN GROUP (ORDER BY v) FROM big WHERE v > 3 GROUP BY k
//!
//!   Rows: by PostgreSQL's functions          groups, sorts, numbers, limits
//!     Projection: k, v                       what the clauses read
//!       Filter, Scan
//! ```
//!
//! All rows are in memory then, [`MAX_BYTES`] of them.

use std::{
    any::Any,
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    datatypes::{Schema, SchemaRef},
};
use async_trait::async_trait;
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::ColumnType,
};
use datafusion::{
    catalog::Session,
    common::{DFSchema, DFSchemaRef, Result, tree_node::TreeNodeRecursion},
    execution::{SendableRecordBatchStream, TaskContext},
    logical_expr::{
        Expr as Df, Extension, LogicalPlan, LogicalPlanBuilder, UserDefinedLogicalNode, UserDefinedLogicalNodeCore,
        physical_planning_context::PhysicalPlanningContext,
    },
    physical_expr::{Distribution, EquivalenceProperties, PhysicalExpr},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, InputDistributionRequirements, Partitioning, PlanProperties,
        ReplaceChildrenOptions,
        execution_plan::{Boundedness, ChildrenPropertiesMode, EmissionType},
        stream::RecordBatchStreamAdapter,
    },
    physical_planner::{ExtensionPlanner, PhysicalPlanner},
};
use futures::{StreamExt, stream};
use pg::{
    Computation,
    tree::{self, Expr, ExprKind, FromItem, Query},
};

use super::{
    Binder, Bound, column,
    expr::Leaves,
    from::barrier,
    function::{columns_of, rows_of},
    held::{Held, field, form_of},
    planned, refused,
};
use crate::{memory, query::failure::external, row_engine::MAX_BYTES};

impl Binder<'_> {
    /// Every clause behind WHERE may be one of DataFusion's.
    pub(super) fn has_operators(query: &Query) -> bool {
        !query.distinct_on && !query.with_ties && query.grouping_sets.is_empty() && !query.has_target_srfs()
    }

    /// What the query makes of the rows of `plan`.
    pub(super) fn by_rows(&mut self, query: &Query, plan: LogicalPlanBuilder) -> SqlResult<Bound> {
        let mut rest = Query {
            relations: Vec::new(),
            from: vec![FromItem::Relation(0)],
            filter: None,
            set_op: None,
            ctes: Vec::new(),
            params: Vec::new(),
            notices: Vec::new(),
            minmax: None,
            ..query.clone()
        };
        self.context.statement.recall_functions();
        let (volatile, asks) = rest
            .targets
            .iter()
            .map(|target| tree::behaviour(&target.expr))
            .fold((tree::Volatility::Immutable, false), |(volatile, asks), (other, others)| {
                (volatile.max(other), asks || others)
            });
        if asks || volatile == tree::Volatility::Volatile {
            return Err(refused("such a function"));
        }
        // A subquery comes as a column of the input rows. A group may have no such row, or other keys than that row.
        let has_totals = query.grouped && (query.group.is_empty() || !query.grouping_sets.is_empty());
        if has_totals && rest.exprs().into_iter().any(has_subquery_over_groups) {
            return Err(refused("a subquery beside such aggregates"));
        }
        let frames = query.windows.iter().flat_map(|window| [&window.frame.start, &window.frame.end]);
        if frames.chain([&query.limit, &query.offset]).flatten().any(|count| count.as_const().is_none()) {
            return Err(refused("a LIMIT or a frame that is computed"));
        }
        let mut leaves = Leaves { binder: self, found: Vec::new() };
        for expr in rest.exprs_mut() {
            leaves.take(expr)?;
        }
        let found = leaves.found;
        rest.relations =
            vec![tree::given(found.iter().map(|(leaf, _)| tree::column("", leaf.ty, leaf.typmod)).collect())];
        let shown = query.targets.iter().filter(|target| !target.junk);
        let forms = shown.clone().map(|target| form_of(target.expr.ty)).collect::<SqlResult<Vec<ColumnType>>>()?;
        let computation = Arc::new(Computation::new(rest, self.context.statement, self.context.facts)?);
        let (plan, given) = self.projected(plan, found.into_iter().map(|(_, held)| held).collect())?;
        let names: Vec<String> = shown
            .clone()
            .map(|target| self.name(if target.name.is_empty() { "value" } else { &target.name }))
            .collect();
        let fields: Vec<_> = names.iter().zip(&forms).map(|(name, form)| field(name, *form)).collect();
        let schema = DFSchema::try_from(Schema::new(fields)).map_err(planned)?;
        let columns = names.iter().zip(&forms).map(|(name, form)| Held { expr: column(name), form: *form }).collect();
        let node = ByRows {
            input: plan.build().map_err(planned)?,
            work: Arc::new(Work { computation, given: given.iter().map(|held| held.form).collect(), forms }),
            schema: Arc::new(schema),
        };
        let plan = LogicalPlanBuilder::from(LogicalPlan::Extension(Extension { node: Arc::new(node) }));
        // DataFusion pushes a false condition below this node, which gives its totals all the same.
        let plan = if has_totals && self.levels.len() > 1 { barrier(plan)? } else { plan };
        Ok(Bound { plan: plan.build().map_err(planned)?, columns })
    }
}

fn has_subquery_over_groups(expr: &Expr) -> bool {
    match expr.kind {
        ExprKind::SubLink(_) => true,
        ExprKind::Agg(_) => false,
        _ => expr.children().into_iter().any(has_subquery_over_groups),
    }
}

/// What is done with the rows.
#[derive(Debug)]
struct Work {
    computation: Arc<Computation>,
    /// Forms of the rows that come, and of those that go.
    given: Vec<ColumnType>,
    forms: Vec<ColumnType>,
}

impl PartialEq for Work {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.computation, &other.computation)
    }
}

impl Eq for Work {}

impl Hash for Work {
    fn hash<H: Hasher>(&self, state: &mut H) {
        Arc::as_ptr(&self.computation).hash(state);
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct ByRows {
    input: LogicalPlan,
    work: Arc<Work>,
    schema: DFSchemaRef,
}

impl PartialOrd for ByRows {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.input.partial_cmp(&other.input)
    }
}

impl UserDefinedLogicalNodeCore for ByRows {
    fn name(&self) -> &str {
        "Rows"
    }
    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.input]
    }
    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }
    fn expressions(&self) -> Vec<Df> {
        Vec::new()
    }
    fn fmt_for_explain(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("Rows: by PostgreSQL's functions")
    }
    fn with_exprs_and_inputs(&self, _exprs: Vec<Df>, mut inputs: Vec<LogicalPlan>) -> Result<Self> {
        Ok(ByRows { input: inputs.swap_remove(0), ..self.clone() })
    }
    /// All of them, in their order.
    fn necessary_children_exprs(&self, _output: &[usize]) -> Option<Vec<Vec<usize>>> {
        Some(vec![(0..self.input.schema().fields().len()).collect()])
    }
}

/// Makes the operator of a query that `pg` runs over its rows.
pub struct RowsPlanner;

#[async_trait]
impl ExtensionPlanner for RowsPlanner {
    async fn plan_extension(
        &self,
        _planner: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        _logical_inputs: &[&LogicalPlan],
        physical_inputs: &[Arc<dyn ExecutionPlan>],
        _session: &dyn Session,
        _context: &PhysicalPlanningContext,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let (Some(node), [input]) = ((node.as_any() as &dyn Any).downcast_ref::<ByRows>(), physical_inputs) else {
            return Ok(None);
        };
        Ok(Some(Arc::new(RowsExec::new(Arc::clone(input), Arc::clone(&node.work), Arc::clone(node.schema.inner())))))
    }
}

#[derive(Debug)]
struct RowsExec {
    input: Arc<dyn ExecutionPlan>,
    work: Arc<Work>,
    schema: SchemaRef,
    properties: Arc<PlanProperties>,
}

impl RowsExec {
    fn new(input: Arc<dyn ExecutionPlan>, work: Arc<Work>, schema: SchemaRef) -> Self {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::clone(&schema)),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Final,
            Boundedness::Bounded,
        );
        RowsExec { input, work, schema, properties: Arc::new(properties) }
    }
}

impl DisplayAs for RowsExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("Rows: by PostgreSQL's functions, in memory")
    }
}

impl ExecutionPlan for RowsExec {
    fn name(&self) -> &str {
        "Rows"
    }
    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }
    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }
    fn input_distribution_requirements(&self) -> InputDistributionRequirements {
        InputDistributionRequirements::new(vec![Distribution::SinglePartition])
    }
    fn replace_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
        _options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let input = children.swap_remove(0);
        Ok(Arc::new(RowsExec::new(input, Arc::clone(&self.work), Arc::clone(&self.schema))))
    }
    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        self.replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
    }
    fn apply_expressions(
        &self,
        _f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }
    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let mut input = self.input.execute(partition, context)?;
        let (work, schema) = (Arc::clone(&self.work), Arc::clone(&self.schema));
        let batch = stream::once(async move {
            let (mut rows, mut bytes) = (Vec::new(), 0_usize);
            while let Some(batch) = input.next().await.transpose()? {
                bytes += batch.get_array_memory_size();
                if bytes > MAX_BYTES {
                    return Err(external(too_many()));
                }
                rows.extend(rows_of(batch.columns(), &work.given, batch.num_rows()).map_err(external)?);
            }
            let rows = memory::bounded(None, || work.computation.run(rows))
                .map_err(|error| external(SqlError::from(error)))?;
            let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
            let columns = columns_of(rows, &work.forms).map_err(external)?;
            Ok(RecordBatch::try_new_with_options(schema, columns, &options)?)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), batch)))
    }
}

fn too_many() -> SqlError {
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many rows for a statement of this form")
        .with_detail(format!("They are held in memory, {} MiB at most.", MAX_BYTES >> 20))
        .with_hint("docs/sql.md says which forms run over tables of any size.")
}
