//! Decides whether a statement's generic plan can replace its custom plans (PostgreSQL manual, PREPARE).
//!
//! Comparing costs is not enough, because a generic plan's estimates can be far off. For example, the size of a range
//! between two parameters is a guess. So the indexes, joins and sorts of the plans are compared too.

use std::{
    collections::BTreeSet,
    mem::{Discriminant, discriminant},
};

use catalog::descriptor::PRIMARY_INDEX;
use pg::tree::{Expr, ExprKind};

use crate::plan::{Access, IndexBounds, KeySet, Node, NodeKind, Plan};

/// The planning cost per scan, in microseconds.
const PLANNING: f64 = 100.0;
/// If the estimated run time exceeds the planning time by this factor, the statement always gets a custom plan.
const LONG_RUN: f64 = 50.0;

/// The features of a plan that determine its speed.
#[derive(Default, PartialEq)]
struct PlanShape {
    /// For each index that the plan reads: the table's id, the index's id, and the number of index columns with bounds.
    indexes: BTreeSet<(u32, u32, usize)>,
    /// The kinds of the plan's join and sort nodes, in traversal order.
    operators: Vec<Discriminant<NodeKind>>,
    has_columnar: bool,
}

impl PlanShape {
    fn from_plan(plan: &Plan) -> PlanShape {
        let mut shape = PlanShape::default();
        for node in plan.nodes() {
            match &*node.kind {
                NodeKind::Scan(scan) => shape.add_scan(scan.table.id, &scan.access),
                NodeKind::Columnar(_) => shape.has_columnar = true,
                kind @ (NodeKind::NestedLoop(_) | NodeKind::HashJoin(_) | NodeKind::Sort(_)) => {
                    shape.operators.push(discriminant(kind));
                }
                _ => {}
            }
        }
        shape
    }

    fn add_scan(&mut self, table: u32, access: &Access) {
        let of_bounds = |bounds: &IndexBounds| {
            let index = bounds.index.as_ref().map_or(PRIMARY_INDEX, |index| index.descriptor.id);
            (table, index, bounds.equal.len() + usize::from(!bounds.range.is_empty()))
        };
        match access {
            Access::Index(scan) => self.indexes.extend([of_bounds(&scan.bounds)]),
            Access::Nearest(scan) => self.indexes.extend([(table, scan.index.descriptor.id, 0)]),
            Access::KeySet(set) => self.indexes.extend(set.leaves().into_iter().map(|leaf| match leaf {
                KeySet::Index(bounds) => of_bounds(bounds),
                KeySet::Terms(search) => (table, search.index.descriptor.id, 1),
                _ => (table, PRIMARY_INDEX, 1),
            })),
        }
    }
}

/// Returns whether running `generic` is about as fast as planning and running `custom`, for the parameters of `custom`.
pub fn is_generic_as_good(generic: &Plan, custom: &Plan) -> bool {
    let generic_shape = PlanShape::from_plan(generic);
    let custom_shape = PlanShape::from_plan(custom);
    let planning = PLANNING * (custom_shape.indexes.len() + 1) as f64;
    let depends_on_values = |node: &Node| matches!(&*node.kind, NodeKind::Scan(scan) if scan.depends_on_values);
    if generic.root.estimate.total > LONG_RUN * planning || generic.nodes().into_iter().any(depends_on_values) {
        return false;
    }

    generic_shape == custom_shape
        || (generic_shape.has_columnar == custom_shape.has_columnar
            && custom_shape.indexes.is_subset(&generic_shape.indexes)
            && generic.root.estimate.total <= custom.root.estimate.total + planning)
}

/// Returns whether the plan may call a user-defined function once per row. Any call is assumed to repeat, unless it
/// only computes the index bounds of a scan that runs once.
pub fn calls_users_for_each_row(plan: &Plan) -> bool {
    let subplans = plan.subplans.iter().map(|subplan| (&subplan.root, &subplan.outer_columns));
    let mut others = subplans.chain(plan.ctes.iter().map(|cte| (&cte.root, &cte.outer_columns)));
    repeats_user_call(&plan.root, false) || others.any(|(root, outer)| repeats_user_call(root, !outer.is_empty()))
}

/// Returns whether `node` may call a user-defined function more than once. `restarts` is true if the node is rescanned
/// for each outer row.
fn repeats_user_call(node: &Node, restarts: bool) -> bool {
    let calls_users = |expr: &Expr| {
        let call = expr.find(0, &mut |part, _| match &part.kind {
            ExprKind::Func(call) => pg::oids::is_user_defined(call.oid).then_some(()),
            _ => None,
        });
        call.is_some()
    };

    let repeats = match &*node.kind {
        NodeKind::Scan(scan) if !restarts => scan.filter.iter().any(|condition| calls_users(condition.expr())),
        _ => node.exprs().into_iter().any(calls_users),
    };

    let restarts = restarts && !(matches!(*node.kind, NodeKind::Materialize(_)) && node.outer_columns.is_empty());
    let loops = matches!(*node.kind, NodeKind::NestedLoop(_) | NodeKind::RecursiveUnion(_));
    repeats
        || node
            .inputs()
            .into_iter()
            .enumerate()
            .any(|(at, input)| repeats_user_call(input, restarts || (loops && at > 0)))
}
