//! When a key plan speculates, and what leaders may read and lock ahead of it.

use scalar::Env;
use table::write::{entry_locks, speculation};

use super::{
    KeyPlan, ModifyPlan, ReadPlan,
    access::{Access, Selection},
    index_only, lock_filter, run,
};

impl KeyPlan {
    /// Returns the plan's hash if it should speculate on this run, because one request cannot do all its work. To
    /// speculate is to run on this node's own replicas, and to verify those reads afterwards.
    /// `single` means that the statement is its whole transaction, and `keeps_snapshot` that this is at REPEATABLE READ
    /// or SERIALIZABLE.
    pub fn admit_speculation(
        &self,
        single: bool,
        checks_keys: bool,
        keeps_snapshot: bool,
        catalog: &catalog::CatalogSnapshot,
        client: &kv::Client,
    ) -> Option<u64> {
        let table = &self.target().table;
        let reads_many =
            |selection: &Selection| !matches!(&selection.access, Access::Points(points) if points.len() <= 1);
        // `needs_rounds` is whether the statement needs several round trips in turn. `shape` is an arbitrary number
        // that tells apart the kinds of statements on one table in the plan's hash.
        let (needs_rounds, shape) = match self {
            KeyPlan::Read(plan) => (reads_many(&plan.selection), usize::from(plan.limit.is_some())),
            KeyPlan::Insert(_) => (speculation::insert_needs_rounds(table, single, catalog, client), 1),
            KeyPlan::Modify(plan) => {
                let frees_keys = plan.assignments.is_none() && table.indexes.iter().any(|index| index.unique);
                let locks_keys = (frees_keys || index_only::overwrites_unique_entry(plan))
                    && !(single && self.writes_without_snapshot());
                let shape = 2 + plan.assignments.as_ref().map_or(0, Vec::len);
                (checks_keys || locks_keys || run::assigns_key_column(plan) || reads_many(&plan.selection), shape)
            }
        };

        // At the transaction's snapshot, a row is read before it is locked. So is a row that an index or a filter
        // selects, unless this node's replicas give a hint for it. A read by key costs a round only at a remote leader.
        let rows = || catalog::store::rows_of(table.storage_id);
        let reads_before_locking = || {
            if self.searches_rows_to_lock() {
                keeps_snapshot || client.lacks_replicas_in(&rows())
            } else {
                keeps_snapshot && self.reads_for_write() && client.is_partly_remote(&rows())
            }
        };
        let needs_rounds = needs_rounds || reads_before_locking();
        let takes_locks = self.writes() || self.reads_for_write();
        if !needs_rounds || !speculation::saves_round_trips(client, takes_locks, [table].into_iter()) {
            return None;
        }
        speculation::admit(client, table, (shape, takes_locks, self.scanned()))
    }

    /// Returns what leaders may read and lock ahead of a speculative run. Its label is empty. `env` has no row.
    pub fn prefetch_plan(&self, catalog: &catalog::CatalogSnapshot, env: &Env<'_>) -> kv::PrefetchPlan {
        let table = &self.target().table;
        let mut prefetch = kv::PrefetchPlan::default();
        let Some(selection) = self.compiled_where_clause().filter(|_| self.reads_for_write()) else { return prefetch };

        let residual_filter = selection.filter.as_ref().filter(|_| selection.has_residual_condition);
        prefetch.lock_filter = residual_filter.and_then(|filter| lock_filter::lock_filter(table, filter, env));
        let knows_rows = residual_filter.is_none() || prefetch.lock_filter.is_some();
        match self {
            KeyPlan::Read(ReadPlan { lock: Some(lock), limit: None, .. }) if knows_rows => {
                prefetch.locks.push(speculation::lock_rule(table, None, lock.mode));
            }
            KeyPlan::Modify(ModifyPlan { assignments: None, .. }) => {
                if knows_rows {
                    prefetch.locks = speculation::delete_lock_rules(table, self.index());
                    prefetch.entry_locks.extend(entry_locks::delete_entry_locks(table));
                }
                table::constraint::foreign::prefetch_children(&mut prefetch, catalog, table);
            }
            // If a key changes, the entry locks or else the validation strengthen this lock.
            KeyPlan::Modify(plan) if knows_rows => {
                prefetch.locks.push(speculation::lock_rule(table, None, kv::RowLockMode::NoKeyWrite));
                let assignments = run::unique_assignments(plan, env);
                prefetch.entry_locks.extend(entry_locks::update_entry_locks(table, &assignments));
            }
            _ => {}
        }
        prefetch
    }

    /// Returns whether the plan locks rows that their primary keys alone do not select.
    fn searches_rows_to_lock(&self) -> bool {
        let selection = match self {
            KeyPlan::Read(plan) if plan.lock.is_some() => &plan.selection,
            KeyPlan::Modify(plan) => &plan.selection,
            _ => return false,
        };
        selection.index.is_some() || selection.filter.is_some()
    }
}
