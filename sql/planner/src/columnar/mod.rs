//! The choice between a row plan and the columnar engine.
//!
//! The engine is offered each query block twice: first only its FROM and WHERE, then the whole block. It always reads
//! whole tables or primary key ranges, so the list of scanned tables gives a lower bound of its cost. If that is below
//! the row plan's cost, the engine plans the block and reports the rest ([`ColumnarCost`]).
//!
//! Estimates can be far off. So whatever they say, the engine gets no block for which it needs more nested loops over
//! whole inputs than the row plan.

mod block;
mod row_order;
mod steering;

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use pg::{
    SessionSnapshot, Value,
    collation::Collator,
    eval::RowEnvironment,
    tree::{self, Expr, ExprKind, Query},
};

use crate::{
    cost,
    expression::as_subplan,
    logical::SubLink,
    plan::{
        ColumnId, ColumnarCost, ColumnarEngine, ColumnarMode, ColumnarPlan, ColumnarRefusal, ColumnarScan, Estimate,
        Node, NodeKind, Scalar, Scan, ScanColumn, SubplanKind,
    },
    state::PlannerState,
};

/// The cost of planning, creating and starting the columnar engine's operators, in microseconds. Every run pays it, also
/// of a prepared statement. It includes the hand-offs to the engine's threads and to the store's.
const STARTUP: f64 = 1200.0;
/// The startup cost that each scanned table adds to a columnar plan, including the cost of joining it, in microseconds.
const SCAN_STARTUP: f64 = 300.0;
/// The columnar engine's cost to plan a block, divided by the cube of its joins and subqueries, in microseconds. Each
/// pass visits all joins below each join, with all their columns.
const PLANNING: f64 = 0.5;
/// The columnar engine's cost to read one row, and to filter, join or aggregate it, in microseconds.
const INPUT_ROW: f64 = 0.025;
/// The width in bytes up to which a value adds nothing to the per-row cost `INPUT_ROW`. It is also the assumed width of
/// a column without statistics.
const NARROW_BYTES: f64 = 32.0;
/// The cost of passing one result value from the columnar engine to the row executor, in microseconds.
const OUTPUT_VALUE: f64 = 0.02;
/// The cost per byte of the columnar engine's result, in microseconds. Each byte is copied twice.
const OUTPUT_BYTE: f64 = 0.003;
/// The minimum number of input rows for the columnar engine. Smaller scans do not repay its startup cost.
const MIN_ROWS: f64 = 4000.0;
/// The maximum estimated result size for the columnar engine, which buffers its whole result. Larger results use the
/// row plan, which streams.
const MAX_OUTPUT_BYTES: f64 = 256e6;
/// The reason that EXPLAIN gives for a row plan that has won by its cost.
const ROW_PLAN_IS_CHEAPER: &str = "its estimated cost is lower";

/// What the parent plan node needs from a query block, for deciding whether to run the block on the columnar engine.
#[derive(Clone, Copy)]
pub(crate) struct BlockRequirements<'a> {
    /// The registers (value slots) that receive the result, one for each column of the query.
    pub columns: &'a [ColumnId],
    /// The approximate number of rows after which the consumer stops; `None` if it reads all.
    pub wanted_rows: Option<f64>,
    /// Whether using the columnar engine would require an extra sort, because the row-at-a-time plan returns its rows
    /// already in the wanted order.
    pub loses_order: bool,
    /// Whether the query block adds only a projection to its FROM and WHERE. The columnar engine is then not
    /// worthwhile, because it would have to convert the values to and from Arrow.
    pub only_projects: bool,
    /// Whether the block is the statement's own query, and has only a select list, FROM and WHERE.
    pub is_plain_result: bool,
}

