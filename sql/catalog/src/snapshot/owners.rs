//! Finds the descriptor that an oid belongs to. Pure logic, without I/O.
//!
//! A descriptor's id is its oid. The oids of its indexes, constraints and other parts are listed in the directory.

use std::collections::BTreeSet;

use pg::ObjectKind;

use super::directory::DirectoryKey;
use crate::{
    CatalogSnapshot, Object, Table, TableDescriptor, descriptor::parts::TablePart, role::protection::Protection,
};

impl CatalogSnapshot {
    /// Returns the id of the table, sequence or object that has this oid itself, or as an index, a constraint, a policy
    /// or another part. `None` for a built-in or unknown oid.
    pub fn owner_of(&self, oid: u32) -> Option<u32> {
        if !pg::oids::is_user_defined(oid) {
            return None;
        }
        if self.has(oid) {
            return Some(oid);
        }
        self.directory.ids_for_key(DirectoryKey::Member(oid)).find(|id| self.has(*id))
    }

    /// Returns the table that has this oid, itself or as a part.
    pub fn table_with(&self, oid: u32) -> Option<&Table> {
        self.by_id(oid).or_else(|| self.by_id(self.owner_of(oid)?))
    }

    /// Returns the table whose keys begin with this storage id.
    pub fn table_with_storage(&self, storage_id: u64) -> Option<&Table> {
        self.directory.ids_for_key(DirectoryKey::Storage(storage_id)).find_map(|id| self.by_id(id))
    }

    /// Returns the object that has this oid, itself or as a part. A partition's copy of a trigger counts as a part of
    /// the trigger.
    pub fn object_with(&self, oid: u32) -> Option<&Object> {
        let owner = self.owner_of(oid)?;
        match self.by_id(owner).and_then(|table| table.part_with(oid)) {
            Some(TablePart::TriggerCopy(trigger) | TablePart::TriggerCopyConstraint(trigger)) => self.object(trigger),
            _ => self.object(owner),
        }
    }

    /// Returns the table whose row type, or the array type of that, has this oid.
    pub fn table_of_type(&self, oid: u32) -> Option<&Table> {
        self.table_with(oid).filter(|table| table.has_row_type(oid))
    }

    /// Returns the id that a definition records when it names this oid: that of a secondary index or a constraint,
    /// which can be dropped or renamed by itself, or else that of the [owner](Self::owner_of).
    pub fn id_for_reference(&self, oid: u32) -> Option<u32> {
        let owner = self.owner_of(oid)?;
        let is_member = self.by_id(owner).is_some_and(|table| table.member_ids().any(|id| id == oid));
        Some(if is_member { oid } else { owner })
    }

    /// Returns true if a role, a database or anything in this database has the oid.
    pub fn is_oid_in_use(&self, oid: u32) -> bool {
        self.owner_of(oid).is_some() || self.roles().by_oid(oid).is_some() || self.database_by_id(oid).is_some()
    }

    /// Lists in the directory the policies that a table's `protection` has, in place of its present ones.
    pub(super) fn list_policies(&mut self, table: u32, protection: Option<&Protection>) {
        let old_keys = Vec::from_iter(self.policies_of(table).iter().map(|policy| DirectoryKey::Member(policy.id)));
        self.directory.remove(table, old_keys);

        let policies = protection.into_iter().flat_map(|protection| &protection.policies);
        self.directory.add(table, policies.map(|policy| DirectoryKey::Member(policy.id)));
    }

    /// Returns the tables with a column of a type that the table or object `id` defines, ordered by id.
    pub fn tables_with_column_of(&self, id: u32) -> impl Iterator<Item = &Table> {
        self.tables_under(id, DirectoryKey::ColumnOf)
    }

    /// Returns the tables with an index on an expression of a type that the table or object `id` defines.
    pub fn tables_with_index_key_of(&self, id: u32) -> impl Iterator<Item = &Table> {
        self.tables_under(id, DirectoryKey::IndexKeyOf)
    }

    /// Returns the tables that the directory lists under `key` of `id`, or of a type that `id` defines.
    pub(super) fn tables_under(&self, id: u32, key: fn(u32) -> DirectoryKey) -> impl Iterator<Item = &Table> {
        let mut oids = vec![id];
        if let Some(table) = self.by_id(id) {
            oids.extend([table.row_type(), table.row_type_array()]);
        } else if let Some(object) = self.object(id) {
            oids.extend(object.oids());
        }

        let ids = BTreeSet::from_iter(oids.into_iter().flat_map(|oid| self.directory.ids_for_key(key(oid))));
        ids.into_iter().filter_map(|id| self.by_id(id))
    }

    /// Returns the ids of the partitions that DETACH PARTITION CONCURRENTLY has begun to detach.
    pub fn pending_detaches(&self) -> impl Iterator<Item = u32> {
        self.directory.ids_for_key(DirectoryKey::DetachPending).filter_map(|id| self.by_id(id)?.family.detach_pending)
    }

    /// Returns the parts that a table must have: [its own](TableDescriptor::required_parts), and for a partition the
    /// copies of its ancestors' triggers.
    pub fn required_parts(&self, table: &TableDescriptor) -> Vec<TablePart> {
        let parent_of = |table: &TableDescriptor| {
            table.family.partition.as_ref()?;
            self.by_id(*table.family.parents.first()?)
        };

        let mut parts = table.required_parts();
        for ancestor in std::iter::successors(parent_of(table), |table| parent_of(table)) {
            let is_trigger = |object: &&Object| object.kind == ObjectKind::Trigger && object.goes_with(ancestor.id);
            for trigger in self.attached_to(ancestor.id).filter(is_trigger) {
                parts.extend([TablePart::TriggerCopy(trigger.id), TablePart::TriggerCopyConstraint(trigger.id)]);
            }
        }
        parts
    }
}
