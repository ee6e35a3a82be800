//! Builds the EXPLAIN tree of a plan. As in PostgreSQL, filters and projections are shown as part of the node below
//! them.

use std::collections::BTreeSet;

use analyzer::deparse::Deparser;
use pg::{
    Runtime, Value,
    tree::{Expr, ExprKind},
};
use proto::KeyRange;

use super::{ExplainNode, Options, Properties, Property, expression::ExprWriter};
use crate::{
    constraints::PlanConstraints,
    plan::{ColumnId, Filter, HashTableSize, Instrumentation, Node, NodeKind, Plan},
};

/// A plan together with everything that EXPLAIN needs to describe it.
#[derive(Clone, Copy)]
pub struct PlanExplainer<'a> {
    /// The plan to explain.
    pub plan: &'a Plan,
    /// The settings and the advice under which the plan was made.
    pub constraints: PlanConstraints<'a>,
    /// The options of the EXPLAIN statement.
    pub options: Options,
    /// The runtime used to format constants.
    pub runtime: &'a Runtime<'a>,
    /// The values of the parameters, as far as they are known.
    pub parameters: &'a [Value],
    /// The run-time metrics, indexed by [`Node::id`]. May be empty.
    pub instrumentation: &'a [Instrumentation],
    /// Returns one line of description for each region that holds part of the given ascending ranges.
    pub regions: &'a dyn Fn(&[KeyRange]) -> Vec<String>,
}

pub(super) struct TreeBuilder<'a> {
    pub input: PlanExplainer<'a>,
    pub writer: ExprWriter<'a>,
    /// The subplans that are shown already.
    shown_subplans: BTreeSet<usize>,
    /// Whether a row plan is being shown in place of the columnar engine's, and so without nodes of that engine.
    pub skips_columnar_nodes: bool,
}

impl PlanExplainer<'_> {
    /// Builds the EXPLAIN tree, and returns its root.
    pub fn explain(self) -> ExplainNode {
        self.runtime.activate();
        let session = self.runtime.current_session_snapshot();
        let deparser = Deparser::display(self.runtime.catalog(), &session, false).on_one_line();
        let writer = ExprWriter::new(self.plan, deparser, self.options.verbose);
        let mut builder =
            TreeBuilder { input: self, writer, shown_subplans: BTreeSet::new(), skips_columnar_nodes: false };
        let mut top = builder.node(&self.plan.root, &self.plan.output);

        let refusals = self.plan.columnar_refusals.iter().filter(|_| self.options.verbose);
        let refusals = Vec::from_iter(refusals.map(|refusal| format!("Row Executor: {refusal}")));
        if !refusals.is_empty() {
            top.properties.push(("Row Executor", Property::Lines(refusals)));
        }

        for (at, cte) in self.plan.ctes.iter().enumerate() {
            let subplan_name = Some(format!("CTE {}", cte.name));
            top.children.insert(at, ("InitPlan", ExplainNode { subplan_name, ..builder.node(&cte.root, &cte.output) }));
        }
        top
    }
}

