//! Tells the sorts and scans below a LIMIT how many rows it needs. The limit itself stays in its place.

use datafusion::{
    common::{
        Result,
        tree_node::{Transformed, TransformedResult, TreeNode},
    },
    logical_expr::LogicalPlan,
};

use crate::{scan::RegionTable, state::UNREACHABLE_ROWS};

/// Sets the `fetch` of each sort and scan whose rows reach a limit through nothing but projections and UNION ALL.
pub fn push_down(plan: LogicalPlan) -> Result<LogicalPlan> {
    let push = |node: LogicalPlan| {
        if !matches!(node, LogicalPlan::Limit(_)) {
            return Ok(Transformed::no(node));
        }
        let Some(fetch) = node.fetch()? else { return Ok(Transformed::no(node)) };

        let rows = fetch.saturating_add(node.skip()?.unwrap_or(0));
        if fetch == 0 || rows >= UNREACHABLE_ROWS {
            return Ok(Transformed::no(node));
        }
        node.map_children(|input| stop_after(input, rows))
    };
    plan.transform_down(push).data()
}

fn stop_after(mut plan: LogicalPlan, rows: usize) -> Result<Transformed<LogicalPlan>> {
    match &mut plan {
        LogicalPlan::Projection(_) | LogicalPlan::Union(_) => {
            return plan.map_children(|input| stop_after(input, rows));
        }
        LogicalPlan::Sort(sort) => sort.fetch = Some(rows),
        LogicalPlan::TableScan(scan) if RegionTable::of(scan).is_some() => scan.fetch = Some(rows),
        _ => return Ok(Transformed::no(plan)),
    }
    Ok(Transformed::yes(plan))
}