/// Returns a columnar node to replace `row_plan`, if it is cheaper or `flaredb.columnar` is `force`. `query` supplies
/// the analysed query that `row_plan` computes.
pub(crate) fn choose_engine(
    state: &PlannerState,
    row_plan: &Node,
    offer: BlockRequirements,
    query: impl FnOnce() -> Option<Query>,
) -> Option<Node> {
    let (engine, mode) = state.request.columnar.filter(|(_, mode)| *mode != ColumnarMode::Off)?;
    let mode = steering::steered_mode(state, mode, row_plan)?;

    let rows = row_plan.estimate;
    let share = offer.wanted_rows.map_or(1.0, |wanted_rows| (wanted_rows / rows.rows).min(1.0));
    let row_cost = rows.startup + share * (rows.total - rows.startup);
    let is_forced = mode == ColumnarMode::Force;
    // A result that stays in batches is never converted to rows, so its size does not count.
    let stays_in_batches = mode == ColumnarMode::AutoForBatches && offer.is_plain_result;
    if !is_forced && (row_cost < STARTUP + SCAN_STARTUP || (offer.only_projects && !stays_in_batches)) {
        return None;
    }

    let RowPlanSummary { scans, init_cost, joins, nested_loops } = summarize(state, row_plan);
    let input_rows: f64 = scans.iter().map(|scan| input_rows(state, scan)).sum();
    if !is_forced && input_rows < MIN_ROWS {
        return None;
    }

    let width = state.estimator.width(offer.columns.iter().copied());
    let startup =
        STARTUP + PLANNING * (joins as f64).powi(3) + scans.iter().map(|scan| scan_cost(state, scan)).sum::<f64>();
    let converted_rows = if stays_in_batches { 0.0 } else { rows.rows };
    let total = startup + converted_rows * (offer.columns.len() as f64 * OUTPUT_VALUE + width * OUTPUT_BYTE);
    let lower_bound = Estimate { rows: rows.rows, width, startup, total };
    let lower_bound_cost = if offer.loses_order { cost::sort(lower_bound, offer.wanted_rows).total } else { total };

    // The engine wins if the rest of its work is at most the gap between the lower bound and the row plan's cost.
    let max_work = (row_cost + init_cost) * row_plan_risk_factor(state, &scans) - lower_bound_cost;
    let limit = (!is_forced).then_some(ColumnarCost { work: max_work, nested_loops });

    let outcome = if !is_forced && converted_rows * width > MAX_OUTPUT_BYTES {
        Err("the result is too large to buffer".into())
    } else if !is_forced && max_work < 0.0 {
        Err(ROW_PLAN_IS_CHEAPER.into())
    } else {
        offer_block(state, engine, query(), &scans, limit)
    };

    // This decision replaces the earlier ones about the block, and if it is accepted also those about its parts.
    let aliases = BTreeSet::from_iter(scans.iter().map(|scan| scan.alias.clone()));
    let mut refusals = state.columnar_refusals.borrow_mut();
    refusals
        .retain(|earlier| !(earlier.aliases == aliases || (outcome.is_ok() && earlier.aliases.is_subset(&aliases))));
    let AcceptedBlock { plan, arguments, work } = match outcome {
        Ok(block) => block,
        Err(reason) => {
            refusals.push(ColumnarRefusal { aliases, reason });
            return None;
        }
    };

    let columns = offer.columns.to_vec();
    let max_nested_loops = limit.map_or(usize::MAX, |limit| limit.nested_loops);
    let leaf = ColumnarScan { plan, arguments, columns, row_plan: row_plan.clone(), max_nested_loops };
    let estimate = Estimate { startup: startup + work, total: total + work, ..lower_bound };
    Some(Node::new(NodeKind::Columnar(leaf), estimate))
}

/// The engine's plan for a block.
struct AcceptedBlock {
    plan: Arc<dyn ColumnarPlan>,
    /// The expressions for the plan's parameters.
    arguments: Vec<Scalar>,
    /// The plan's [`ColumnarCost::work`].
    work: f64,
}

/// Returns the engine's plan for `query`, or the reason why there is none that stays within `limit`.
fn offer_block(
    state: &PlannerState,
    engine: &Arc<dyn ColumnarEngine>,
    query: Option<Query>,
    scans: &[&Scan],
    limit: Option<ColumnarCost>,
) -> Result<AcceptedBlock, Cow<'static, str>> {
    let runtime = state.request.runtime;
    let (block, arguments) =
        block::prepare(state, query.ok_or("the block cannot be separated from its query")?, scans)?;

    let plan = engine.accept(block);
    runtime.activate();
    let plan = plan.map_err(|error| error.message.clone())?;
    let Some(limit) = limit else { return Ok(AcceptedBlock { plan, arguments, work: 0.0 }) };

    let examples = Vec::from_iter(arguments.iter().map(|argument| example_value(state, argument)));
    let cost = plan.cost(&examples, &Arc::new(SessionSnapshot::clone(runtime.session_snapshot)));
    runtime.activate();
    let cost = cost.map_err(|error| error.message.clone())?;

    if cost.nested_loops > limit.nested_loops {
        return Err("the columnar engine would compare all pairs of rows".into());
    }
    if cost.work > limit.work {
        return Err(ROW_PLAN_IS_CHEAPER.into());
    }
    Ok(AcceptedBlock { plan, arguments, work: cost.work })
}

/// Returns the value that an argument of a block has in a typical run; NULL if it cannot be computed without an effect
/// or an error.
fn example_value(state: &PlannerState, argument: &Scalar) -> Value {
    let parameters = state.request.example_parameters;
    let is_unknown = |part: &Expr| match part.kind {
        ExprKind::Param(number) => number > parameters.len(),
        ExprKind::CoerceToDomain(..) => true,
        _ => false,
    };
    let (_, needs_session) = tree::behaviour(argument.expr());
    if needs_session || argument.expr().find(0, &mut |part, _| is_unknown(part).then_some(())).is_some() {
        return Value::Null;
    }
    argument.eval(&mut RowEnvironment::new(&[], parameters, state.request.runtime)).unwrap_or(Value::Null)
}

