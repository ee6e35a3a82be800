//! EXPLAIN output for the nodes that read tables.

use catalog::{TableDescriptor, descriptor::ROW_ID_COLUMN};
use pg::{eval::RowEnvironment, quoted, tree::ExprKind};

use super::expression::function_name;
use super::{ExplainNode, Property, tree::TreeBuilder};
use crate::plan::{Access, IndexBounds, IndexScan, KeySet, PastScan, Scalar, Scan, SystemRelation, SystemScan};

/// Appends the table or function that a node reads or writes to its title, as in `Seq Scan on orders o`. `key` is the
/// property that holds `name` in the JSON, YAML and XML formats.
pub(super) fn with_target(
    mut node: ExplainNode,
    key: &'static str,
    schema: Option<&str>,
    name: &str,
    alias: &str,
) -> ExplainNode {
    node.title += &format!(" on {}{}", schema.map(|schema| quoted(schema) + ".").unwrap_or_default(), quoted(name));
    if alias != name && !alias.is_empty() {
        node.title += &format!(" {}", quoted(alias));
    }

    node.identity.push((key, name.into()));
    node.identity.extend(schema.map(|schema| ("Schema", schema.into())));
    node.identity.push(("Alias", if alias.is_empty() { name } else { alias }.into()));
    node
}

pub(super) fn index_name<'a>(scan: &'a Scan, bounds: &'a IndexBounds) -> &'a str {
    bounds.index.as_ref().map_or(primary_index_name(&scan.table), |index| &index.descriptor.name)
}

pub(super) fn primary_index_name(table: &TableDescriptor) -> &str {
    table.primary_key.as_deref().unwrap_or(ROW_ID_COLUMN)
}

/// Returns the node of a scan of this kind that reads the index `name`.
pub(super) fn index_scan_node(kind: &str, name: &str, is_backward: bool) -> ExplainNode {
    let title = format!("{kind}{} using {}", if is_backward { " Backward" } else { "" }, quoted(name));
    let mut explain_node =
        ExplainNode::new(kind).titled(title, "Scan Direction", if is_backward { "Backward" } else { "Forward" });
    explain_node.identity.push(("Index Name", name.into()));
    explain_node
}

