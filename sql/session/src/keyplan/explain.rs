//! What EXPLAIN shows of a key plan: the keys that it will touch, and the regions that hold them.
//!
//! ```text
//! Key plan: Update on accounts
//!   Point: (7)
//!   Region 4 on store 2: 1 point
//! ```

use catalog::{CatalogSnapshot, TableDescriptor, error::SqlResult};
use planner::explain::{ExplainNode, Property};
use proto::{KeyRange, keyspace::split_prefix};
use scalar::Env;
use table::{
    codec::{
        KeyForm,
        key_text::{is_readable, shown_key, shown_range},
    },
    read::bounds::{Spans, prefix_end},
};

use super::{KeyPlan, run};

/// Maximum number of points, ranges or regions listed for one scan. The rest are only counted.
const MAX_LISTED_LINES: usize = 8;

/// Returns the plan's operation, and its title in EXPLAIN.
fn operation_name_and_node_title(plan: &KeyPlan) -> (&'static str, String) {
    let (operation, preposition) = match plan {
        KeyPlan::Read(_) => ("Select", "from"),
        KeyPlan::Insert(_) => ("Insert", "on"),
        KeyPlan::Modify(plan) if plan.assignments.is_some() => ("Update", "on"),
        KeyPlan::Modify(_) => ("Delete", "on"),
    };
    (operation, format!("Key plan: {operation} {preposition} {}", plan.target().table.shown_name()))
}

/// Describes a key plan without its keys, for `flaredb.statement_plans`.
pub fn outline(plan: &KeyPlan) -> String {
    let (_, title) = operation_name_and_node_title(plan);
    match plan.index() {
        Some(index) => format!("{title} by index {}", index.descriptor.name),
        None => title,
    }
}

/// Returns the single EXPLAIN node of a statement that runs as direct key accesses.
pub async fn node(
    plan: &KeyPlan,
    client: &kv::Client,
    catalog: &CatalogSnapshot,
    env: &Env<'_>,
) -> SqlResult<ExplainNode> {
    let table = &plan.target().table;
    let (operation, title) = operation_name_and_node_title(plan);
    let mut node = ExplainNode::new("Key Plan").titled(title, "Operation", operation);

    let index = plan.index().map(|index| &index.descriptor.name);
    if let Some(name) = index.or(table.primary_key.as_ref()) {
        node.identity.push(("Index Name", name.as_str().into()));
    }
    node.identity.push(("Relation Name", table.name.as_str().into()));

    let rows = if matches!(plan, KeyPlan::Read(read) if read.is_index_only) { " alone" } else { ", then its rows" };
    let mut lines = Vec::from_iter(index.map(|name| format!("By index {name}{rows}")));
    let form = plan.index().map_or_else(|| KeyForm::primary(table), |index| index.form().clone());
    match run::spans(plan, env)? {
        Some(spans) => lines.extend(explain_key_spans(client, catalog, table, &form, spans).await?),
        None => lines.push("A new key for each row".to_owned()),
    }
    node.properties.push(("Placement", Property::Lines(lines)));
    Ok(node)
}

/// Returns the EXPLAIN lines that list the keys or ranges in `spans`, and then the regions that hold them.
async fn explain_key_spans(
    client: &kv::Client,
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    form: &KeyForm,
    spans: Spans,
) -> SqlResult<Vec<String>> {
    let (noun, lines, ranges) = match spans {
        Spans::Points(keys) => {
            let lines = keys.iter().map(|key| format!("Point: {}", shown_key(table, form, key))).collect();
            ("point", lines, keys.iter().map(|key| KeyRange::new(key.clone(), prefix_end(key))).collect())
        }
        Spans::Ranges(ranges) => (
            "range",
            ranges.iter().map(|range| format!("Range: {}", shown_range(table, form, range))).collect(),
            ranges,
        ),
    };
    Ok([truncate_lines(lines), region_lines(client, catalog, &ranges, noun).await?].concat())
}

/// Returns an EXPLAIN line for each region that holds some of these sorted ranges. `noun` is the word for a range.
///
/// A user who may not read the keys gets no lines, because a few such questions would find the key of a region's
/// boundary.
pub async fn region_lines(
    client: &kv::Client,
    catalog: &CatalogSnapshot,
    ranges: &[KeyRange],
    noun: &str,
) -> SqlResult<Vec<String>> {
    let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else { return Ok(vec!["No keys".to_owned()]) };

    let storage_id = split_prefix(&first.start).map(|(_, storage_id, ..)| storage_id);
    let table = storage_id.and_then(|id| catalog.table_with_storage(id));
    let is_forbidden = table.is_some_and(|table| !is_readable(catalog, table, &first.start));
    if is_forbidden {
        return Ok(Vec::new());
    }

    let mut lines = Vec::new();
    for route in client.regions(&KeyRange::new(first.start.clone(), last.end.clone())).await? {
        let count = ranges.iter().filter(|range| range.intersect(&route.part).is_some()).count();
        if count > 0 {
            let leader =
                route.leader.map_or_else(|| "no known leader".to_owned(), |store| format!("store {}", store.0));
            let plural = if count == 1 { "" } else { "s" };
            lines.push(format!("Region {} on {leader}: {count} {noun}{plural}", route.region.id.0));
        }
    }
    Ok(truncate_lines(lines))
}

fn truncate_lines(mut lines: Vec<String>) -> Vec<String> {
    let omitted = lines.len().saturating_sub(MAX_LISTED_LINES);
    lines.truncate(MAX_LISTED_LINES);
    if omitted > 0 {
        lines.push(format!("and {omitted} more"));
    }
    lines
}
