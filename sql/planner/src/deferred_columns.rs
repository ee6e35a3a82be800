//! Postpones the fetch of long values until after a top-N sort (late materialization).
//!
//! ```text
//!   Limit ◄── Sort ◄── Project ◄── Scan
//!              │                    └─ leaves out the long values that only the nodes above the sort read
//!              └─ keeps the stored row, and fetches those values for the rows that it returns
//! ```
//!
//! A sort without a LIMIT returns every row, so it is better served by the scan, which fetches in batches.

use pg::{eval::as_column, tree::Expr};

use crate::{
    expression::has_subplan,
    plan::{ColumnId, DeferredColumns, Node, NodeKind, PlanColumn, Scan, ScanColumn, Sort},
};

/// Sets [`Scan::deferred_columns`] if `node` is a LIMIT over the sorted rows of one scan. `columns` gets the register
/// of the stored row.
pub(crate) fn defer_below_limit(node: &mut Node, columns: &mut Vec<PlanColumn>) {
    let NodeKind::Limit(limit) = &mut *node.kind else { return };
    if limit.count.is_none() {
        return;
    }
    let Some(sort) = sort_below(&mut limit.input) else { return };
    let positions = deferrable_positions(sort);
    if positions.is_empty() {
        return;
    }

    let Some(scan) = scan_below(&mut sort.input) else { return };
    let stored_row = ColumnId(columns.len() as u32);
    columns.push(PlanColumn { type_oid: pg::oid::BYTEA, relation: "".into(), name: "".into() });
    scan.deferred_columns = Some(DeferredColumns { positions, stored_row });
}

fn sort_below(node: &mut Node) -> Option<&mut Sort> {
    match &mut *node.kind {
        NodeKind::Sort(sort) => Some(sort),
        NodeKind::Project(project) => sort_below(&mut project.input),
        NodeKind::LockRows(lock) => sort_below(&mut lock.input),
        _ => None,
    }
}

fn scan_below(node: &mut Node) -> Option<&mut Scan> {
    match &mut *node.kind {
        NodeKind::Scan(scan) => Some(scan),
        NodeKind::Project(project) => scan_below(&mut project.input),
        _ => None,
    }
}

/// Returns the positions of the scanned table's columns that neither `sort` nor a node below it reads.
fn deferrable_positions(sort: &Sort) -> Vec<usize> {
    // The stored row is in no node's output, so no row may wait in a buffer on its way into the sort. That happens in an
    // incremental sort, and in a projection that calls `nextval`.
    let is_unbuffered = sort.presorted == 0 && sort.input.is_repeatable;
    let Some(scan) = sort.input_scan().filter(|_| is_unbuffered) else { return Vec::new() };

    let nodes = std::iter::successors(Some(&sort.input), |node| node.inputs().first().copied());
    let exprs = Vec::from_iter(nodes.flat_map(Node::exprs));
    let is_read = |register: ColumnId| {
        sort.keys.iter().any(|key| key.column == register) || exprs.iter().any(|expr| may_read(expr, register))
    };

    let mut positions = Vec::new();
    let mut read_positions = scan.table.key.clone();
    for (register, column) in &scan.columns {
        match column {
            ScanColumn::Column(at) if is_read(*register) => read_positions.push(*at),
            ScanColumn::Column(at) => positions.push(*at),
            _ => {}
        }
    }
    positions.retain(|at| !read_positions.contains(at));
    positions
}

/// Returns whether `expr` may read `register`. A subquery is assumed to read all registers.
fn may_read(expr: &Expr, register: ColumnId) -> bool {
    has_subplan(expr) || expr.find(0, &mut |part, _| as_column(part).filter(|column| *column == register)).is_some()
}