impl TreeBuilder<'_> {
    pub fn node(&mut self, node: &Node, output: &[ColumnId]) -> ExplainNode {
        let mut explain_node = self.build_without_output(node);
        if self.input.options.verbose && !output.is_empty() {
            explain_node.properties.insert(0, ("Output", Property::List(self.writer.columns(output.iter().copied()))));
        }
        explain_node
    }

    fn build_without_output(&mut self, node: &Node) -> ExplainNode {
        let mut explain_node = match &*node.kind {
            NodeKind::Project(project) => self.build_without_output(&project.input),
            NodeKind::Filter(filter) if let Some(explain_node) = self.inline_filter(filter) => explain_node,
            NodeKind::Columnar(scan) if self.skips_columnar_nodes => return self.build_without_output(&scan.row_plan),
            NodeKind::Columnar(scan) => self.describe_columnar(node, scan),
            _ => {
                let mut explain_node = self.describe(node);
                if self.input.constraints.disables_node(node) {
                    explain_node.properties.insert(0, ("Disabled", Property::Bool(true)));
                }
                explain_node.children.extend(self.inputs(node));
                explain_node
            }
        };

        explain_node.estimate = Some(node.estimate);
        explain_node.actual = self.input.instrumentation.get(node.id).cloned();
        if let Some(actual) = self.input.instrumentation.get(node.id) {
            if actual.removed_rows > 0 {
                let is_join = matches!(*node.kind, NodeKind::NestedLoop(_) | NodeKind::HashJoin(_));
                let key = if is_join { "Rows Removed by Join Filter" } else { "Rows Removed by Filter" };
                let removed = Property::Number(actual.removed_rows as f64 / actual.loops.max(1) as f64, 0);
                explain_node.properties.push((key, removed));
            }
            if actual.has_spilled {
                explain_node.properties.push(("Spilled to Disk", Property::Bool(true)));
            }
            explain_node.add_round_trips(&actual.round_trips);
        }

        for expr in node.exprs() {
            self.add_subplans(expr, &mut explain_node);
        }
        explain_node
    }

    /// Shows a Filter node as a `Filter:` line of its input node, if PostgreSQL does so for that kind of input. Returns
    /// `None` otherwise.
    fn inline_filter(&mut self, filter: &Filter) -> Option<ExplainNode> {
        let scanned = match &*filter.input.kind {
            NodeKind::Values(values) if filter.is_one_time && values.columns.is_empty() => None,
            _ if filter.is_one_time => return None,
            NodeKind::FunctionScan(scan) => Some(scan.alias.as_str()),
            NodeKind::PastScan(scan) => Some(scan.alias.as_str()),
            NodeKind::CteScan(scan) => Some(scan.alias.as_str()),
            NodeKind::WorkTableScan(scan) => Some(scan.alias.as_str()),
            NodeKind::Values(_) | NodeKind::TransitionScan(_) | NodeKind::Aggregate(_) => None,
            NodeKind::NestedLoop(_) | NodeKind::HashJoin(_) => None,
            _ => return None,
        };

        Some(
            self.build_without_output(&filter.input)
                .with_property(filter_label(filter), self.writer.conditions(&filter.conditions, scanned)),
        )
    }

    fn inputs(&mut self, node: &Node) -> Vec<(&'static str, ExplainNode)> {
        let mut children = Vec::new();
        for (at, input) in node.inputs().into_iter().enumerate() {
            let explain_node = self.node(input, &input.output);
            children.push(match &*node.kind {
                NodeKind::Append(_) => ("Member", explain_node),
                _ if at == 0 => ("Outer", explain_node),
                NodeKind::HashJoin(_) => {
                    let size = self.input.instrumentation.get(node.id).and_then(|metrics| metrics.hash_table);
                    ("Inner", hash_node(explain_node, size))
                }
                _ => ("Inner", explain_node),
            });
        }
        children
    }

    /// Adds the subplans that `expr` runs as children of `parent`, except those already shown under another node.
    fn add_subplans(&mut self, expr: &Expr, parent: &mut ExplainNode) {
        expr.children().into_iter().for_each(|child| self.add_subplans(child, parent));
        let ExprKind::SubColumn(id) = expr.kind else { return };
        let Some(subplan) = self.input.plan.subplans.get(id).filter(|_| self.shown_subplans.insert(id)) else { return };
        let kind = self.writer.subplan_kind(id);
        let subplan_name = Some(self.writer.subplan_name(id));
        let at = parent.children.iter().take_while(|(child_kind, _)| kind == "SubPlan" || *child_kind == kind).count();
        parent.children.insert(at, (kind, ExplainNode { subplan_name, ..self.node(&subplan.root, &subplan.output) }));
        subplan.kind.scalars().into_iter().for_each(|test| self.add_subplans(test.expr(), parent));
    }
}

pub(super) fn filter_label(filter: &Filter) -> &'static str {
    if filter.is_one_time { "One-Time Filter" } else { "Filter" }
}

/// Wraps a hash join's inner input in a Hash node, as PostgreSQL shows it.
pub(super) fn hash_node(input: ExplainNode, size: Option<HashTableSize>) -> ExplainNode {
    ExplainNode {
        estimate: input.estimate.map(|estimate| crate::plan::Estimate { startup: estimate.total, ..estimate }),
        actual: input.actual.clone().map(|actual| Instrumentation { startup: actual.total, ..actual }),
        properties: input.properties.iter().filter(|(key, _)| *key == "Output").cloned().collect(),
        structured_properties: size.map(hash_properties).unwrap_or_default(),
        children: vec![("Outer", input)],
        ..ExplainNode::new("Hash")
    }
}

/// Returns the properties of a Hash node that has run. Every join begins with one batch.
fn hash_properties(size: HashTableSize) -> Properties {
    let counts = [
        ("Hash Buckets", size.buckets),
        ("Hash Batches", size.batches),
        ("Original Hash Batches", 1),
        ("Peak Memory Usage", size.bytes.div_ceil(1024)),
    ];
    counts.map(|(key, count)| (key, Property::Integer(count as i64))).to_vec()
}
