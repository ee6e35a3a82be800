//! A past catalog under today's privileges. Pure logic, without I/O.
//!
//! Reading the past must not undo a REVOKE, a new policy, or the replacement of a view that showed too much. So the
//! past only supplies the definitions:
//!
//! | The object | Who may use it |
//! |---|---|
//! | is still the same | whoever may today, under today's policies |
//! | was dropped, moved to another schema, or is a view or function with another definition | its last owner |
//! | is built on such a view or function, or is SECURITY DEFINER and might use one | its last owner |
//! | is one of these views or functions, and had another owner | superusers; it runs as its past owner |
//! | is a table that has lost columns | as today, but those columns only its owner |
//! | has policies that do not fit its past columns, or other grants and fewer partitions | its owner, unless they bind the owner too |

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use pg::{ObjectKind, oids::is_user_defined};

use super::{Class, Securable};
use crate::{
    CatalogSnapshot, Object, Table, TableDescriptor, oids,
    role::{
        acl::{self, Acl, AclItem},
        protection::{Policy, Protection},
    },
};

/// The catalog that a transaction AS OF SYSTEM TIME sees.
pub struct PastCatalog {
    /// The catalog as it was stored at that time.
    stored: Arc<CatalogSnapshot>,
    /// The owners that objects had when they were dropped, by the objects' oids.
    last_owners: BTreeMap<u32, u32>,
    visible: Arc<CatalogSnapshot>,
}

impl PastCatalog {
    /// Creates the past of a database whose catalog has not changed since.
    pub fn unchanged(present: Arc<CatalogSnapshot>) -> Self {
        PastCatalog { stored: Arc::clone(&present), last_owners: BTreeMap::new(), visible: present }
    }

    /// Creates the past from the catalog that was `stored` at its time, and the [`crate::store::dropped::last_owners`].
    pub fn new(stored: CatalogSnapshot, last_owners: BTreeMap<u32, u32>, present: &CatalogSnapshot) -> Self {
        let visible = Arc::new(with_privileges_of(&stored, present, &last_owners, &|_| false));
        PastCatalog { stored: Arc::new(stored), last_owners, visible }
    }

    /// Returns the past definitions with the privileges, the roles and the version of the present.
    pub fn visible(&self) -> &Arc<CatalogSnapshot> {
        &self.visible
    }

    /// Takes over the privileges of a newer `present`.
    pub fn follow(&mut self, present: &CatalogSnapshot) {
        let known_owners = self.visible.protected_in_database().into_iter();
        self.last_owners.extend(known_owners.map(|(object, protection)| (object.oid, protection.owner)));
        self.visible = Arc::new(with_privileges_of(&self.stored, present, &self.last_owners, &|_| false));
    }
}

/// Returns the definitions of `past` with the privileges and the cluster part of `present`.
///
/// An object keeps its past privileges if `is_trusted` holds for both its past and its last owner.
pub fn with_privileges_of(
    past: &CatalogSnapshot,
    present: &CatalogSnapshot,
    last_owners: &BTreeMap<u32, u32>,
    is_trusted: &dyn Fn(u32) -> bool,
) -> CatalogSnapshot {
    let mut merge = PrivilegeMerge { past, present, replaced_code: replaced_code(past, present), result: past.clone() };
    merge.result.copy_cluster_part(present);
    merge.result.version = present.version;
    merge.result.private = true;

    let keys = past.protections().own_keys().chain(present.protections().own_keys());
    for key in BTreeSet::from_iter(keys.filter(|(_, oid)| !is_user_defined(*oid))) {
        merge.result.put_protection(key, present.protections().get(&key).cloned());
    }

    let tables = past.tables().map(|table| Securable::table(table));
    let sequences = past.sequences().map(|sequence| Securable::sequence(sequence));
    for object in tables.chain(sequences).chain(past.objects().filter_map(|object| Securable::object(object))) {
        let past_owner = past.protection(&object).owner;
        let successor = present.securable(object.oid).filter(|successor| successor.class == object.class);
        let last_owner = match &successor {
            Some(successor) => present.protection(successor).owner,
            None => last_owners.get(&object.oid).copied().unwrap_or(past_owner),
        };

        if !(is_trusted(past_owner) && is_trusted(last_owner)) {
            merge.protect(&object, successor, last_owner);
        }
    }
    merge.result
}

