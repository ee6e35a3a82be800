//! The audit entries of queries and writes, from the privileges that they need. Pure logic, without I/O.

use std::collections::{BTreeMap, BTreeSet};

use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    access::Securable,
    role::acl::{self, Acl},
};
use pg::{
    Statement, WriteKind,
    oids::{is_system, is_user_defined},
    tree::{self, Permissions},
};

use super::entry::{Entry, name_of};
use crate::{
    keyplan::{KeyPlan, ModifyPlan},
    session::settings::{
        Settings,
        audit_settings::{AUDIT_ROLE_SETTING, AuditClass},
    },
};

/// The number that stands for all columns of a row.
const WHOLE_ROW: i16 = 0;

/// One use of a table or view by a statement.
pub(super) struct RelationAccess {
    oid: u32,
    name: String,
    permissions: Permissions,
}

impl RelationAccess {
    /// Describes a use whose columns are not known. It counts as a use of all.
    fn of_rows(oid: u32, name: &str, required: u32) -> Self {
        let updated = BTreeSet::from_iter((required & acl::UPDATE != 0).then_some(WHOLE_ROW));
        let permissions = Permissions { required, updated, ..Permissions::default() };
        RelationAccess { oid, name: name.to_owned(), permissions }
    }

    /// Describes the use of its table by COPY FROM.
    pub fn of_copy_from(table: &TableDescriptor) -> Self {
        Self::of_rows(table.id, &table.name, acl::INSERT)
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
        let mut access = Self::of_rows(table.id, &table.name, required);
        if plan.locks() {
            access.permissions.required |= acl::UPDATE;
        }
        access
    }

    /// Lists the relations of an analysed statement, also those that it reads through views.
    pub fn of_statement(statement: &Statement) -> Vec<Self> {
        let mut accesses = Vec::new();
        tree::visit_queries(statement.query(), &mut |query| {
            let first = accesses.len();
            for relation in query.relations.iter().filter(|relation| relation.oid != 0) {
                if relation.permissions.required != 0 {
                    let permissions = relation.permissions.clone();
                    accesses.push(RelationAccess { oid: relation.oid, name: relation.name.clone(), permissions });
                }
            }

            // A query keeps only the relations that it scans, which the target of an INSERT is not.
            let Some(write) = &query.write else { return };
            if accesses[first..].iter().any(|access| access.oid == write.table && access.is_write()) {
                return;
            }
            let written = match write.kind {
                WriteKind::Insert if write.on_conflict.is_some() => acl::INSERT | acl::UPDATE,
                WriteKind::Insert => acl::INSERT,
                WriteKind::Update => acl::UPDATE,
                WriteKind::Delete => acl::DELETE,
                WriteKind::Merge => acl::INSERT | acl::UPDATE | acl::DELETE,
            };
            let read = if write.returning.is_some() { acl::SELECT } else { 0 };
            accesses.push(Self::of_rows(write.table, &write.name, written | read));
        });
        accesses
    }

    /// Lists the tables that a plan of `statement` scans although it names neither them nor an ancestor.
    pub fn of_inlined_functions(statement: &Statement, scanned: &[Table], catalog: &CatalogSnapshot) -> Vec<Self> {
        if !statement.calls_users() {
            return Vec::new();
        }

        let named = Self::of_statement(statement);
        let reached = named.iter().flat_map(|access| catalog.descendants(access.oid));
        let reached = BTreeSet::from_iter(reached.map(|table| table.id));
        let hidden = scanned.iter().filter(|table| !reached.contains(&table.id));

        // Privileges, and so the audit of objects, may be on a partitioned ancestor.
        let hidden =
            BTreeMap::from_iter(hidden.flat_map(|table| catalog.upwards(table.id)).map(|table| (table.id, table)));
        hidden.into_values().map(|table| Self::of_rows(table.id, &table.name, acl::SELECT)).collect()
    }

    fn is_write(&self) -> bool {
        self.entry().class == AuditClass::Write
    }

