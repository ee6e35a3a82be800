//! EXPLAIN output for the parts of a plan that the columnar engine runs. Each is a `Custom Scan` above PostgreSQL's nodes.

use pg::{eval::as_column, tree::Expr};

use super::{
    ExplainNode, Property,
    nodes::{aggregate_node, named_join_node},
    scans::{index_scan_node, primary_index_name},
    tree::{TreeBuilder, hash_node},
};
use crate::plan::{
    Access, ColumnarOperator, ColumnarScan, Estimate, HashTableSize, Instrumentation, Node, NodeKind, OperatorKind,
    Scalar, Scan,
};

/// The title of the node that stands for the engine.
pub(super) const TITLE: &str = "Custom Scan (Columnar)";

pub(super) fn custom_scan_node() -> ExplainNode {
    ExplainNode::new("Custom Scan").titled(TITLE.to_owned(), "Custom Plan Provider", "Columnar")
}

impl TreeBuilder<'_> {
    /// Explains a columnar node. Its fallback row plan is shown too if it ran, or if the engine has declined the block.
    pub(super) fn describe_columnar(&mut self, node: &Node, scan: &ColumnarScan) -> ExplainNode {
        let mut explain_node = custom_scan_node();
        let measured = self.input.instrumentation;
        let operators = measured.get(node.id).and_then(|instrumentation| instrumentation.columnar.as_ref());
        if let Some(top) = operators {
            explain_node =
                explain_node.with_property("Row Executor", top.failure.as_deref().unwrap_or_default().into());
            explain_node.children.push(("Outer", self.columnar_operator(top)));
        } else if scan.arguments.iter().any(|argument| self.has_unknown_parameter(argument)) {
            // The engine plans for values. Without them, the row plan tells what is read and computed.
            explain_node.children.push(("Outer", self.without_columnar_nodes(&scan.row_plan)));
            return explain_node;
        }

        if operators.is_none()
            || measured.get(scan.row_plan.id).is_some_and(|instrumentation| instrumentation.loops > 0)
        {
            let subplan_name = Some("Row Plan".to_owned());
            let row_plan = ExplainNode { subplan_name, ..self.node(&scan.row_plan, &scan.row_plan.output) };
            explain_node.children.push(("SubPlan", row_plan));
        }
        explain_node
    }

    fn has_unknown_parameter(&self, argument: &Scalar) -> bool {
        let is_unknown = |part: &Expr| matches!(part.kind, pg::tree::ExprKind::Param(number) if number > self.input.parameters.len());
        argument.expr().find(0, &mut |part, _| is_unknown(part).then_some(())).is_some()
    }

    fn without_columnar_nodes(&mut self, node: &Node) -> ExplainNode {
        let outer = std::mem::replace(&mut self.skips_columnar_nodes, true);
        let explain_node = self.node(node, &node.output);
        self.skips_columnar_nodes = outer;
        explain_node
    }

    fn columnar_operator(&self, operator: &ColumnarOperator) -> ExplainNode {
        let (mut explain_node, filter) = match &operator.kind {
            OperatorKind::Plain(node_type) => (ExplainNode::new(node_type), None),
            OperatorKind::Join { method, join_type } => (named_join_node(method, join_type), None),
            OperatorKind::Aggregate { has_keys: true, partial_mode } => {
                (aggregate_node("HashAggregate", "Hashed", partial_mode), None)
            }
            OperatorKind::Aggregate { partial_mode, .. } => (aggregate_node("Aggregate", "Plain", partial_mode), None),
            OperatorKind::Scan { table, alias, key_conditions } => {
                let node = if key_conditions.is_empty() {
                    ExplainNode::new("Seq Scan")
                } else {
                    index_scan_node("Index Scan", primary_index_name(table), false)
                };
                let written = self.written_conditions(table.id, alias, key_conditions.len());
                let (index_conditions, filter) = written.unzip();
                let filter = filter.filter(|_| !operator.filter.is_empty());
                let unbounded =
                    || operator.filter.iter().filter(|condition| !key_conditions.contains(condition)).cloned();
                let filter = filter.or_else(|| Some(Property::all_of(unbounded().collect())));
                let index_conditions = index_conditions.unwrap_or_else(|| Property::all_of(key_conditions.clone()));
                (
                    self.on_relation(node, &table.schema, &table.name, alias)
                        .with_property("Index Cond", index_conditions),
                    filter,
                )
            }
        };

        for (key, value) in &operator.properties {
            explain_node = explain_node.with_property(key, value.clone());
        }
        explain_node =
            explain_node.with_property("Filter", filter.unwrap_or_else(|| Property::all_of(operator.filter.clone())));
        add_measurements(&mut explain_node, operator);

        for (number, init_plan) in (1..).zip(&operator.init_plans) {
            let subplan_name = Some(format!("InitPlan {number}"));
            explain_node.children.push(("InitPlan", ExplainNode { subplan_name, ..self.columnar_operator(init_plan) }));
        }
        for (at, input) in operator.inputs.iter().enumerate() {
            let input = self.columnar_operator(input);
            explain_node.children.push(match (&operator.kind, at) {
                (OperatorKind::Plain("Append"), _) => ("Member", input),
                (OperatorKind::Join { method: "Hash Join", .. }, 1) => {
                    ("Inner", hash_node(input, hash_table_size(operator)))
                }
                (_, 0) => ("Outer", input),
                _ => ("Inner", input),
            });
        }
        explain_node
    }

    /// Returns the index conditions and the filter of a scan as the statement has them, with its parameters. The engine
    /// knows them only in its own encodings. `None` unless the row plan has one such scan, with conditions of its own.
    fn written_conditions(&self, table: u32, alias: &str, bound_count: usize) -> Option<(Property, Property)> {
        let scans = self.input.plan.nodes().into_iter().filter_map(|node| match &*node.kind {
            NodeKind::Scan(scan) if scan.table.id == table && scan.alias == alias => Some(scan),
            _ => None,
        });
        let [scan]: [&Scan; 1] = Vec::from_iter(scans).try_into().ok()?;
        let Access::Index(read) = &scan.access else { return None };

        let is_foreign = |part: &Expr| as_column(part).filter(|id| scan.columns.iter().all(|(own, _)| own != id));
        // The engine makes a join of a subquery that runs for each row.
        let is_joined = |part: &Expr| matches!(part.kind, pg::tree::ExprKind::SubColumn(id) if self.writer.subplan_kind(id) == "SubPlan");
        let is_own = |condition: &&Expr| {
            condition.find(0, &mut |part, _| (is_foreign(part).is_some() || is_joined(part)).then_some(())).is_none()
        };
        let mut bounds = Vec::from_iter(read.bounds.conditions.iter().filter(is_own));
        let mut filter = Vec::from_iter(scan.filter.iter().map(Scalar::expr).filter(is_own));
        match (bound_count > 0, read.bounds.index.is_none() && bounds.len() == bound_count) {
            (true, true) => {}
            (true, false) => return None,
            (false, _) => {
                filter = bounds.drain(..).filter(|bound| !filter.contains(bound)).chain(filter.clone()).collect()
            }
        }

        let shown = |conditions: Vec<&Expr>| self.writer.conjunction(conditions, Some(alias));
        (!bounds.is_empty() || !filter.is_empty()).then(|| (shown(bounds), shown(filter)))
    }
}

