//! Holds plans against the `enable_…` settings and against advice.
//!
//! As in PostgreSQL 18, neither adds to a cost. A node that goes against them is *disabled*, and of two plans the one
//! with fewer disabled nodes wins, whatever it costs. So the planner always finds a plan, and only ever a correct one.
//!
//! Whether a node is disabled follows from the node alone. The planner and EXPLAIN ask the same functions, and a
//! statement that nobody steers pays one test for each choice. Advice on a scan or a join overrides the settings there.

mod choices;
mod feedback;
mod generate;

use catalog::{CatalogSnapshot, Table, descriptor::PRIMARY_INDEX};
pub use generate::generate_advice;

use crate::{
    advice::{
        Engine, JoinStrategy, PlanMethod, QualifiedName, Rule, ScanMethod, ScanRule, Steering, Target, is_same_set,
        splits_group,
    },
    plan::{Access, ColumnarMode, KeySet, Node, NodeKind, Scan},
};

/// The settings and advice of one statement, with the catalog in which the advice finds its indexes.
#[derive(Clone, Copy)]
pub struct PlanConstraints<'a> {
    /// The settings and the advice.
    pub steering: &'a Steering,
    /// The catalog that the statement is planned against.
    pub catalog: &'a CatalogSnapshot,
}

/// A join as advice sees it.
pub(crate) struct JoinShape {
    pub outer: Vec<Target>,
    pub inner: Vec<Target>,
    pub strategy: JoinStrategy,
}

impl JoinShape {
    /// Returns `None` for another node, and for the loop that combines the `min` and `max` of one table.
    fn of(node: &Node) -> Option<Self> {
        let (outer, inner, strategy) = match &*node.kind {
            NodeKind::HashJoin(join) => (&join.outer, &join.inner, JoinStrategy::Hash),
            NodeKind::NestedLoop(join) => (&join.outer, &join.inner, loop_strategy(&join.inner)),
            _ => return None,
        };

        let join = JoinShape { outer: targets_of(outer), inner: targets_of(inner), strategy };
        (!join.inner.iter().any(|target| join.outer.contains(target))).then_some(join)
    }

    /// Returns whether both sides have targets. The one row of a query without FROM is none.
    fn is_nameable(&self) -> bool {
        !self.outer.is_empty() && !self.inner.is_empty()
    }
}

fn loop_strategy(inner: &Node) -> JoinStrategy {
    match *inner.kind {
        // A FROM item that stores its own rows does so under any join.
        _ if inner.target.is_some() => JoinStrategy::PlainLoop,
        NodeKind::Materialize(_) => JoinStrategy::MaterializedLoop,
        NodeKind::Memoize(_) => JoinStrategy::MemoizedLoop,
        _ => JoinStrategy::PlainLoop,
    }
}

/// Returns the FROM items that `node` joins. A subquery that was not pulled up counts as one.
pub(crate) fn targets_of(node: &Node) -> Vec<Target> {
    match &node.target {
        Some(target) => vec![target.clone()],
        None => node.inputs().into_iter().flat_map(targets_of).collect(),
    }
}

fn scan_method(access: &Access) -> ScanMethod {
    let is_address = |leaf: &&KeySet| matches!(leaf, KeySet::Ctid(_) | KeySet::RowKey(_));
    match access {
        Access::Index(scan) if scan.bounds.index.is_none() && scan.is_unbounded() && !scan.is_backward => {
            ScanMethod::Sequential
        }
        Access::Index(scan) if scan.is_index_only => ScanMethod::IndexOnly,
        Access::Index(_) | Access::Nearest(_) => ScanMethod::Index,
        Access::KeySet(set) if set.leaves().iter().all(is_address) => ScanMethod::Tid,
        Access::KeySet(_) => ScanMethod::Bitmap,
    }
}

/// Returns the id of the index that `access` reads in order; `None` for a bitmap scan.
fn scanned_index(access: &Access) -> Option<u32> {
    match access {
        Access::Index(scan) => Some(scan.bounds.index.as_ref().map_or(PRIMARY_INDEX, |index| index.descriptor.id)),
        Access::Nearest(scan) => Some(scan.index.descriptor.id),
        Access::KeySet(_) => None,
    }
}

