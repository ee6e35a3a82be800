//! The audit entries of queries and writes, from the privileges that they need. Pure logic, without I/O.

use std::collections::{BTreeMap, BTreeSet};

use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    access::{Class, Securable},
    configuration::audit::AuditClass,
    role::{
        acl::{self, Acl},
        protection::Protection,
    },
};
use pg::{
    Statement,
    oids::{is_system, is_user_defined},
    tree::{Permissions, RelationMention},
};

use super::{
    entry::{Entry, UNKNOWN_COMMAND, name_of},
    past::{audit_roles, audit_settings_for, has_dropped_part},
};
use crate::{
    keyplan::{KeyPlan, ModifyPlan},
    session::settings::Settings,
};

/// The number that stands for all columns of a row.
const WHOLE_ROW: i16 = 0;

/// One use of a table or view by a statement.
pub(super) struct RelationAccess(pub RelationMention);

/// Returns the numbers that [`Permissions`] has for the columns at these positions of `table`.
fn column_numbers(table: &TableDescriptor, positions: &[usize]) -> BTreeSet<i16> {
    let columns = (1_i16..).zip(table.visible());
    columns.filter(|(_, (at, _))| positions.contains(at)).map(|(number, _)| number).collect()
}

impl RelationAccess {
    /// Describes a use whose columns are not known. It counts as a use of all.
    pub fn of_rows(oid: u32, required: u32) -> Self {
        let updated = BTreeSet::from_iter((required & acl::UPDATE != 0).then_some(WHOLE_ROW));
        let permissions = Permissions { required, updated, ..Permissions::default() };
        RelationAccess(RelationMention { oid, only: false, is_excluded_row: false, permissions })
    }

    /// Describes a use of the columns at these positions, for each of the `required` privileges.
    pub fn of_columns(table: &TableDescriptor, required: u32, positions: &[usize]) -> Self {
        let columns = column_numbers(table, positions);
        let [selected, inserted, updated] = [acl::SELECT, acl::INSERT, acl::UPDATE]
            .map(|privilege| if required & privilege != 0 { columns.clone() } else { BTreeSet::new() });
        let permissions = Permissions { check_as: None, required, selected, inserted, updated };
        RelationAccess(RelationMention { oid: table.id, only: false, is_excluded_row: false, permissions })
    }

    /// Describes the use of its table by a key plan.
    pub fn of_key_plan(plan: &KeyPlan) -> Self {
        let required = match plan {
            KeyPlan::Read(_) => acl::SELECT,
            KeyPlan::Insert(insert) if insert.returning.is_some() => acl::INSERT | acl::SELECT,
            KeyPlan::Insert(_) => acl::INSERT,
            KeyPlan::Modify(ModifyPlan { assignments: None, .. }) => acl::SELECT | acl::DELETE,
            KeyPlan::Modify(_) => acl::SELECT | acl::UPDATE,
        };

        let table = &plan.target().table;
        let mut access = Self::of_rows(table.id, required);
        match plan {
            KeyPlan::Modify(ModifyPlan { assignments: Some(assignments), .. }) => {
                let positions = Vec::from_iter(assignments.iter().map(|(at, _)| *at));
                access.0.permissions.updated = column_numbers(table, &positions);
            }
            KeyPlan::Read(_) if plan.locks() => access.0.permissions.required |= acl::UPDATE,
            _ => {}
        }
        access
    }

    pub fn oid(&self) -> u32 {
        self.0.oid
    }

    pub fn requires(&self, privilege: u32) -> bool {
        self.0.permissions.required & privilege != 0
    }

    /// Returns whether the column with this number is assigned.
    pub fn updates(&self, column: i16) -> bool {
        let updated = &self.0.permissions.updated;
        updated.contains(&WHOLE_ROW) || updated.contains(&column)
    }

    pub fn is_write(&self) -> bool {
        self.entry().class == AuditClass::Write
    }

    /// Returns the use's entry without an object.
    pub fn entry(&self) -> Entry {
        if self.requires(acl::INSERT) {
            Entry::new(AuditClass::Write, "INSERT")
        } else if self.requires(acl::UPDATE) && !self.0.permissions.updated.is_empty() {
            // A locking clause needs the privilege too, but assigns no column.
            Entry::new(AuditClass::Write, "UPDATE")
        } else if self.requires(acl::DELETE) {
            Entry::new(AuditClass::Write, "DELETE")
        } else if self.requires(acl::TRUNCATE) {
            Entry::new(AuditClass::Write, "TRUNCATE TABLE")
        } else {
            Entry::new(AuditClass::Read, "SELECT")
        }
    }

    fn entry_about(&self, relation: &Securable) -> Entry {
        if self.0.is_excluded_row {
            return self.entry().about("composite type", name_of(relation));
        }
        self.entry().about_relation(relation)
    }

    /// Returns whether one of `roles` was granted a privilege that this use of `relation` needs, on `holder` or on a
    /// used column of it. `holder` is that relation, or shares its rows. Grants to PUBLIC do not count.
    fn is_granted_to(
        &self,
        roles: &[u32],
        relation: &Securable,
        (holder, protection): (&Securable, &Protection),
        catalog: &CatalogSnapshot,
    ) -> bool {
        let Permissions { required, selected, inserted, updated, .. } = &self.0.permissions;
        let grants = |list: &Acl, privileges: u32| {
            list.items.iter().any(|item| roles.contains(&item.grantee) && item.privileges & privileges & *required != 0)
        };
        if protection.acl.as_ref().is_some_and(|list| grants(list, *required)) {
            return true;
        }
        if protection.columns.is_empty() {
            return false;
        }

        // A partition may have its columns in another order, so they are matched by name.
        let numbers = BTreeMap::from_iter(catalog.columns_of(relation).into_iter().map(|(_, name)| name).zip(1_i16..));
        for (id, name) in catalog.columns_of(holder) {
            let Some(list) = protection.columns.get(&id) else { continue };
            let Some(number) = numbers.get(&name) else { continue };
            for (privilege, used) in [(acl::SELECT, selected), (acl::INSERT, inserted), (acl::UPDATE, updated)] {
                // As in `count(*)`, a use without columns may rest on the privilege for any of them.
                let is_used = used.is_empty() || used.contains(&WHOLE_ROW) || used.contains(number);
                if is_used && grants(list, privilege) {
                    return true;
                }
            }
        }
        false
    }