/// Returns the ids of the views and functions of `past` that may do something else than in `present`.
fn replaced_code(past: &CatalogSnapshot, present: &CatalogSnapshot) -> BTreeSet<u32> {
    let code = || past.of_kind(ObjectKind::View).chain(past.of_kind(ObjectKind::Function));
    let is_replaced = |old: &&Object| {
        let definition = (&old.statements, &old.tables, &old.objects);
        present.object(old.id).is_none_or(|new| (&new.statements, &new.tables, &new.objects) != definition)
    };
    let mut next = Vec::from_iter(code().filter(is_replaced).map(|object| object.id));

    // The catalog does not know what the text of a function's body uses.
    if !next.is_empty() {
        let is_definer =
            |id: &u32| pg::Catalog::function(past, *id).is_some_and(|function| function.options.is_security_definer);
        next.extend(code().map(|object| object.id).filter(is_definer));
    }

    let mut replaced = BTreeSet::new();
    while let Some(id) = next.pop() {
        if replaced.insert(id) {
            let users = past.users_of(id).filter(|user| matches!(user.kind, ObjectKind::View | ObjectKind::Function));
            next.extend(users.map(|user| user.id));
        }
    }
    replaced
}

/// Returns the record of an object that only superusers may use.
fn without_privileges(owner: u32) -> Protection {
    Protection { owner, acl: Some(Acl::default()), ..Protection::default() }
}

/// Returns the record of an object that only its owner may use.
fn owner_only(class: Class, owner: u32) -> Protection {
    Protection { owner, acl: Some(Acl::of(owner, &[(owner, super::all_privileges(class))])), ..Protection::default() }
}

/// Turns the grants of SELECT on a whole table into grants on these columns. The owner keeps the whole table.
fn narrow_to_columns(protection: &mut Protection, columns: &[u32]) {
    let Some(table_acl) = &mut protection.acl else { return };
    for item in table_acl.items.iter_mut().filter(|item| item.grantee != protection.owner) {
        let select =
            AclItem { privileges: item.privileges & acl::SELECT, options: item.options & acl::SELECT, ..*item };
        item.privileges &= !acl::SELECT;
        item.options &= !acl::SELECT;

        for column in columns.iter().filter(|_| select.privileges != 0) {
            protection.columns.entry(*column).or_default().add(select);
        }
    }
    table_acl.items.retain(|item| item.privileges != 0);
}

struct PrivilegeMerge<'a> {
    past: &'a CatalogSnapshot,
    present: &'a CatalogSnapshot,
    /// See [`replaced_code`].
    replaced_code: BTreeSet<u32>,
    result: CatalogSnapshot,
}