impl TreeBuilder<'_> {
    pub(super) fn on_relation(&self, node: ExplainNode, schema: &str, name: &str, alias: &str) -> ExplainNode {
        with_target(node, "Relation Name", self.input.options.verbose.then_some(schema), name, alias)
    }

    pub(super) fn scan(&self, scan: &Scan) -> ExplainNode {
        let (explain_node, regions) = match &scan.access {
            Access::Index(index) => (self.index_scan(scan, index), self.describe_regions(&index.bounds)),
            Access::Nearest(search) => {
                let order = self.writer.conjunction([&search.distance.expr], Some(&scan.alias));
                let explain_node = index_scan_node("Index Scan", &search.index.descriptor.name, false);
                (explain_node.with_property("Order By", order), Vec::new())
            }
            Access::KeySet(set) => {
                let children = vec![("Outer", self.key_set(scan, set))];
                (ExplainNode { children, ..ExplainNode::new("Bitmap Heap Scan") }, Vec::new())
            }
        };

        self.on_relation(explain_node, &scan.table.schema, &scan.table.name, &scan.alias)
            .with_property("Filter", self.writer.conditions(&scan.filter, Some(&scan.alias)))
            .with_property("Placement", Property::Lines(regions))
    }

    fn index_scan(&self, scan: &Scan, index: &IndexScan) -> ExplainNode {
        let IndexScan { bounds, is_backward, is_index_only, .. } = index;
        if let Some(sample) = &scan.sample {
            let seed = sample.seed.as_ref().map(|seed| format!(" REPEATABLE ({})", self.writer.expr(seed.expr())));
            let method = function_name(sample.handler);
            let share = self.writer.expr(sample.percentage.expr());
            let sampling = format!("{method} ({share}){}", seed.unwrap_or_default());
            return ExplainNode::new("Sample Scan").with_property("Sampling", Property::Text(sampling));
        }
        if bounds.index.is_none() && index.is_unbounded() && !is_backward {
            return ExplainNode::new("Seq Scan");
        }

        let kind = if *is_index_only { "Index Only Scan" } else { "Index Scan" };
        let explain_node = index_scan_node(kind, index_name(scan, bounds), *is_backward);
        let conditions = index.all_bounds().flat_map(|bounds| &bounds.conditions);
        let explain_node =
            explain_node.with_property("Index Cond", self.writer.conjunction(conditions, Some(&scan.alias)));
        match index.skip_prefixes.len() {
            0 => explain_node,
            count => explain_node.with_property("Skip Scan Prefixes", Property::Number(count as f64, 0)),
        }
    }

    /// Describes the regions that a scan will read, if its bounds are known without running anything.
    fn describe_regions(&self, bounds: &IndexBounds) -> Vec<String> {
        let input = self.input;
        let is_known = |value: &Scalar| match value.expr().kind {
            ExprKind::Param(number) => number <= input.parameters.len(),
            _ => value.expr().as_const().is_some(),
        };
        if input.options.analyze || !input.options.costs || !bounds.scalars().into_iter().all(is_known) {
            return Vec::new();
        }

        let spans = bounds.spans(&mut RowEnvironment::new(&[], input.parameters, input.runtime));
        input.runtime.activate();
        spans.map(|spans| (input.regions)(&spans.into_ranges())).unwrap_or_default()
    }

    fn key_set(&self, scan: &Scan, set: &KeySet) -> ExplainNode {
        let (name, conditions) = match set {
            KeySet::Index(bounds) => (index_name(scan, bounds), &bounds.conditions[..]),
            KeySet::Terms(search) => (search.index.descriptor.name.as_str(), std::slice::from_ref(&search.condition)),
            KeySet::RowKey(_) => {
                return ExplainNode::new("Tid Scan").with_property("TID Cond", Property::Text("CURRENT OF".to_owned()));
            }
            KeySet::Ctid(value) => {
                let condition = format!("(ctid = {})", self.writer.expr(value.expr()));
                return ExplainNode::new("Tid Scan").with_property("TID Cond", Property::Text(condition));
            }
            KeySet::And(parts) | KeySet::Or(parts) => {
                let children = parts.iter().map(|part| ("Member", self.key_set(scan, part))).collect();
                let kind = if matches!(set, KeySet::And(_)) { "BitmapAnd" } else { "BitmapOr" };
                return ExplainNode { children, ..ExplainNode::new(kind) };
            }
        };

        ExplainNode::new("Bitmap Index Scan")
            .titled(format!("Bitmap Index Scan on {}", quoted(name)), "Index Name", name)
            .with_property("Index Cond", self.writer.conjunction(conditions, Some(&scan.alias)))
    }

    pub(super) fn system_scan(&self, scan: &SystemScan) -> ExplainNode {
        let (schema, name) = match &scan.relation {
            SystemRelation::Table { schema, name, .. } => (schema, name),
            SystemRelation::Sequence(sequence) => (&sequence.schema, &sequence.name),
        };
        let keys = Vec::from_iter(scan.keys.iter().map(|key| key.column.as_str())).join(", ");
        self.on_relation(ExplainNode::new("System Scan"), schema, name, &scan.alias)
            .with_property("Lookup Column", keys.as_str().into())
            .with_property("Filter", self.writer.conditions(&scan.filter, Some(&scan.alias)))
    }

    pub(super) fn past_scan(&self, scan: &PastScan) -> ExplainNode {
        let table = &scan.table;
        let conditions = scan.keys.iter().map(|key| &key.condition);
        self.on_relation(ExplainNode::new("Past Scan"), &table.schema, &table.name, &scan.alias)
            .with_property("As Of", table.time.as_str().into())
            .with_property("Scan Cond", self.writer.conjunction(conditions, Some(&scan.alias)))
    }
}
