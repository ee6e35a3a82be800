//! Predicts what a plan will read and lock, given the keys that it has read before ([`PrefetchPlan`]). Pure logic,
//! without I/O.
//!
//! ```text
//!   Update on invoice ◄── locks each invoice that is read
//!     Nested Loop
//!       Scan account (number = $1)
//!       Scan invoice (account_id = account.id) ◄── a child scan
//! ```

use bytes::Bytes;
use catalog::{CatalogSnapshot, Table};
use kv::{ChildScan, PrefetchPlan, RowLockMode};
use pg::{SessionSnapshot, Value, WriteKind, eval::as_column};
use planner::plan::{
    Access, ColumnId, IndexScan, JoinType, KeyValues, ModifyTable, NestedLoop, Node, NodeKind, OnConflict, Plan, Scan,
    ScanColumn,
};
use proto::wire::RowFilter;
use table::{
    constraint::foreign::prefetch_children,
    write::{
        entry_locks::delete_entry_locks,
        speculation::{child_scan, delete_lock_rules, lock_rule},
    },
};

use super::{CachedPlan, CachedQuery, lock_filter::FilterInputs};

impl CachedPlan {
    /// Returns what leaders may read and lock ahead of a speculative run of this plan of `query`. Its label is empty.
    pub fn prefetch_plan(
        &self,
        query: &CachedQuery,
        parameters: &[Value],
        session: &SessionSnapshot,
        catalog: &CatalogSnapshot,
    ) -> PrefetchPlan {
        let mut prefetch = PrefetchPlan::default();
        let nodes = self.plan.nodes();
        // Under a LIMIT, most children would be read in vain.
        if nodes.iter().any(|node| matches!(*node.kind, NodeKind::Limit(_))) {
            return prefetch;
        }

        // The deepest join runs first.
        for node in nodes.iter().rev() {
            if let NodeKind::NestedLoop(join) = &*node.kind {
                prefetch.child_scans.extend(inner_side_as_child_scan(join));
            }
        }
        // A user's function may read other rows of the locked table.
        if !query.statement().calls_users() {
            let inputs = FilterInputs { statement: query.statement(), parameters, session };
            predict_locks(&mut prefetch, &self.plan, &inputs, catalog);
        }
        prefetch
    }

    /// Returns the table of an INSERT with ON CONFLICT, which reads it without a scan.
    pub fn upserted_table(&self) -> Option<&Table> {
        let NodeKind::ModifyTable(write) = &*below_projections(&self.plan.root).kind else { return None };
        write.relation.table.as_ref().filter(|_| write.on_conflict.is_some())
    }
}

/// Adds the locks of a statement that locks every row that a scan returns, and the children of a DELETE.
fn predict_locks(prefetch: &mut PrefetchPlan, plan: &Plan, inputs: &FilterInputs<'_>, catalog: &CatalogSnapshot) {
    if !plan.subplans.is_empty() || !plan.ctes.is_empty() {
        return;
    }

    match &*below_projections(&plan.root).kind {
        NodeKind::ModifyTable(write) => predict_write_locks(prefetch, write, inputs, catalog),
        NodeKind::LockRows(lock) => {
            for locked in &lock.tables {
                // A filter on one table keeps all others from being locked early, so the plan has at most one.
                if let Some((_, filter)) = locked_scan_of(locked.row.table.id, &lock.input, inputs) {
                    prefetch.lock_filter = filter;
                    prefetch.locks.push(lock_rule(&locked.row.table, None, locked.lock_mode()));
                }
            }
        }
        _ => {}
    }
}

fn predict_write_locks(
    prefetch: &mut PrefetchPlan,
    write: &ModifyTable,
    inputs: &FilterInputs<'_>,
    catalog: &CatalogSnapshot,
) {
    let Some(table) = write.relation.table.as_ref() else { return };
    let (scan, filter) =
        locked_scan_of(table.id, &write.input, inputs).filter(|_| write.kind != WriteKind::Insert).unzip();
    prefetch.lock_filter = filter.flatten();
    match write.kind {
        // Each key that is read then belongs to a conflict.
        WriteKind::Insert if scans_below(&write.input).is_empty() => {
            prefetch.locks.extend(upsert_locks(write, table).into_iter().flatten());
        }
        // The lock of an update that assigns a key depends on the new value.
        WriteKind::Update
            if scan.is_some() && write.relation.member(table.id).is_ok_and(|member| !member.assigns_key) =>
        {
            prefetch.locks.push(lock_rule(table, None, RowLockMode::NoKeyWrite));
        }
        WriteKind::Delete => {
            if let Some(scan) = scan {
                prefetch.locks.extend(delete_lock_rules(table, scan.bounds.index.as_deref()));
                prefetch.entry_locks.extend(delete_entry_locks(table));
            }
            prefetch_children(prefetch, catalog, table);
        }
        _ => {}
    }
}

