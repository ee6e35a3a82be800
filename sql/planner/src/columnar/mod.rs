//! The choice between a row plan and the columnar engine.
//!
//! The engine is offered each query block twice: first only its FROM and WHERE, then the whole block. It always reads
//! whole tables or primary key ranges, and uses hash joins. So its cost can be estimated from the list of scanned
//! tables, without building a columnar plan.

mod block;
mod row_order;

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use pg::{
    collation::Collator,
    eval::as_column,
    tree::{Expr, Query},
};

use crate::{
    cost,
    expression::{as_equality, as_subplan},
    logical::SubLink,
    plan::{
        Access, ColumnId, ColumnarEngine, ColumnarMode, ColumnarPlan, ColumnarRefusal, ColumnarScan, Estimate, Node,
        NodeKind, Scalar, Scan, ScanColumn,
    },
    state::PlannerState,
};

/// The cost of creating and starting the columnar engine's operators, in microseconds.
const STARTUP: f64 = 500.0;
/// The startup cost that each scanned table adds to a columnar plan, including the cost of joining it, in microseconds.
const SCAN_STARTUP: f64 = 300.0;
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

    let rows = row_plan.estimate;
    let share = offer.wanted_rows.map_or(1.0, |wanted_rows| (wanted_rows / rows.rows).min(1.0));
    let row_cost = rows.startup + share * (rows.total - rows.startup);
    let is_forced = mode == ColumnarMode::Force;
    // A result that stays in batches is never converted to rows, so its size does not count.
    let stays_in_batches = mode == ColumnarMode::AutoForBatches && offer.is_plain_result;
    if !is_forced && (row_cost < STARTUP + SCAN_STARTUP || (offer.only_projects && !stays_in_batches)) {
        return None;
    }

    let (scans, init_cost) = scans_below(state, row_plan);
    let input_rows: f64 = scans.iter().map(|scan| input_rows(state, scan)).sum();
    let width = state.estimator.width(offer.columns.iter().copied());
    let startup = STARTUP + scans.iter().map(|scan| scan_cost(state, scan)).sum::<f64>();
    let converted_rows = if stays_in_batches { 0.0 } else { rows.rows };
    let total = startup + converted_rows * (offer.columns.len() as f64 * OUTPUT_VALUE + width * OUTPUT_BYTE);
    let estimate = Estimate { rows: rows.rows, width, startup, total };
    let own_cost = if offer.loses_order { cost::sort(estimate, offer.wanted_rows).total } else { total };

    let accepted = if is_forced {
        offer_block(state, engine, query(), &scans)
    } else if input_rows < MIN_ROWS {
        return None;
    } else if converted_rows * width > MAX_OUTPUT_BYTES {
        Err("the result is too large to buffer".into())
    } else if scans.iter().any(|scan| joins_by_range(scan)) {
        Err("a join uses a range of an index".into())
    } else if own_cost > (row_cost + init_cost) * row_plan_risk_factor(state, &scans) {
        Err("its estimated cost is lower".into())
    } else {
        offer_block(state, engine, query(), &scans)
    };

    // This decision replaces the earlier ones about the block, and if it is accepted also those about its parts.
    let aliases = BTreeSet::from_iter(scans.iter().map(|scan| scan.alias.clone()));
    let mut refusals = state.columnar_refusals.borrow_mut();
    refusals
        .retain(|earlier| !(earlier.aliases == aliases || (accepted.is_ok() && earlier.aliases.is_subset(&aliases))));
    let (plan, arguments) = match accepted {
        Ok(block) => block,
        Err(reason) => {
            refusals.push(ColumnarRefusal { aliases, reason });
            return None;
        }
    };

    let leaf = ColumnarScan { plan, arguments, columns: offer.columns.to_vec(), row_plan: row_plan.clone() };
    Some(Node::new(NodeKind::Columnar(leaf), estimate))
}

/// The engine's plan for a block, with the expressions for its parameters.
type AcceptedBlock = (Arc<dyn ColumnarPlan>, Vec<Scalar>);

/// Returns the engine's plan for `query`, or the reason why there is none.
fn offer_block(
    state: &PlannerState,
    engine: &Arc<dyn ColumnarEngine>,
    query: Option<Query>,
    scans: &[&Scan],
) -> Result<AcceptedBlock, Cow<'static, str>> {
    let (block, arguments) =
        block::prepare(state, query.ok_or("the block cannot be separated from its query")?, scans)?;
    let plan = engine.accept(block);
    state.request.runtime.activate();
    Ok((plan.map_err(|error| error.message.clone())?, arguments))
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

/// Returns the scans of a plan, including its subplans and the WITH queries that it reads. Also returns the cost of the
/// subplans that run once, which the plan's own estimate leaves out.
fn scans_below<'p>(state: &'p PlannerState, root: &'p Node) -> (Vec<&'p Scan>, f64) {
    let mut nodes = vec![root];
    let mut exprs = Vec::<&Expr>::new();
    let mut scans = Vec::new();
    let mut ctes = BTreeSet::new();
    let mut subplans = BTreeSet::new();
    let mut init_cost = 0.0;

    while let Some(node) = nodes.pop() {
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
                if subplan.outer_columns.is_empty() {
                    init_cost += subplan.root.estimate.total;
                }
                exprs.extend(subplan.kind.scalars().into_iter().map(|test| test.expr()));
            }
        }
    }
    (scans, init_cost)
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

/// Returns whether the scan is the inner side of a range join: its index bounds depend on the outer row, but not
/// through an equality. The columnar engine cannot hash such a join, and would compare every pair of rows.
fn joins_by_range(scan: &Scan) -> bool {
    let reads_row = |expr: &Expr| expr.find(0, &mut |part, _| as_column(part)).is_some();
    let bounds = match &scan.access {
        Access::Index(index) => index.bounds.scalars(),
        Access::KeySet(set) => set.scalars(),
        Access::Nearest(_) => Vec::new(),
    };
    let mut equalities = scan.index_conditions().iter().filter_map(as_equality);
    bounds.iter().any(|bound| reads_row(bound.expr()))
        && !equalities.any(|(left, right, _)| reads_row(left) && reads_row(right))
}
