//! The outline of a plan: its nodes, tables and indexes, without any expression or estimate. So it reveals no constant
//! of the statement, and is the same for all runs that the planner has decided alike.

use super::nodes::{aggregate_title, join_title, sort_title};
use crate::{
    constraints::scanned_index_name,
    plan::{Access, KeySet, Node, NodeKind, Plan, Scan},
};

/// Returns the outline of `plan`, one indented line for each node.
pub fn outline(plan: &Plan) -> String {
    let mut text = String::new();
    add_node(&plan.root, 0, &mut text);

    // A subquery that was optimised away has left a subplan without inputs and targets.
    let subplans = plan.subplans.iter().map(|subplan| ("SubPlan\n", &subplan.root));
    for (heading, root) in plan.ctes.iter().map(|cte| ("CTE\n", &cte.root)).chain(subplans) {
        if root.target.is_some() || !root.inputs().is_empty() {
            text.push_str(heading);
            add_node(root, 1, &mut text);
        }
    }
    text
}

fn add_node(node: &Node, mut depth: usize, text: &mut String) {
    if let Some(title) = title(node) {
        text.extend(std::iter::repeat_n("  ", depth));
        text.push_str(&title);
        text.push('\n');
        depth += 1;
    }

    // The input of a columnar node is only its fallback. The engine reads the same tables, in the order of their keys.
    if matches!(*node.kind, NodeKind::Columnar(_)) {
        for title in columnar_scans(node) {
            text.extend(std::iter::repeat_n("  ", depth).chain([title.as_str(), "\n"]));
        }
        return;
    }
    for input in node.inputs() {
        add_node(input, depth, text);
    }
}

fn title(node: &Node) -> Option<String> {
    let title = match &*node.kind {
        NodeKind::Filter(_) | NodeKind::Project(_) => return None,
        NodeKind::Scan(scan) => return Some(scan_title(scan)),
        NodeKind::NestedLoop(join) => return Some(join_title("Nested Loop", join.join_type)),
        NodeKind::HashJoin(join) => return Some(join_title("Hash Join", join.join_type)),
        NodeKind::ModifyTable(modify) => return Some(format!("{:?} on {}", modify.kind, modify.relation.name)),
        NodeKind::SystemScan(scan) => return Some(format!("System Scan on {}", scan.alias)),
        NodeKind::PastScan(scan) => return Some(format!("Past Scan on {}", scan.alias)),
        NodeKind::CteScan(scan) => return Some(format!("CTE Scan on {}", scan.alias)),
        NodeKind::FunctionScan(scan) => return Some(format!("Function Scan on {}", scan.alias)),
        NodeKind::Columnar(_) => super::columnar::TITLE,
        NodeKind::Sort(sort) => sort_title(sort),
        NodeKind::Aggregate(aggregate) => aggregate_title(aggregate).0,
        NodeKind::Distinct(distinct) if distinct.is_sorted => "Unique",
        NodeKind::Distinct(_) => "HashAggregate",
        NodeKind::Values(_) => "Result",
        NodeKind::WorkTableScan(_) => "WorkTable Scan",
        NodeKind::TransitionScan(_) => "Named Tuplestore Scan",
        NodeKind::ProjectSet(_) => "ProjectSet",
        NodeKind::Limit(_) => "Limit",
        NodeKind::Window(_) => "WindowAgg",
        NodeKind::Materialize(_) => "Materialize",
        NodeKind::Memoize(_) => "Memoize",
        NodeKind::Append(_) => "Append",
        NodeKind::SetOp(_) => "HashSetOp",
        NodeKind::RecursiveUnion(_) => "Recursive Union",
        NodeKind::LockRows(_) => "LockRows",
    };
    Some(title.to_owned())
}

/// Returns the titles of the scans by which the columnar engine reads the tables of a plan, sorted.
fn columnar_scans(node: &Node) -> Vec<String> {
    if let NodeKind::Scan(scan) = &*node.kind {
        let is_by_key = matches!(&scan.access, Access::Index(read) if read.bounds.index.is_none());
        return vec![if is_by_key && node.outer_columns.is_empty() {
            scan_title(scan)
        } else {
            on_table("Seq Scan", scan)
        }];
    }

    let mut titles = Vec::from_iter(node.inputs().into_iter().flat_map(columnar_scans));
    titles.sort_unstable();
    titles.dedup();
    titles
}

fn scan_title(scan: &Scan) -> String {
    let index = scanned_index_name(scan).unwrap_or("the row id");
    let method = match &scan.access {
        Access::Index(read) if read.bounds.index.is_none() && read.is_unbounded() => "Seq Scan".to_owned(),
        Access::Index(read) if read.is_index_only => format!("Index Only Scan using {index}"),
        Access::Index(_) | Access::Nearest(_) => format!("Index Scan using {index}"),
        Access::KeySet(set) => {
            let mut sources = Vec::from_iter(set.leaves().into_iter().map(|leaf| match leaf {
                KeySet::Index(bounds) => super::scans::index_name(scan, bounds),
                KeySet::Terms(search) => search.index.descriptor.name.as_str(),
                _ => "ctid",
            }));
            sources.dedup();
            format!("Bitmap Heap Scan using {}", sources.join(", "))
        }
    };
    on_table(&method, scan)
}

fn on_table(method: &str, scan: &Scan) -> String {
    if scan.alias == scan.table.name {
        return format!("{method} on {}", scan.table.name);
    }
    format!("{method} on {} {}", scan.table.name, scan.alias)
}
