//! Gives each node of a plan in JSON, YAML or XML the keys that PostgreSQL always has. Programs read them unchecked.
//!
//! Some nodes are only parts of the node above them, and are neither costed nor measured by themselves: the operators
//! of the columnar engine, and the index scans of a bitmap scan. Their costs count in that node, and are 0
//! here, so that a program which subtracts a node's inputs from it gets its share. Where they have no rows of their own,
//! they show their parent's.

use super::{ExplainNode, Options, Properties, Property};
use crate::plan::{Estimate, Instrumentation};

/// The keys of the option BUFFERS. FlareDB has no blocks, so they are 0.
const BLOCK_COUNTS: [&str; 10] = [
    "Shared Hit Blocks",
    "Shared Read Blocks",
    "Shared Dirtied Blocks",
    "Shared Written Blocks",
    "Local Hit Blocks",
    "Local Read Blocks",
    "Local Dirtied Blocks",
    "Local Written Blocks",
    "Temp Read Blocks",
    "Temp Written Blocks",
];

/// The conditions of a node, each with the key that ANALYZE adds for it.
const REMOVED_ROWS: [(&str, &str); 2] =
    [("Filter", "Rows Removed by Filter"), ("Join Filter", "Rows Removed by Join Filter")];

pub(super) fn block_counts() -> Properties {
    BLOCK_COUNTS.map(|key| (key, Property::Integer(0))).to_vec()
}

/// Adds the missing keys to `node` and to all nodes below it.
pub(super) fn complete(node: &mut ExplainNode, options: Options) {
    let estimate = *node.estimate.get_or_insert_default();
    let Instrumentation { loops, rows, .. } = *node.actual.get_or_insert_default();
    add_default_properties(node, options);

    for (_, child) in &mut node.children {
        child.estimate.get_or_insert(Estimate { rows: estimate.rows, ..Estimate::default() });
        child.actual.get_or_insert_with(|| Instrumentation { loops, rows, ..Instrumentation::default() });
        complete(child, options);
    }
}

fn add_default_properties(node: &mut ExplainNode, options: Options) {
    if find(&node.properties, "Disabled").is_none() {
        node.properties.insert(0, ("Disabled", Property::Bool(false)));
    }
    if find(&node.identity, "Alias").is_none()
        && let Some(relation) = find(&node.identity, "Relation Name").cloned()
    {
        node.identity.push(("Alias", relation));
    }
    if find(&node.identity, "Join Type").is_some() {
        node.properties.push(("Inner Unique", Property::Bool(false)));
    }
    if matches!(find(&node.identity, "Node Type"), Some(Property::Text(kind)) if kind.ends_with("Append")) {
        node.properties.push(("Subplans Removed", Property::Integer(0)));
    }

    if matches!(find(&node.identity, "Node Type"), Some(Property::Text(kind)) if kind == "Gather") {
        node.properties.push(("Single Copy", Property::Bool(false)));
        let workers = find(&node.properties, "Workers Planned").filter(|_| options.analyze).cloned();
        node.properties.extend(workers.map(|workers| ("Workers Launched", workers)));
    }

    if options.analyze
        && matches!(find(&node.identity, "Node Type"), Some(Property::Text(kind)) if kind == "Bitmap Heap Scan")
    {
        node.properties.extend(["Exact Heap Blocks", "Lossy Heap Blocks"].map(|key| (key, Property::Integer(0))));
    }

    for (condition, removed) in REMOVED_ROWS {
        if options.analyze && find(&node.properties, condition).is_some() && find(&node.properties, removed).is_none() {
            node.properties.push((removed, Property::Integer(0)));
        }
    }
    if options.buffers {
        node.properties.extend(block_counts());
    }
}

fn find<'a>(properties: &'a Properties, key: &str) -> Option<&'a Property> {
    properties.iter().find(|(candidate, _)| *candidate == key).map(|(_, value)| value)
}