/// Returns the factor by which the row-at-a-time plan's cost is inflated before it is compared with the columnar cost.
/// It is 2 if the plan joins a table that has no sampled rows, because the join's row estimates are then guesses.
fn row_plan_risk_factor(state: &PlannerState, scans: &[&Scan]) -> f64 {
    let is_guessed = |scan: &&Scan| {
        (state.request.statistics)(&scan.table)
            .is_some_and(|statistics| statistics.drawn == 0 && statistics.summary.rows > 0)
    };
    if scans.len() > 1 && scans.iter().any(is_guessed) { 2.0 } else { 1.0 }
}

/// The parts of a row plan that matter for the choice, including those of its subplans and of the WITH queries that it
/// reads.
struct RowPlanSummary<'p> {
    scans: Vec<&'p Scan>,
    /// The cost of the subplans that run once, which the plan's own estimate leaves out.
    init_cost: f64,
    /// The number of joins and subplans.
    joins: usize,
    /// The number of joins and subplans that go through all rows of one input for each row of the other.
    nested_loops: usize,
}

fn summarize<'p>(state: &'p PlannerState, root: &'p Node) -> RowPlanSummary<'p> {
    let mut nodes = vec![root];
    let mut exprs = Vec::<&Expr>::new();
    let mut scans = Vec::new();
    let mut ctes = BTreeSet::new();
    let mut subplans = BTreeSet::new();
    let mut init_cost = 0.0;
    let mut joins = 0;
    let mut nested_loops = 0;

    while let Some(node) = nodes.pop() {
        joins += usize::from(matches!(*node.kind, NodeKind::NestedLoop(_) | NodeKind::HashJoin(_)));
        nested_loops += usize::from(is_nested_loop(node));
        match &*node.kind {
            NodeKind::Scan(scan) => scans.push(scan),
            NodeKind::CteScan(scan) if ctes.insert(scan.cte) => nodes.push(&state.ctes[scan.cte].root),
            // Reversed, so that the scans of partitions come out in the order in which the executor reads them.
            _ => nodes.extend(node.inputs().into_iter().rev()),
        }

        exprs.extend(node.exprs());
        while let Some(expr) = exprs.pop() {
            exprs.extend(expr.children());
            if let Some(id) = as_subplan(expr)
                && subplans.insert(id)
                && let SubLink::Planned { plan: subplan, .. } = &state.sublinks[id.0 as usize]
            {
                nodes.push(&subplan.root);
                nested_loops += usize::from(matches!(subplan.kind, SubplanKind::Any(_) | SubplanKind::All(_)));
                if subplan.outer_columns.is_empty() {
                    init_cost += subplan.root.estimate.total;
                }
                exprs.extend(subplan.kind.scalars().into_iter().map(|test| test.expr()));
            }
        }
    }
    RowPlanSummary { scans, init_cost, joins: joins + subplans.len(), nested_loops }
}

/// Returns whether `node` is a join that tests all inner rows for each outer row.
fn is_nested_loop(node: &Node) -> bool {
    match &*node.kind {
        NodeKind::NestedLoop(join) => matches!(*join.inner.kind, NodeKind::Materialize(_)),
        NodeKind::HashJoin(join) => join.keys.is_empty(),
        _ => false,
    }
}

/// Returns the columnar engine's estimated cost for one table scan. Wide columns cost extra, because the stores must
/// first decode them into their columnar cache, where they also evict other data.
fn scan_cost(state: &PlannerState, scan: &Scan) -> f64 {
    let widths = scan.columns.iter().map(|(column, _)| state.estimator.width([*column]));
    let wide_bytes: f64 = widths.filter(|bytes| *bytes > NARROW_BYTES).sum();
    SCAN_STARTUP + input_rows(state, scan) * (INPUT_ROW + wide_bytes * cost::BYTE)
}

/// Returns the estimated number of rows that the columnar engine reads for a scan. That is the whole table, unless the
/// first primary key column has constant bounds.
fn input_rows(state: &PlannerState, scan: &Scan) -> f64 {
    let first = scan.table.key.first().filter(|at| !scan.table.columns[**at].column_type.is_opaque());
    let key = scan.columns.iter().find(|(_, column)| Some(*column) == first.copied().map(ScanColumn::Column));
    let is_bound = |condition: &&Expr| key.is_some_and(|(key, _)| state.estimator.columns(condition).iter().eq([key]));
    // The engine cannot bound a scan by a comparison of collation keys.
    let compares_keys = |condition: &Expr| condition.find(0, &mut |part, _| Collator::of_key(part).map(drop)).is_some();
    let bounds = scan.index_conditions().iter().filter(is_bound).filter(|candidate| !compares_keys(candidate));
    let bounds = Vec::from_iter(bounds.cloned());
    let rows = (state.request.statistics)(&scan.table).map_or(0, |statistics| statistics.summary.rows);
    rows as f64 * state.estimator.selectivity(&bounds)
}