/// Returns the size of the table of a hash join that has run. Each of its batches has spilled a file for each input.
fn hash_table_size(join: &ColumnarOperator) -> Option<HashTableSize> {
    Some(HashTableSize {
        buckets: (join.inputs.get(1)?.rows? as u64).next_power_of_two(),
        batches: (join.spilled_files as u64 / 2).max(1),
        bytes: join.hash_table_bytes as u64,
    })
}

/// The cost and the time of a block count in its `Custom Scan`. An operator has only its own time.
fn add_measurements(explain_node: &mut ExplainNode, operator: &ColumnarOperator) {
    explain_node.estimate =
        operator.estimated_rows.map(|rows| Estimate { rows: rows.round().max(1.0), ..Estimate::default() });
    explain_node.actual = operator.rows.map(|rows| Instrumentation {
        loops: 1,
        rows: rows as u64,
        total: operator.time,
        ..Default::default()
    });

    let removed =
        operator.rows_before_filter.zip(operator.rows).map_or(0, |(before, after)| before.saturating_sub(after));
    if removed > 0 {
        explain_node.properties.push(("Rows Removed by Filter", removed.into()));
    }
    if operator.spilled_bytes > 0 {
        explain_node.properties.push(("Spilled to Disk", Property::Bool(true)));
    }
    if let Some(trips) = &operator.trips {
        explain_node.add_round_trips(trips);
    }
}