    /// Returns the entries that the privileges of `roles` select for this use of `relation`. The rows of an audited
    /// table are also reached through its partitions, and through its parent.
    fn object_entries(&self, roles: &[u32], relation: &Securable, catalog: &CatalogSnapshot) -> Vec<Entry> {
        let entry_about = |object: &Securable| Entry { is_by_object: true, ..self.entry_about(object) };
        let is_granted = |holder: &Securable| {
            // In the past, the grants of that time and today's both count.
            let today = catalog.then_and_today().map(|[_, today]| today).filter(|today| today.has(holder.oid));
            let mut records = [catalog].into_iter().chain(today).map(|granting| granting.protection(holder));
            records.any(|protection| self.is_granted_to(roles, relation, (holder, &protection), catalog))
                || (!roles.is_empty() && has_dropped_part(holder, catalog))
        };
        let today = catalog.then_and_today().map(|[_, today]| today);
        let ancestors = [catalog].into_iter().chain(today).flat_map(|time| time.upwards(self.oid()).skip(1));
        let mut ancestors = ancestors.map(|table| Securable::table(table));
        if is_granted(relation) || ancestors.any(|ancestor| is_granted(&ancestor)) {
            return vec![entry_about(relation)];
        }

        let reached = if self.requires(acl::INSERT) {
            catalog.with_partitions(self.oid())
        } else if self.0.only {
            Vec::new()
        } else {
            catalog.descendants(self.oid())
        };
        let descendants = reached.into_iter().skip(1).map(|table| Securable::table(table));
        descendants.filter(is_granted).map(|descendant| entry_about(&descendant)).collect()
    }
}

/// Returns the entries of a statement that uses these relations. `own` is the statement's entry without an object.
pub(super) fn relation_entries(
    own: Entry,
    accesses: &[RelationAccess],
    catalog: &CatalogSnapshot,
    settings: &Settings,
) -> Vec<Entry> {
    if accesses.is_empty() {
        return vec![own];
    }
    let audit = audit_settings_for(catalog, settings);
    let accesses = Vec::from_iter(accesses.iter().filter(|access| audit.logs_catalog || !is_system(access.oid())));

    // Without `pgaudit.log_relation` a statement has one entry by its class. A query does not hide a write in its WITH.
    let mut entries = Vec::new();
    if !audit.logs_relations && !accesses.is_empty() {
        let write = accesses.iter().find(|access| access.is_write() && !audit.logs(own.class));
        entries.push(write.map_or(own, |write| write.entry()));
    }

    let roles = audit_roles(catalog, settings);
    for access in accesses {
        // The hidden view with the query of a materialized view is no object of its own.
        let Some(relation) = catalog.securable(access.oid()) else { continue };
        if !roles.is_empty() {
            entries.extend(access.object_entries(&roles, &relation, catalog));
        }
        if audit.logs_relations {
            entries.push(access.entry_about(&relation));
            if relation.class == Class::View && !access.is_write() {
                entries.push(expansion_entry(&relation));
            }
        }
    }
    entries
}

/// Returns the entries that `pgaudit.role` selects for TRUNCATE of these tables, which include their partitions.
pub(super) fn truncation_entries(tables: &[Table], catalog: &CatalogSnapshot, settings: &Settings) -> Vec<Entry> {
    let roles = audit_roles(catalog, settings);
    let mut entries = Vec::new();
    for table in tables {
        let mut access = RelationAccess::of_rows(table.id, acl::TRUNCATE);
        access.0.only = true;
        entries.extend(access.object_entries(&roles, &Securable::table(table), catalog));
    }
    entries
}

/// Returns pgaudit's entry for a relation that needs no privilege, because it stands for another one.
fn expansion_entry(relation: &Securable) -> Entry {
    Entry::new(AuditClass::Misc, UNKNOWN_COMMAND).about_relation(relation)
}

/// Returns the entries of the partitions and inheritance children that a plan of `statement` scans.
pub(super) fn descendant_entries(statement: &Statement, scanned: &[Table], catalog: &CatalogSnapshot) -> Vec<Entry> {
    let reached = scanned.iter().flat_map(|table| catalog.upwards(table.id));
    let reached = BTreeSet::from_iter(reached.map(|table| table.id));

    let mut entries = Vec::new();
    for mention in statement.mentions.iter().filter(|mention| !mention.only) {
        let family = catalog.descendants(mention.oid);
        let [parent, _, ..] = &family[..] else { continue };

        // A parent with rows of its own is scanned like one of its children.
        let members = &family[usize::from(parent.family.partitioned_by.is_some())..];
        let members = members.iter().filter(|table| reached.contains(&table.id));
        entries.extend(members.map(|table| expansion_entry(&Securable::table(table))));
    }
    entries
}

/// Returns the entry for a call of the function or procedure `oid`, if it is user-defined.
pub(super) fn function_entry(oid: u32, catalog: &CatalogSnapshot) -> Option<Entry> {
    let function = Some(oid).filter(|oid| is_user_defined(*oid)).and_then(|oid| catalog.securable(oid))?;
    Some(Entry::new(AuditClass::Function, "EXECUTE").about("function", name_of(&function)))
}