/// Returns the name of the index that a scan reads in order; `None` for a bitmap scan, and for the hidden primary key.
pub(crate) fn scanned_index_name(scan: &Scan) -> Option<&str> {
    let name = match &scan.access {
        Access::Index(index_scan) => match &index_scan.bounds.index {
            Some(index) => &index.descriptor.name,
            None => scan.table.primary_key.as_ref()?,
        },
        Access::Nearest(search) => &search.index.descriptor.name,
        Access::KeySet(_) => return None,
    };
    Some(name.as_str())
}

/// Returns whether `rule` is about the scan of `table` for `target`.
fn is_about(rule: &ScanRule, target: &Target, table: &Table) -> bool {
    let names_table = |partition: &QualifiedName| partition.name == table.name && partition.fits_schema(&table.schema);
    rule.target == *target && rule.partition.as_ref().is_none_or(names_table)
}

/// Returns whether a plan that complies with `rule` can have `join`.
fn permits_join(rule: &Rule, join: &JoinShape) -> bool {
    match rule {
        Rule::JoinOrder(order) => order.permits(&join.outer, &join.inner),
        Rule::JoinMethod(inner, strategy) if is_same_set(inner, &join.inner) => *strategy == join.strategy,
        Rule::JoinMethod(inner, _) => {
            !is_same_set(inner, &join.outer) && !splits_group(inner, &join.outer, &join.inner)
        }
        _ => true,
    }
}

