//! Predicts what the foreign keys of a deleted row will read and lock ([`PrefetchPlan`]). Pure logic, without I/O.

use catalog::{CatalogSnapshot, Table, foreign_key::Action};
use kv::{PrefetchPlan, RowLockMode};

use super::children::best_index;
use crate::write::{
    Target,
    speculation::{child_scan, lock_rule},
};

/// Adds to `plan` the searches for the children of deleted rows of `parent`. `deletes_all` tells that the statement
/// deletes each such row that it reads, and reads no other table. A cascade then locks all children that are found.
pub fn prefetch_children(plan: &mut PrefetchPlan, catalog: &CatalogSnapshot, parent: &Table, deletes_all: bool) {
    if parent.family.keys_disabled {
        return;
    }

    let children = parent.family.referrers.iter().filter_map(|id| catalog.by_id(*id));
    for child in children.filter(|child| child.id != parent.id && child.family.partitioned_by.is_none()) {
        let target = Target::of(child);
        let keys = child.foreign_keys.iter().filter(|key| key.enforced && key.parent == parent.id);
        for key in keys.filter(|key| key.referenced == parent.key) {
            let (place, leading) = best_index(&target, child, key, &key.columns, Some(parent));
            let index = place.map(|place| &target.indexes[place]);
            let Some(scan) = child_scan((parent, None), (child, index)).filter(|_| !leading.is_empty()) else {
                continue;
            };

            plan.child_scans.push(scan);
            if deletes_all && key.on_delete == Action::Cascade {
                plan.locks.push(lock_rule(child, None, RowLockMode::KeyWrite));
            }
        }
    }
}
