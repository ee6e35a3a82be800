//! Collects the choices of a finished plan that advice can name.

use std::collections::BTreeSet;

use pg::tree::{Expr, ExprKind};

use super::JoinShape;
use crate::{
    advice::{Engine, Target},
    plan::{Node, NodeKind, Plan, Scan},
};

/// The scans and joins of a plan, with those of its subplans and WITH queries.
pub(super) struct PlanChoices<'p> {
    plan: &'p Plan,
    /// The FROM items that the plan reads.
    pub targets: BTreeSet<&'p Target>,
    /// The scans of stored tables, each with the engine that runs it.
    pub scans: Vec<(&'p Scan, Engine)>,
    /// The joins that the row executor runs, the lower ones first.
    pub joins: Vec<JoinShape>,
    /// The topmost of `joins` in each query block.
    pub top_joins: Vec<&'p Node>,
    visited_subplans: BTreeSet<usize>,
    visited_ctes: BTreeSet<usize>,
}

impl<'p> PlanChoices<'p> {
    pub fn of(plan: &'p Plan) -> Self {
        let mut choices = PlanChoices {
            plan,
            targets: BTreeSet::new(),
            scans: Vec::new(),
            joins: Vec::new(),
            top_joins: Vec::new(),
            visited_subplans: BTreeSet::new(),
            visited_ctes: BTreeSet::new(),
        };
        choices.visit_block(&plan.root, Engine::Rows);

        // A WITH query that writes runs even if nothing reads it.
        for cte in 0..plan.ctes.len() {
            choices.visit_cte(cte, Engine::Rows);
        }
        choices
    }

    fn visit_block(&mut self, root: &'p Node, engine: Engine) {
        let is_below_join = false;
        self.visit(root, engine, is_below_join);
    }

    fn visit(&mut self, node: &'p Node, mut engine: Engine, is_below_join: bool) {
        self.targets.extend(&node.target);
        match &*node.kind {
            NodeKind::Columnar(_) => engine = Engine::Columnar,
            NodeKind::CteScan(scan) => self.visit_cte(scan.cte, engine),
            NodeKind::Scan(scan) => {
                self.targets.insert(&scan.target);
                self.scans.push((scan, engine));
            }
            _ => {}
        }

        // The joins within a FROM item belong to a block of their own.
        let is_below_join = is_below_join && node.target.is_none();
        let join = JoinShape::of(node).filter(|join| engine == Engine::Rows && join.is_nameable());
        if join.is_some() && !is_below_join {
            self.top_joins.push(node);
        }

        for input in node.inputs() {
            self.visit(input, engine, is_below_join || join.is_some());
        }
        self.joins.extend(join);
        for expr in node.exprs() {
            self.visit_subplans(expr, engine);
        }
    }

    fn visit_cte(&mut self, cte: usize, engine: Engine) {
        let plan = self.plan;
        if self.visited_ctes.insert(cte) {
            self.visit_block(&plan.ctes[cte].root, engine);
        }
    }

    fn visit_subplans(&mut self, expr: &Expr, engine: Engine) {
        for child in expr.children() {
            self.visit_subplans(child, engine);
        }

        let plan = self.plan;
        if let ExprKind::SubColumn(id) = expr.kind
            && let Some(subplan) = plan.subplans.get(id)
            && self.visited_subplans.insert(id)
        {
            self.visit_block(&subplan.root, engine);
            for test in subplan.kind.scalars() {
                self.visit_subplans(test.expr(), engine);
            }
        }
    }
}
