//! Predicts what the foreign keys of a deleted row will read and lock ([`PrefetchPlan`]). Pure logic, without I/O.
//!
//! ```text
//!   account ─┬─ CASCADE ──► invoice ── CASCADE ──► charge       each arrow is a scan with its own locks,
//!            └─ SET NULL ─► invoice                             and only a cascade leads to further scans
//! ```

use catalog::{CatalogSnapshot, ForeignKeyDescriptor, Table, foreign_key::Action};
use kv::{ChildScan, EntryLocks, PrefetchPlan, RowLockMode};

use super::children::best_index;
use crate::write::{
    Target,
    entry_locks::delete_entry_locks,
    locking::unique_columns,
    speculation::{child_scan, delete_lock_rules, lock_rule},
};

/// Adds to `plan` the searches for the children of deleted rows of `parent`, and for those of cascades. A leader locks
/// the children only of the parents that it locks by the plan's own rules.
pub fn prefetch_children(plan: &mut PrefetchPlan, catalog: &CatalogSnapshot, parent: &Table) {
    let mut scans_left = PrefetchPlan::MAX_RULES;
    plan.child_scans.extend(scans_below(catalog, parent, &[], &mut scans_left, &mut plan.entry_locks));
}

/// Returns the scans that follow from a deleted row of `parent`. `ancestors` are the ids of the tables whose cascades
/// lead there. A foreign key that closes a circle is left out. Adds the entries of the deleted children to
/// `entry_locks`.
fn scans_below(
    catalog: &CatalogSnapshot,
    parent: &Table,
    ancestors: &[u32],
    scans_left: &mut usize,
    entry_locks: &mut Vec<EntryLocks>,
) -> Vec<ChildScan> {
    if parent.family.keys_disabled {
        return Vec::new();
    }

    let path = [ancestors, &[parent.id]].concat();
    let mut scans = Vec::new();
    let children = parent.family.referrers.iter().filter_map(|id| catalog.by_id(*id));
    for child in children.filter(|child| !path.contains(&child.id) && child.family.partitioned_by.is_none()) {
        for key in child.foreign_keys.iter().filter(|key| key.enforced && key.parent == parent.id) {
            if *scans_left == 0 {
                return scans;
            }
            let Some(mut scan) = scan_of_key(parent, child, key) else { continue };
            *scans_left -= 1;

            if key.on_delete == Action::Cascade {
                let new_locks = delete_entry_locks(child).filter(|locks| !entry_locks.contains(locks));
                entry_locks.extend(new_locks);
                scan.child_scans = scans_below(catalog, child, &path, scans_left, entry_locks);
            }
            scans.push(scan);
        }
    }
    scans
}

/// Returns the search for the rows of `child` that reference a primary key through `key`, with the locks of its ON
/// DELETE action. Returns `None` if a leader cannot derive that search from the parent's key.
fn scan_of_key(parent: &Table, child: &Table, key: &ForeignKeyDescriptor) -> Option<ChildScan> {
    let target = Target::of(child);
    let (place, leading) = best_index(&target, child, key, &key.columns, Some(parent));
    if key.referenced != parent.key || leading.is_empty() {
        return None;
    }

    let index = place.map(|place| &target.indexes[place]);
    let is_in_key = |at: &usize| child.key.contains(at) || unique_columns(child).any(|unique| unique == *at);
    let locks = match key.on_delete {
        // A check locks a child only on its way to an error.
        Action::NoAction | Action::Restrict => Vec::new(),
        Action::SetNull | Action::SetDefault if !key.columns.iter().any(is_in_key) => {
            vec![lock_rule(child, None, RowLockMode::NoKeyWrite)]
        }
        // A change of a key takes the same locks as a DELETE.
        Action::SetNull | Action::SetDefault | Action::Cascade => delete_lock_rules(child, index),
    };
    Some(ChildScan { locks, ..child_scan((parent, None), (child, index))? })
}