    fn entry(&self) -> Entry {
        let Permissions { required, updated, .. } = &self.permissions;
        if required & acl::INSERT != 0 {
            Entry::new(AuditClass::Write, "INSERT")
        } else if required & acl::UPDATE != 0 && !updated.is_empty() {
            // A locking clause needs the privilege too, but assigns no column.
            Entry::new(AuditClass::Write, "UPDATE")
        } else if required & acl::DELETE != 0 {
            Entry::new(AuditClass::Write, "DELETE")
        } else {
            Entry::new(AuditClass::Read, "SELECT")
        }
    }

    /// Returns whether one of `roles` was granted a privilege that this use needs, on the relation or on a used column.
    /// Grants to PUBLIC do not count.
    fn is_granted_to(&self, roles: &[u32], relation: &Securable, catalog: &CatalogSnapshot) -> bool {
        let Permissions { required, selected, inserted, updated, .. } = &self.permissions;
        let grants = |list: &Acl, privileges: u32| {
            list.items.iter().any(|item| roles.contains(&item.grantee) && item.privileges & privileges & *required != 0)
        };
        let protection = catalog.protection(relation);
        if protection.acl.as_ref().is_some_and(|list| grants(list, *required)) {
            return true;
        }

        for (place, (number, _)) in (1_i16..).zip(catalog.columns_of(relation)) {
            let Some(list) = protection.columns.get(&number) else { continue };
            for (privilege, used) in [(acl::SELECT, selected), (acl::INSERT, inserted), (acl::UPDATE, updated)] {
                // As in `count(*)`, a use without columns may rest on the privilege for any of them.
                let is_used = used.is_empty() || used.contains(&WHOLE_ROW) || used.contains(&place);
                if is_used && grants(list, privilege) {
                    return true;
                }
            }
        }
        false
    }
}

/// Returns the entries of a statement that uses these relations. Those of writes come first.
pub(super) fn relation_entries(
    mut accesses: Vec<RelationAccess>,
    catalog: &CatalogSnapshot,
    settings: &Settings,
) -> Vec<Entry> {
    let audit = settings.parsed.log.audit;
    let role = settings.show(AUDIT_ROLE_SETTING).ok().and_then(|name| catalog.roles().named(name));
    let is_inheriting = true;
    let audit_roles = role.map_or_else(Vec::new, |role| catalog.roles_of(role.oid, is_inheriting));
    accesses.retain(|access| audit.logs_catalog || !is_system(access.oid));
    accesses.sort_by_key(|access| !access.is_write());

    // Without `pgaudit.log_relation` a statement has one entry by its class, which names no object.
    let mut entries = Vec::new();
    if !audit.logs_relations {
        entries.extend(accesses.iter().map(RelationAccess::entry).find(|entry| audit.logs(entry.class)));
    }

    for access in &accesses {
        let relation = catalog.securable(access.oid);
        let entry = match &relation {
            Some(relation) => access.entry().about(&relation.class.noun(), name_of(relation)),
            None => access.entry().about("view", access.name.clone()),
        };

        let is_granted = !audit_roles.is_empty()
            && relation.is_some_and(|relation| access.is_granted_to(&audit_roles, &relation, catalog));
        let by_object = is_granted.then(|| Entry { is_by_object: true, ..entry.clone() });
        for entry in by_object.into_iter().chain(audit.logs_relations.then_some(entry)) {
            if !entries.contains(&entry) {
                entries.push(entry);
            }
        }
    }
    entries
}

/// Returns an entry for each user-defined function or procedure that a statement names.
pub(super) fn function_entries(statement: &Statement, catalog: &CatalogSnapshot) -> Vec<Entry> {
    let oids = statement.function_oids().iter().filter(|oid| is_user_defined(**oid));
    let functions = oids.filter_map(|oid| catalog.securable(*oid));
    functions
        .map(|function| Entry::new(AuditClass::Function, "EXECUTE").about("function", name_of(&function)))
        .collect()
}
