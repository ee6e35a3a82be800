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
        self.assigns(parent, &key.referenced)
            || (changes_children(key.on_update) && (is_generated || self.has_triggers(catalog)))
    }

    /// Returns whether an update may move a row between partitions in a way that `key` sees as a delete from `parent`.
    fn may_delete_by_move(&self, parent: &Table, key: &ForeignKeyDescriptor, catalog: &CatalogSnapshot) -> bool {
        if self.updated.is_empty() || self.table.family.partitioned_by.is_none() {
            return false;
        }

        // A trigger can change the partition key, or skip the insert with which a move ends.
        if changes_children(key.on_delete) && self.has_triggers(catalog) {
            return true;
        }

        let ancestors = Vec::from_iter(catalog.upwards(parent.id).skip(1));
        let is_partition_of_target = ancestors.iter().any(|ancestor| ancestor.id == self.table.id);
        let mut partition_columns = ancestors.iter().flat_map(|ancestor| ancestor.partition_columns());
        is_partition_of_target && partition_columns.any(|name| self.updated.contains(name.as_str()))
    }

    /// Returns whether the table, or one of its partitions or inheritance children, has a trigger.
    fn has_triggers(&self, catalog: &CatalogSnapshot) -> bool {
        catalog.descendants(self.table.id).iter().any(|table| catalog.has_triggers(table.id))
    }

    /// Returns the reads of the parents that the new values need, also for the keys that only a descendant has.
    fn parent_reads(&self, catalog: &CatalogSnapshot) -> Vec<RelationAccess> {
        let id = self.table.id;
        let tables = if self.updated.is_empty() { catalog.with_partitions(id) } else { catalog.descendants(id) };

        let mut reads = Vec::new();
        for table in tables {
            for key in table.foreign_keys.iter().filter(|key| key.enforced) {
                if let Some(parent) = catalog.by_id(key.parent)
                    && (self.inserts || self.assigns(table, &key.columns))
                    && (table.id == id || catalog.inherited_key(table, key).is_none())
                {
                    reads.push(RelationAccess::of_columns(parent, acl::SELECT, &key.referenced));
                }
            }
        }
        reads
    }
}

fn changes_children(action: Action) -> bool {
    !matches!(action, Action::NoAction | Action::Restrict)
}

/// Returns the accesses by which foreign keys check or continue the write `access`.
pub(super) fn accesses_by_keys(access: &RelationAccess, catalog: &CatalogSnapshot) -> Vec<RelationAccess> {
    let mut changes = Vec::from_iter(catalog.by_id(access.oid()).map(|table| RowChange::of_access(access, table)));
    let mut followed_keys = BTreeSet::new();
    let mut accesses = Vec::new();
    while let Some(change) = changes.pop() {
        if change.needs_parents {
            accesses.extend(change.parent_reads(catalog));
        }
        if !change.deletes && change.updated.is_empty() {
            continue;
        }

        for (holder, key) in catalog.descendants(change.table.id).into_iter().flat_map(|table| catalog.keys_on(table)) {
            let (child, key) = catalog.declared_key(holder, key);
            let Some(parent) = catalog.by_id(key.parent).filter(|_| key.enforced) else { continue };

            for on_delete in [true, false] {
                let applies = if on_delete {
                    change.deletes || change.may_delete_by_move(parent, key, catalog)
                } else {
                    change.may_change_key(parent, key, catalog)
                };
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