impl PrivilegeMerge<'_> {
    /// Gives a past object its privileges. `successor` is the object today, unless it was dropped.
    fn protect(&mut self, object: &Securable, successor: Option<Securable>, last_owner: u32) {
        // All that a dropped schema had is dropped or moved, and so has a protection of its own.
        if successor.is_none() && object.class == Class::Schema {
            return;
        }

        let past_owner = self.past.protection(object).owner;
        let protection = match (self.past.by_id(object.oid), successor) {
            // A definition must never run as a role that has not owned it.
            _ if past_owner != last_owner && self.replaced_code.contains(&object.oid) => without_privileges(past_owner),
            (_, Some(successor)) if !self.is_same(object, &successor) => self.without_grants(&successor),
            (Some(table), Some(successor)) => self.protection_of_table(table, &successor),
            (None, Some(successor)) => Protection::clone(&self.present.protection(&successor)),
            (_, None) => owner_only(object.class, last_owner),
        };
        self.put(object, protection);
    }

    /// Returns whether today's grants on `successor` were meant for the past `object`.
    fn is_same(&self, object: &Securable, successor: &Securable) -> bool {
        let schema_oid = |catalog, object: &Securable| Some(oids::schema_of(catalog, object.schema.as_ref()?));
        schema_oid(self.past, object) == schema_oid(self.present, successor)
            && !self.replaced_code.contains(&object.oid)
    }

    /// Returns the record that leaves an object to its owner; to nobody, if policies bind the owner.
    fn without_grants(&self, successor: &Securable) -> Protection {
        let today = self.present.protection(successor);
        let has_row_security = self.present.by_id(successor.oid).is_some_and(|table| table.family.row_security);
        if has_row_security && today.binds_owner {
            return without_privileges(today.owner);
        }
        owner_only(successor.class, today.owner)
    }

    fn protection_of_table(&self, table: &Table, successor: &Securable) -> Protection {
        let mut protection = Protection::clone(&self.present.protection(successor));
        let has_foreign_policy = !self.conditions(&protection.policies).all(|condition| self.fits_the_past(condition));
        let has_new_grants = self.past.protection(successor).acls().ne(protection.acls());
        if has_foreign_policy || (has_new_grants && self.has_lost_children(table)) {
            return self.without_grants(successor);
        }

        let todays_columns = BTreeSet::from_iter(self.present.columns_of(successor).into_iter().map(|(id, _)| id));
        let past_columns = table.visible().map(|(_, column)| column.id);
        let (kept, dropped): (Vec<u32>, Vec<u32>) = past_columns.partition(|id| todays_columns.contains(id));

        protection.columns.retain(|id, _| kept.contains(id) || !todays_columns.contains(id));
        if !dropped.is_empty() {
            narrow_to_columns(&mut protection, &kept);
        }
        protection
    }

    /// Returns whether a scan of the table had rows that are dropped or part of another table today.
    fn has_lost_children(&self, table: &Table) -> bool {
        let todays_ids = BTreeSet::from_iter(self.present.descendants(table.id).into_iter().map(|child| child.id));
        self.past.descendants(table.id).iter().any(|child| !todays_ids.contains(&child.id))
    }

    /// Returns the objects that hold the conditions of today's `policies`.
    fn conditions(&self, policies: &[Policy]) -> impl Iterator<Item = &Object> {
        policies.iter().flat_map(Policy::conditions).filter_map(|id| self.present.object(id))
    }

    /// Returns whether the names in one of today's conditions mean the same in the past.
    fn fits_the_past(&self, condition: &Object) -> bool {
        let has_same_names = |id: u32| match self.past.by_id(id).zip(self.present.by_id(id)) {
            Some((old, new)) => has_names_of(old, new),
            None => self.past.has(id) && self.past.object(id) == self.present.object(id),
        };
        self.past.object(condition.id) == Some(condition) || condition.referenced_ids().all(has_same_names)
    }

    /// Stores an object's record, and for a table what belongs to its row security.
    fn put(&mut self, object: &Securable, protection: Protection) {
        let old = self.past.protection(object);
        let conditions = Vec::from_iter(self.conditions(&protection.policies).cloned());
        for id in old.policies.iter().flat_map(Policy::conditions) {
            if conditions.iter().all(|condition| condition.id != id) {
                self.result.remove_object(id);
            }
        }
        for condition in conditions {
            if self.past.object(condition.id) != Some(&condition) {
                self.result.put_object(condition);
            }
        }

        if let Some((table, successor)) = self.past.by_id(object.oid).zip(self.present.by_id(object.oid))
            && table.family.row_security != successor.family.row_security
        {
            let mut table = TableDescriptor::clone(table);
            table.family.row_security = successor.family.row_security;
            self.result.put(Arc::new(table));
        }

        if *old != protection {
            self.result.put_protection(self.past.protection_key(object), Some(Arc::new(protection)));
        }
    }
}

/// Returns whether `old` has the name of the table's later version `new`, and all its columns.
fn has_names_of(old: &TableDescriptor, new: &TableDescriptor) -> bool {
    let columns = |table: &TableDescriptor| {
        Vec::from_iter(table.visible().map(|(_, column)| (column.id, column.name.clone(), column.column_type)))
    };
    let old_columns = columns(old);
    (&old.schema, &old.name) == (&new.schema, &new.name)
        && columns(new).iter().all(|column| old_columns.contains(column))
}
