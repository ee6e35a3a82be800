//! The tables that a write may read or change through foreign keys. Pure logic, without I/O.
//!
//! Checks and simple actions run in batches, below the executor. So they are logged with their statement, once for each
//! key, whether or not a row then needs them.

use std::collections::BTreeSet;

use catalog::{CatalogSnapshot, ForeignKeyDescriptor, Table, foreign_key::Action, role::acl};

use super::relations::RelationAccess;

/// What a statement or a referential action does to the rows of one table.
struct RowChange<'a> {
    table: &'a Table,
    inserts: bool,
    deletes: bool,
    /// The names of the assigned columns.
    updated: BTreeSet<&'a str>,
    /// Whether the assigned values may need a parent. Those of SET NULL do not.
    needs_parents: bool,
}

impl<'a> RowChange<'a> {
    fn of_access(access: &RelationAccess, table: &'a Table) -> Self {
        let columns = (1_i16..).zip(table.visible());
        let updated = columns.filter(|(number, _)| access.updates(*number));
        RowChange {
            table,
            inserts: access.requires(acl::INSERT),
            deletes: access.requires(acl::DELETE),
            updated: updated.map(|(_, (_, column))| column.name.as_str()).collect(),
            needs_parents: true,
        }
    }

    fn of_action(child: &'a Table, key: &ForeignKeyDescriptor, action: Action, on_delete: bool) -> Self {
        let deletes = on_delete && action == Action::Cascade;
        let assigned = if deletes { Vec::new() } else { key.set_by(on_delete) };
        let updated = assigned.into_iter().map(|at| child.columns[at].name.as_str()).collect();
        RowChange { table: child, inserts: false, deletes, updated, needs_parents: action != Action::SetNull }
    }

    /// Returns whether one of the columns at these positions of `table` is assigned.
    fn assigns(&self, table: &Table, positions: &[usize]) -> bool {
        positions.iter().any(|at| self.updated.contains(table.columns[*at].name.as_str()))
    }

    /// Returns whether an update may change the key that `key` references in `parent`, and so check or change children.
    fn may_change_key(&self, parent: &Table, key: &ForeignKeyDescriptor, catalog: &CatalogSnapshot) -> bool {
        if self.updated.is_empty() {
            return false;
        }

        // A trigger or a generation expression can change a column that SET does not name.
        let is_generated = key.referenced.iter().any(|at| parent.columns[*at].generated.is_some());
        let has_triggers = || catalog.with_partitions(self.table.id).iter().any(|table| catalog.has_triggers(table.id));
        let changes_children = !matches!(key.on_update, Action::NoAction | Action::Restrict);
        self.assigns(parent, &key.referenced) || (changes_children && (is_generated || has_triggers()))
    }
}

/// Returns the accesses by which foreign keys check or continue the write `access`.
pub(super) fn accesses_by_keys(access: &RelationAccess, catalog: &CatalogSnapshot) -> Vec<RelationAccess> {
    let mut changes = Vec::from_iter(catalog.by_id(access.oid()).map(|table| RowChange::of_access(access, table)));
    let mut followed_keys = BTreeSet::new();
    let mut accesses = Vec::new();
    while let Some(change) = changes.pop() {
        for key in change.table.foreign_keys.iter().filter(|key| key.enforced && change.needs_parents) {
            if let Some(parent) = catalog.by_id(key.parent)
                && (change.inserts || change.assigns(change.table, &key.columns))
            {
                accesses.push(RelationAccess::of_columns(parent, acl::SELECT, &key.referenced));
            }
        }
        if !change.deletes && change.updated.is_empty() {
            continue;
        }

        for (holder, key) in catalog.descendants(change.table.id).into_iter().flat_map(|table| catalog.keys_on(table)) {
            let (child, key) = catalog.declared_key(holder, key);
            let Some(parent) = catalog.by_id(key.parent).filter(|_| key.enforced) else { continue };

            for on_delete in [true, false] {
                let applies = if on_delete { change.deletes } else { change.may_change_key(parent, key, catalog) };
                if !applies || !followed_keys.insert((key.id, on_delete)) {
                    continue;
                }

                let action = if on_delete { key.on_delete } else { key.on_update };
                if action == Action::NoAction {
                    // Another row may have taken over the removed key.
                    accesses.push(RelationAccess::of_columns(parent, acl::SELECT, &key.referenced));
                }
                let privilege = match action {
                    Action::NoAction | Action::Restrict => acl::SELECT,
                    Action::Cascade if on_delete => acl::DELETE,
                    _ => acl::UPDATE,
                };
                accesses.push(RelationAccess::of_columns(child, privilege | acl::SELECT, &key.columns));
                if privilege != acl::SELECT {
                    changes.push(RowChange::of_action(child, key, action, on_delete));
                }
            }
        }
    }
    accesses
}