impl PlanConstraints<'_> {
    /// Returns the id of the index of `table` that has this name, or that is attached to an index with this name.
    fn find_index(self, table: &Table, index: &QualifiedName) -> Option<u32> {
        if index.fits_schema(&table.schema)
            && let Some(id) = table.index_id(&index.name)
        {
            return Some(id);
        }

        let parent_index = self.find_index(self.catalog.upwards(table.id).nth(1)?, index)?;
        table.stored_index_links()?.into_iter().find(|link| link.above == parent_index).map(|link| link.own)
    }

    /// Returns whether `access` complies with `rule`; `None` if `table` lacks the rule's index.
    fn scan_complies(self, rule: &ScanRule, table: &Table, access: &Access) -> Option<bool> {
        let Some(index) = &rule.index else { return Some(scan_method(access) == rule.method) };
        let index = self.find_index(table, index)?;

        // The primary key holds the rows. So every scan of it is an index scan, and also an index-only scan.
        let has_method = index == PRIMARY_INDEX || scan_method(access) == rule.method;
        Some(has_method && scanned_index(access) == Some(index))
    }

    /// Returns whether `access` complies with the advice on its table; `None` if there is none that can be applied.
    pub(crate) fn scan_follows_advice(self, target: &Target, table: &Table, access: &Access) -> Option<bool> {
        let verdicts = self.steering.rules().filter_map(|rule| match rule {
            Rule::Scan(rule) if is_about(rule, target, table) => self.scan_complies(rule, table, access),
            _ => None,
        });
        // Of conflicting rules, one can be followed.
        verdicts.max()
    }

    pub(crate) fn disables_scan(self, target: &Target, table: &Table, access: &Access) -> bool {
        if let Some(follows_advice) = self.scan_follows_advice(target, table, access) {
            return !follows_advice;
        }

        let disables = |method| self.steering.disables(method);
        match (scan_method(access), access) {
            // A plan that relies on the order of the primary key has what PostgreSQL calls an index scan.
            (ScanMethod::Sequential, Access::Index(scan)) if scan.is_ordered => {
                disables(PlanMethod::SeqScan) && disables(PlanMethod::IndexScan)
            }
            (ScanMethod::Sequential, _) => disables(PlanMethod::SeqScan),
            (ScanMethod::Index, _) => disables(PlanMethod::IndexScan),
            (ScanMethod::IndexOnly, _) => disables(PlanMethod::IndexScan) || disables(PlanMethod::IndexOnlyScan),
            (ScanMethod::Bitmap, _) => disables(PlanMethod::BitmapScan),
            // WHERE CURRENT OF always finds its row by its address.
            (ScanMethod::Tid, Access::KeySet(KeySet::RowKey(_))) => false,
            (ScanMethod::Tid, _) => disables(PlanMethod::TidScan),
        }
    }

    /// Returns the number of pieces of advice that `join` goes against, plus one if a setting disables its method.
    pub(crate) fn join_violations(self, join: &JoinShape) -> usize {
        let disables = |method| self.steering.disables(method);
        let is_method_disabled = match join.strategy {
            JoinStrategy::Hash => disables(PlanMethod::HashJoin),
            JoinStrategy::PlainLoop => disables(PlanMethod::NestedLoop),
            JoinStrategy::MaterializedLoop => disables(PlanMethod::NestedLoop) || disables(PlanMethod::Materialize),
            JoinStrategy::MemoizedLoop => disables(PlanMethod::NestedLoop) || disables(PlanMethod::Memoize),
        };

        let rules = || self.steering.rules().filter(|_| join.is_nameable());
        let is_advised =
            rules().any(|rule| matches!(rule, Rule::JoinMethod(inner, _) if is_same_set(inner, &join.inner)));
        rules().filter(|rule| !permits_join(rule, join)).count() + usize::from(is_method_disabled && !is_advised)
    }

    /// Returns whether the node itself goes against a setting or against advice.
    pub(crate) fn disables_node(self, node: &Node) -> bool {
        let disables = |method| self.steering.disables(method);
        match &*node.kind {
            _ if !self.steering.is_active() => false,
            NodeKind::Scan(scan) => {
                scan.sample.is_none() && self.disables_scan(&scan.target, &scan.table, &scan.access)
            }
            NodeKind::Sort(sort) if sort.presorted > 0 => disables(PlanMethod::IncrementalSort),
            NodeKind::Sort(_) => disables(PlanMethod::Sort),
            NodeKind::Aggregate(aggregate) => {
                !aggregate.is_sorted && !aggregate.keys.is_empty() && disables(PlanMethod::HashAggregate)
            }
            NodeKind::Distinct(distinct) => !distinct.is_sorted && disables(PlanMethod::HashAggregate),
            NodeKind::SetOp(_) => disables(PlanMethod::HashAggregate),
            _ => JoinShape::of(node).is_some_and(|join| self.join_violations(&join) > 0),
        }
    }

    /// Counts the disabled nodes of a plan. A columnar node has those of its row plan.
    pub(crate) fn disabled_nodes(self, root: &Node) -> usize {
        if !self.steering.is_active() {
            return 0;
        }
        let below: usize = root.inputs().into_iter().map(|input| self.disabled_nodes(input)).sum();
        below + usize::from(self.disables_node(root))
    }

    /// Returns the mode in which to choose the engine for the block that `row_plan` computes with these scans. `mode`
    /// is that of the session.
    pub(crate) fn engine_mode(self, mode: ColumnarMode, row_plan: &Node, scans: &[&Scan]) -> ColumnarMode {
        let is_scanned = |target: &Target| scans.iter().any(|scan| scan.target == *target);
        let rules = || self.steering.rules().filter(|rule| rule.targets().iter().any(is_scanned));
        let asks_for = |engine| rules().any(|rule| matches!(rule, Rule::Engine(_, advised) if *advised == engine));
        if asks_for(Engine::Columnar) && !asks_for(Engine::Rows) {
            return ColumnarMode::Force;
        }

        // Advice that names a dropped index constrains nothing.
        let is_applicable = |rule: &Rule| match rule {
            Rule::Scan(rule) => scans.iter().any(|scan| {
                is_about(rule, &scan.target, &scan.table)
                    && self.scan_complies(rule, &scan.table, &scan.access).is_some()
            }),
            other => other.needs_row_executor(),
        };
        if rules().any(is_applicable) || (mode != ColumnarMode::Force && self.avoids_columnar_method(row_plan)) {
            return ColumnarMode::Off;
        }
        mode
    }

    /// Returns whether a row plan does without a disabled method that the columnar engine would use. That engine scans
    /// sequentially, joins and groups by hashing, and sorts.
    fn avoids_columnar_method(self, node: &Node) -> bool {
        let disables = |method| self.steering.disables(method);
        let engine_is_disabled = match &*node.kind {
            NodeKind::Scan(Scan { access: Access::Index(scan), .. })
                if scan.is_ordered && disables(PlanMethod::Sort) =>
            {
                true
            }
            NodeKind::Scan(_) => disables(PlanMethod::SeqScan),
            NodeKind::NestedLoop(_) => disables(PlanMethod::HashJoin),
            NodeKind::Aggregate(aggregate) => !aggregate.keys.is_empty() && disables(PlanMethod::HashAggregate),
            NodeKind::Distinct(_) => disables(PlanMethod::HashAggregate),
            _ => false,
        };
        (engine_is_disabled && !self.disables_node(node))
            || node.inputs().into_iter().any(|input| self.avoids_columnar_method(input))
    }
}
