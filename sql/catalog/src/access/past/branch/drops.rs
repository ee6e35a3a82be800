//! How what was dropped since a branch's time was protected last. It comes back so.
//!
//! A drop also takes parts of what stays: a column's grants, and by CASCADE the policies that use what is dropped. Nobody
//! has decided against these, so they come back with what they depend on. A policy that was dropped before stays so.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use pg::ObjectKind;

use crate::{
    CatalogSnapshot,
    role::{
        acl::Acl,
        protection::{Policy, Protection},
    },
};

/// How an object is protected today, or was just before it was dropped.
#[derive(Clone)]
pub struct LastProtection {
    pub(super) record: Arc<Protection>,
    pub(super) has_row_security: bool,
}

impl LastProtection {
    /// Returns how `catalog` protects the object with this oid; `None` if it lacks the object.
    pub fn of(catalog: &CatalogSnapshot, oid: u32) -> Option<Self> {
        let record = catalog.protection(&catalog.securable(oid)?);
        Some(LastProtection {
            record,
            has_row_security: catalog.by_id(oid).is_some_and(|table| table.family.row_security),
        })
    }
}

/// What the drops since a branch's time have taken. Of two notes about the same thing, the later one counts.
#[derive(Default)]
pub struct Drops {
    pub(super) objects: BTreeMap<u32, LastProtection>,
    /// The columns that went with their table or type.
    last_columns: BTreeSet<(u32, u32)>,
    /// By the ids of the table and of the policy.
    policies: BTreeMap<(u32, u32), Policy>,
    /// By the ids of the table and of the column, each with the table's owner.
    column_acls: BTreeMap<(u32, u32), (Acl, u32)>,
}

/// Returns the columns and fields of `old` that `new` lacks, each as the oid of its table or type and its number.
pub fn lost_columns(old: &CatalogSnapshot, new: &CatalogSnapshot) -> BTreeSet<(u32, u32)> {
    let tables = old.tables().map(|table| table.id);
    let relations = tables.chain(old.of_kind(ObjectKind::Type).map(|composite| composite.id));

    let mut lost = BTreeSet::new();
    for relation in relations.filter_map(|id| old.securable(id)) {
        let kept = if new.has(relation.oid) { new.columns_of(&relation) } else { Vec::new() };
        let numbers = old.columns_of(&relation).into_iter().map(|(number, _)| number);
        let gone = numbers.filter(|number| kept.iter().all(|(other, _)| other != number));
        lost.extend(gone.map(|number| (relation.oid, number)));
    }
    lost
}

impl Drops {
    /// Notes how `catalog` protects the objects with these oids.
    pub fn add_protections(&mut self, catalog: &CatalogSnapshot, oids: &BTreeSet<u32>) {
        self.objects.extend(oids.iter().filter_map(|oid| Some((*oid, LastProtection::of(catalog, *oid)?))));
    }

    /// Notes that the objects with these oids were dropped from the catalog `before`.
    pub fn add_objects(&mut self, before: &CatalogSnapshot, oids: &BTreeSet<u32>) {
        self.add_protections(before, oids);
        for relation in oids.iter().filter_map(|oid| before.securable(*oid)) {
            self.last_columns
                .extend(before.columns_of(&relation).into_iter().map(|(number, _)| (relation.oid, number)));
        }

        let uses_one = |id: u32| {
            before.object(id).is_some_and(|condition| condition.referenced_ids().any(|id| oids.contains(&id)))
        };
        self.add_policies(before, &|policy| policy.conditions().any(uses_one));
    }

    /// Returns whether a dropped table or type had lost this column before.
    pub fn had_lost(&self, relation: u32, column: u32) -> bool {
        self.objects.contains_key(&relation) && !self.last_columns.contains(&(relation, column))
    }

    /// Notes that these columns were dropped from the catalog `before`, with the policies whose ids are in `users`.
    pub fn add_columns(&mut self, before: &CatalogSnapshot, columns: &BTreeSet<(u32, u32)>, users: &BTreeSet<u32>) {
        for &(relation, column) in columns {
            let Some(last) = LastProtection::of(before, relation) else { continue };
            let acl = last.record.columns.get(&column).cloned().unwrap_or_default();
            self.column_acls.insert((relation, column), (acl, last.record.owner));
        }
        self.add_policies(before, &|policy| users.contains(&policy.id));
    }

    /// Like [`Self::add_columns`], where `earlier` may have grants and policies that were revoked before the drop. So only
    /// restrictive policies are noted.
    pub fn add_restrictions(&mut self, earlier: &CatalogSnapshot, users: &BTreeSet<u32>) {
        self.add_policies(earlier, &|policy| !policy.permissive && users.contains(&policy.id));
    }

    fn add_policies(&mut self, before: &CatalogSnapshot, is_taken: &dyn Fn(&Policy) -> bool) {
        for table in before.tables() {
            let taken = before.policies_of(table.id).iter().filter(|policy| is_taken(policy));
            self.policies.extend(taken.map(|policy| ((table.id, policy.id), policy.clone())));
        }
    }

    /// Adds to the last `protection` of a table what drops have taken from it. A later policy of the same name counts
    /// as the replacement of one.
    pub(super) fn restore_parts(&self, table: u32, protection: &mut Protection) {
        let of_table = (table, 0)..=(table, u32::MAX);
        for (_, policy) in self.policies.range(of_table.clone()).rev() {
            if protection.policies.iter().all(|kept| kept.id != policy.id && kept.name != policy.name) {
                protection.policies.push(policy.clone());
            }
        }
        protection.policies.sort_by(|one, other| one.name.cmp(&other.name));

        for ((_, column), (acl, former_owner)) in self.column_acls.range(of_table) {
            let mut acl = acl.clone();
            acl.transfer(*former_owner, protection.owner);
            protection.columns.insert(*column, acl);
        }
    }
}
