//! The planner's last pass: determines which columns each plan node outputs, and numbers the nodes.

use pg::tree::Expr;

use crate::{
    deferred_columns::defer_below_limit,
    expression::{Columns, as_subplan},
    logical::{ColumnUsage, SubLink, no_rows},
    plan::{Append, Branch, ColumnId, Node, NodeKind, Plan, PlanColumn, Subplan, SubplanKind},
    state::PlannerState,
};

/// Completes the plan of a statement. [`resolve_columns`] must already have run on its subplans and WITH queries.
pub(crate) fn finalize(state: PlannerState, Branch { node: mut root, columns: output }: Branch) -> Plan {
    resolve_columns(&state, &mut root, &output);
    let PlannerState { request, columns, sublinks, mut ctes, inlined_mentions, columnar_refusals, .. } = state;

    let subplans = sublinks.iter().map(|_| unused_subplan()).collect();
    let mut numbering = PlanNumberer { sublinks, subplans, columns, node_count: 0 };
    numbering.visit(&mut root);
    for cte in &mut ctes {
        numbering.visit(&mut cte.root);
    }
    let PlanNumberer { subplans, columns, node_count, .. } = numbering;

    let plan = Plan {
        root,
        output,
        columns,
        subplans,
        ctes,
        node_count,
        read_ranges: Default::default(),
        nextval_batch_node: None,
        inlined_mentions,
        columnar_refusals: columnar_refusals.into_inner(),
        steering: request.steering.clone(),
    };
    Plan { read_ranges: plan.collect_read_ranges().into(), nextval_batch_node: plan.find_nextval_batch_node(), ..plan }
}

/// Returns an empty subplan. It stands in for a subquery that was optimised away, so that the later subplan ids stay
/// valid.
fn unused_subplan() -> Subplan {
    Subplan::new(SubplanKind::Exists, no_rows(Vec::new()), Vec::new())
}

struct PlanNumberer {
    /// The statement's subqueries. A subquery's plan is moved to `subplans` when this pass first finds an expression
    /// that runs it.
    sublinks: Vec<SubLink>,
    subplans: Vec<Subplan>,
    columns: Vec<PlanColumn>,
    node_count: usize,
}

impl PlanNumberer {
    fn visit(&mut self, node: &mut Node) {
        node.id = self.node_count;
        self.node_count += 1;
        defer_below_limit(node, &mut self.columns);
        node.exprs().into_iter().for_each(|expr| self.visit_expr(expr));
        node.inputs_mut().into_iter().for_each(|input| self.visit(input));
    }

    fn visit_expr(&mut self, expr: &Expr) {
        let mut positions = Vec::new();
        expr.find(0, &mut |part, _| {
            positions.extend(as_subplan(part).map(|id| id.index()));
            None::<()>
        });

        for at in positions {
            if let SubLink::Planned { mut plan, .. } = std::mem::replace(&mut self.sublinks[at], SubLink::Taken) {
                for test in plan.kind.scalars() {
                    self.visit_expr(test.expr());
                }
                self.visit(&mut plan.root);
                self.subplans[at] = plan;
            }
        }
    }
}

/// Sets `output`, `outer_columns` and `is_repeatable` on every node under `root`, and removes unread columns from the
/// scans. The argument `output` lists the columns that `root` must produce.
pub(crate) fn resolve_columns(state: &PlannerState, root: &mut Node, output: &[ColumnId]) {
    resolve_node_columns(state, root, &output.iter().copied().collect());
}

/// Returns whether a subplan or WITH query is both correlated and volatile. It must then rerun for each outer row, even
/// if the outer values are unchanged.
pub(crate) fn varies_by_outer_row(root: &Node) -> bool {
    !root.is_repeatable && !root.outer_columns.is_empty()
}

fn has_varying_subplan(state: &PlannerState, expr: &Expr) -> bool {
    let varies = |link: &SubLink| matches!(link, SubLink::Planned { plan, .. } if varies_by_outer_row(&plan.root));
    !state.sublinks.is_empty()
        && expr.find(0, &mut |part, _| as_subplan(part).filter(|id| varies(&state.sublinks[id.index()]))).is_some()
}

fn resolve_node_columns(state: &PlannerState, node: &mut Node, needed: &Columns) {
    let mut usage = ColumnUsage::new(&state.estimator);
    for expr in node.exprs() {
        usage.exprs([expr]).is_volatile |= has_varying_subplan(state, expr);
    }

    let is_read = |column: &ColumnId| needed.contains(column) || usage.read.contains(column);
    match &mut *node.kind {
        NodeKind::Scan(scan) => scan.columns.retain(|(column, _)| is_read(column)),
        NodeKind::SystemScan(scan) => scan.columns.retain(|(column, _)| is_read(column)),
        NodeKind::PastScan(scan) => scan.columns.retain(|(column, _)| is_read(column)),
        NodeKind::Append(append) => prune_append_columns(append, needed),
        NodeKind::CteScan(scan) => {
            usage.read.extend(&state.ctes[scan.cte].outer_columns);
            usage.is_volatile = varies_by_outer_row(&state.ctes[scan.cte].root);
        }
        NodeKind::LockRows(_) | NodeKind::ModifyTable(_) => usage.is_volatile = true,
        _ => {}
    }

    usage.read.extend(node.key_columns());
    usage.assigned.extend(node.assigned_columns());
    let mut required = needed | &usage.read;
    // Visit the inner input before the outer one. The inner side of a nested loop may read outer columns, which the
    // outer side must then output.
    for input in node.inputs_mut().into_iter().rev() {
        resolve_node_columns(state, input, &required);
        required.extend(&input.outer_columns);
        usage.read.extend(&input.outer_columns);
        usage.assigned.extend(&input.output);
        usage.is_volatile |= !input.is_repeatable;
    }

    node.output = usage.assigned.intersection(needed).copied().collect();
    node.outer_columns = usage.outer_columns();
    node.is_repeatable = !usage.is_volatile;
}

fn prune_append_columns(append: &mut Append, needed: &Columns) {
    let is_read =
        |column: &ColumnId| needed.contains(column) || append.merge_keys.iter().any(|key| key.column == *column);
    let kept_positions: Vec<usize> = (0..append.columns.len()).filter(|at| is_read(&append.columns[*at])).collect();
    for columns in append.branches.iter_mut().map(|branch| &mut branch.columns).chain([&mut append.columns]) {
        *columns = kept_positions.iter().map(|at| columns[*at]).collect();
    }
}