/// Returns the locks of an upsert that finds its conflicts through a secondary index: it probes the entries, and locks
/// their rows. An upsert by the primary key needs none, because its lock request returns the row.
fn upsert_locks(write: &ModifyTable, table: &Table) -> Option<[(Bytes, RowLockMode); 2]> {
    let clause = write.on_conflict.as_ref()?;
    let member = write.relation.member(table.id).ok()?;
    let index = member.arbiters.only_secondary_index(&member.target)?;
    let row_mode = match clause {
        OnConflict::Nothing => RowLockMode::Probe,
        OnConflict::Update { .. } if member.assigns_key => RowLockMode::KeyWrite,
        OnConflict::Update { .. } => RowLockMode::NoKeyWrite,
    };
    Some([lock_rule(table, Some(index), RowLockMode::Probe), lock_rule(table, None, row_mode)])
}

/// Returns the only scan of the table with `id` below `input`, and its filter if it has one. Returns `None` unless a
/// leader can test that filter, and all rows that pass it are expected to come out of `input`.
fn locked_scan_of<'p>(
    id: u32,
    input: &'p Node,
    inputs: &FilterInputs<'_>,
) -> Option<(&'p IndexScan, Option<RowFilter>)> {
    let mut scans = scans_below(input);
    scans.retain(|scan| scan.table.id == id);
    let [scan] = scans[..] else { return None };
    let Access::Index(index_scan) = &scan.access else { return None };
    if !keeps_rows_of(id, input) {
        return None;
    }

    let filter = if scan.filter.is_empty() { None } else { Some(inputs.lock_filter(scan)?) };
    Some((index_scan, filter))
}

/// Returns whether `node` filters only in the scan of the table with `id`, and has no join that may drop a row of that
/// table, or its parent.
fn keeps_rows_of(id: u32, node: &Node) -> bool {
    let node = below_projections(node);
    match &*node.kind {
        NodeKind::Scan(scan @ Scan { access: Access::Index(index_scan), .. }) => {
            (scan.filter.is_empty() || scan.table.id == id) && !index_scan.is_unbounded()
        }
        NodeKind::Sort(sort) => keeps_rows_of(id, &sort.input),
        NodeKind::NestedLoop(join) => {
            let is_on_inner_side = scans_below(&join.inner).iter().any(|scan| scan.table.id == id);
            let keeps_rows = match join.join_type {
                JoinType::Inner => is_on_inner_side || follows_foreign_key(join),
                JoinType::Left => true,
                _ => false,
            };
            keeps_rows && join.conditions.is_empty() && keeps_rows_of(id, &join.outer) && keeps_rows_of(id, &join.inner)
        }
        _ => false,
    }
}

/// Returns whether `join` looks up the row that a NOT NULL column references, so that each outer row has a partner.
fn follows_foreign_key(join: &NestedLoop) -> bool {
    let Some((parent, access, column)) = lookup_by_outer_column(join) else { return false };
    let references_parent = |child: &Scan| {
        child.table.foreign_keys.iter().any(|key| {
            let [at] = key.columns[..] else { return false };
            key.validated
                && key.parent == parent.table.id
                && key.referenced == parent.table.key
                && child.table.columns.get(at).is_some_and(|descriptor| !descriptor.nullable)
                && child.columns.contains(&(column, ScanColumn::Column(at)))
        })
    };
    access.bounds.index.is_none() && scans_below(&join.outer).into_iter().any(references_parent)
}

/// Returns the scan of a join's inner side if it looks up the primary key of a table on the outer side.
fn inner_side_as_child_scan(join: &NestedLoop) -> Option<ChildScan> {
    let (child, child_access, column) = lookup_by_outer_column(join)?;
    let is_key_of = |parent: &&Scan| match parent.table.key[..] {
        [at] => parent.columns.contains(&(column, ScanColumn::Column(at))),
        _ => false,
    };
    let parent = scans_below(&join.outer).into_iter().find(is_key_of)?;
    let Access::Index(parent_access) = &parent.access else { return None };

    let mut scan = child_scan(
        (&parent.table, parent_access.bounds.index.as_deref()),
        (&child.table, child_access.bounds.index.as_deref()),
    )?;
    if child_access.is_index_only {
        scan.child_index = None;
    }
    // A leader that ignores the width would scan other rows, and lock them by the plan's rules.
    (scan.integer_width == 0).then_some(scan)
}

/// If the inner side of `join` is a scan whose only bound is an equality with a column, returns it and that column.
fn lookup_by_outer_column(join: &NestedLoop) -> Option<(&Scan, &IndexScan, ColumnId)> {
    let NodeKind::Scan(scan) = &*below_projections(&join.inner).kind else { return None };
    let Access::Index(index_scan) = &scan.access else { return None };
    let [KeyValues::List(values)] = &index_scan.bounds.equal[..] else { return None };
    let [value] = &values[..] else { return None };

    let has_other_bounds = !index_scan.bounds.range.is_empty() || !index_scan.later_bounds.is_empty();
    as_column(value.expr()).filter(|_| !has_other_bounds).map(|column| (scan, index_scan, column))
}

/// Skips the nodes that pass on their input's rows one for one.
fn below_projections(node: &Node) -> &Node {
    match &*node.kind {
        NodeKind::Project(project) => below_projections(&project.input),
        NodeKind::Memoize(memoize) => below_projections(&memoize.input),
        _ => node,
    }
}

fn scans_below(node: &Node) -> Vec<&Scan> {
    match &*node.kind {
        NodeKind::Scan(scan) => vec![scan],
        _ => node.inputs().into_iter().flat_map(scans_below).collect(),
    }
}
