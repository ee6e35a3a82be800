//! The planner's estimates for the nodes of a physical plan, for EXPLAIN.
//!
//! [`Estimate`] works on logical plans. DataFusion keeps no link from a physical node to its logical node, and may swap
//! the sides of a join. So a physical scan, filter, join or aggregate looks up its estimate by its kind and the tables
//! below it. Other nodes take the estimate of their input.

use std::{collections::HashMap, sync::Arc};

use datafusion::{logical_expr::LogicalPlan, physical_plan::ExecutionPlan};

use crate::{distributed::scan_of, estimate::Estimate, scan::RegionTable, subplan::SubplanScan};

/// The kinds of plan nodes for which EXPLAIN shows row estimates. A physical node's kind is found by searching its name
/// for these words: `HashJoinExec` is a "Join".
const KINDS: [&str; 4] = ["Scan", "Filter", "Join", "Aggregate"];

/// The ids of the tables below a node, ascending.
type TableIds = Vec<u32>;

/// The row estimates of one plan's nodes, keyed by node kind and the tables below the node. The value is `None` if
/// several nodes have the same key but different estimates.
#[derive(Clone, Debug, Default)]
pub struct Estimates(HashMap<(&'static str, TableIds), Option<f64>>);

impl Estimates {
    /// Collects the estimates of an optimised logical plan.
    pub fn new(plan: &LogicalPlan) -> Self {
        let mut estimates = Estimates::default();
        estimates.add(plan);
        estimates
    }

    fn add(&mut self, plan: &LogicalPlan) -> TableIds {
        let mut below = Vec::from_iter(plan.inputs().into_iter().flat_map(|input| self.add(input)));
        below.sort_unstable();

        let kind = match plan {
            LogicalPlan::TableScan(scan) => {
                below.extend(RegionTable::of(scan).map(|table| table.descriptor().id));
                "Scan"
            }
            LogicalPlan::Filter(_) => "Filter",
            LogicalPlan::Join(_) => "Join",
            LogicalPlan::Aggregate(_) => "Aggregate",
            _ => return below,
        };
        self.put(kind, &below, Estimate::of(plan));
        below
    }

    fn put(&mut self, kind: &'static str, below: &TableIds, estimate: Option<Estimate>) {
        let rows = estimate.map(|estimate| estimate.rows).filter(|_| !below.is_empty());
        self.0
            .entry((kind, below.clone()))
            .and_modify(|entry| *entry = entry.filter(|_| *entry == rows))
            .or_insert(rows);
    }

    /// Returns a node's estimated output rows.
    pub fn of(&self, node: &Arc<dyn ExecutionPlan>) -> Option<f64> {
        if let Some(subplan) = node.downcast_ref::<SubplanScan>() {
            return Estimate::of(&subplan.result.step.logical).map(|estimate| estimate.rows);
        }

        let kind = scan_of(node).map(|_| "Scan").or_else(|| KINDS.into_iter().find(|kind| node.name().contains(kind)));
        let rows = match (kind, &node.children()[..]) {
            (Some(kind), _) => (*self.0.get(&(kind, tables_below(node)))?)?,
            (None, all @ [_, _, ..]) if node.name() == "UnionExec" => {
                all.iter().map(|child| self.of(child)).sum::<Option<f64>>()?
            }
            (None, children) => self.of(children.first()?)?,
        };
        Some(node.fetch().map_or(rows, |fetch| rows.min(fetch as f64)))
    }
}

fn tables_below(node: &Arc<dyn ExecutionPlan>) -> TableIds {
    let scanned_table = scan_of(node).and_then(|scan| Some(scan.origin.as_ref()?.table.id));
    let mut all = Vec::from_iter(node.children().into_iter().flat_map(tables_below).chain(scanned_table));
    all.sort_unstable();
    all
}
