//! The privileges that a role has on an object of the past.

use std::collections::BTreeSet;

use pg::ObjectKind;

use super::{PastReader, closed, has_same_name, is_temporary};
use crate::{
    CatalogSnapshot, ColumnDescriptor, TableDescriptor,
    access::{Class, Securable, all_privileges},
    error::SqlError,
    planted::Planted,
    role::acl::{self, Privileges},
};

/// The privileges that show an object's values.
pub(super) const READING: Privileges = acl::SELECT | acl::EXECUTE;

impl PastReader<'_> {
    /// Returns the privileges of `role` on a whole object. The role is the reader, or acts on its behalf.
    pub(in crate::access) fn held(&self, role: u32, object: &Securable) -> Privileges {
        let granted = |catalog: &CatalogSnapshot, object: &Securable| catalog.granted(role, object).privileges;
        self.combine(role, object, &granted, &|| self.is_kept(role, object, None))
    }

    /// Like [`Self::held`], for the column with this `attnum`.
    pub(in crate::access) fn held_on_column(&self, role: u32, relation: &Securable, column: u32) -> Privileges {
        let granted = |catalog: &CatalogSnapshot, relation: &Securable| {
            catalog.granted_on_column(role, relation, column).privileges
        };
        self.combine(role, relation, &granted, &|| self.is_kept(role, relation, Some(column)))
    }

    /// Combines what was and what is `granted`. `is_kept` tells whether today's grant stands for the same values.
    fn combine(
        &self,
        role: u32,
        object: &Securable,
        granted: &dyn Fn(&CatalogSnapshot, &Securable) -> Privileges,
        is_kept: &dyn Fn() -> bool,
    ) -> Privileges {
        let by_todays_roles = || granted(self.catalog, object);
        if is_temporary(object) || object.class == Class::Database {
            return by_todays_roles();
        }

        let successor = self.successor(object);
        let then = granted(self.then, object);
        let today = successor.as_ref().map(|successor| granted(self.today, successor));
        let at_any_time = || then | today.unwrap_or(0) | by_todays_roles();
        // A schema only lets names be looked up. Each object asks below for the USAGE of both times.
        if object.class == Class::Schema {
            return at_any_time();
        }

        let is_privileged = self.is_privileged();
        if self.is_part_of_server(object) {
            return if is_privileged { today.unwrap_or_else(by_todays_roles) } else { then & today.unwrap_or(then) };
        }

        if self.owns(object) {
            return if role == self.reader { all_privileges(object.class) } else { at_any_time() };
        }

        // A role that cannot name the object reaches it through a stored definition, which needs no USAGE.
        let can_name = self.can_name(role, object);
        let may_name = |catalog: &CatalogSnapshot, object: &Securable| {
            let schema = object.schema.as_ref().and_then(|schema| catalog.securable_schema(schema).ok());
            !can_name || schema.is_none_or(|schema| catalog.granted(role, &schema).privileges & acl::USAGE != 0)
        };
        if successor.is_some_and(|successor| !may_name(self.today, &successor)) {
            return 0;
        }

        let lost = if is_kept() { 0 } else { READING };
        if is_privileged {
            return today.map_or_else(by_todays_roles, |today| today & (!lost | by_todays_roles()));
        }
        let is_renamed =
            |role: u32| self.then.roles().by_oid(role).is_some() && !has_same_name(self.then, self.today, role);
        let were_same_roles = !is_renamed(role) && !is_renamed(self.reader);
        if object.is_private_catalog() || !may_name(self.then, object) || !were_same_roles || !self.was_admitted() {
            return 0;
        }
        then & today.unwrap_or(0) & !lost
    }

    pub(super) fn can_name(&self, role: u32, object: &Securable) -> bool {
        let schema = object.schema.as_ref().and_then(|schema| self.catalog.securable_schema(schema).ok());
        schema.is_none_or(|schema| self.held(role, &schema) & acl::USAGE != 0)
    }

    /// Returns whether an object is a type, or a function of the server or of an extension, which hold nobody's values.
    pub(super) fn is_part_of_server(&self, object: &Securable) -> bool {
        match object.class {
            Class::Type | Class::Domain | Class::Language => true,
            Class::Function | Class::Aggregate => {
                self.catalog.object(object.oid).is_none_or(|function| function.extension.is_some())
            }
            _ => false,
        }
    }

    /// Returns whether the object, or one `column` of it, still means what it meant then.
    pub(super) fn is_kept(&self, role: u32, object: &Securable, column: Option<u32>) -> bool {
        if self.changes.is_none() {
            return true;
        }
        let Some(table) = self.catalog.by_id(object.oid) else { return self.has_same_definition(object.oid) };
        let Some(successor) = self.today.by_id(object.oid) else { return false };

        let mut columns = table.visible().map(|(_, old)| old).filter(|old| column.is_none_or(|id| id == old.id));
        columns.all(|old| self.is_column_kept(old, successor)) && self.may_read_former_children(role, table)
    }

    /// Returns whether a view, rule or function is defined today as it was then. That holds for any other object.
    pub(super) fn has_same_definition(&self, id: u32) -> bool {
        let has_code =
            |kind| matches!(kind, ObjectKind::View | ObjectKind::Function | ObjectKind::Condition | ObjectKind::Rule);
        let Some(old) = self.catalog.object(id).filter(|old| has_code(old.kind)) else { return true };
        let definition = (&old.statements, &old.tables, &old.objects);
        self.today.object(id).is_some_and(|new| (&new.statements, &new.tables, &new.objects) == definition)
    }

    fn is_column_kept(&self, old: &ColumnDescriptor, successor: &TableDescriptor) -> bool {
        // A database and the one that has replaced it may have given the same number to different columns.
        let is_one_database = self.then.database_id() == self.today.database_id();
        let is_same = |new: &ColumnDescriptor| new.id == old.id && (is_one_database || new.name == old.name);
        let has_same_source = successor
            .visible()
            .any(|(_, new)| is_same(new) && new.column_type == old.column_type && new.generated == old.generated);

        let mut callees =
            old.generated.iter().filter(|_| old.is_virtual).flat_map(|expression| pg::aliases::ids(expression));
        let mut row_types = self.catalog.parts_of_type(old.column_type.pg_type.oid()).into_iter();

        has_same_source
            && callees.all(|id| self.read_set(id).is_unchanged)
            && row_types.all(|id| self.has_all_fields(id))
    }

    /// Returns whether `role` may read today those partitions and children that have left `table` and still exist. To
    /// drop one is to delete the table's rows.
    pub(super) fn may_read_former_children(&self, role: u32, table: &TableDescriptor) -> bool {
        if table.family.children.is_empty() || self.has_planted(Planted::ForgetFormerChildren) {
            return true;
        }

        let todays_ids = BTreeSet::from_iter(self.today.descendants(table.id).into_iter().map(|child| child.id));
        let former = self.catalog.descendants(table.id).into_iter().filter(|child| !todays_ids.contains(&child.id));
        former.filter_map(|child| self.today.by_id(child.id)).all(|child| {
            let may_select = self.today.granted(role, &Securable::table(child)).privileges & acl::SELECT != 0;
            may_select && !self.today.is_bound_by_policies(child, role)
        })
    }

    /// Returns the error for a missing privilege of `role`. It explains the rule unless today's grants are the cause.
    pub(in crate::access) fn refusal(&self, role: u32, object: &Securable) -> SqlError {
        let is_revoked = |successor| self.today.granted(role, &successor).privileges & READING == 0;
        if self.successor(object).is_some_and(is_revoked) {
            return object.refusal();
        }

        if let Some((table, successor)) = self.catalog.by_id(object.oid).zip(self.today.by_id(object.oid))
            && let Some((_, column)) = table.visible().find(|(_, old)| !self.is_column_kept(old, successor))
        {
            let name = &column.name;
            return closed(
                object,
                format!("Its column \"{name}\" was dropped or redefined since. Others may be readable."),
            );
        }
        closed(object, "Reading the past needs the same privilege on the same object at that time and today.")
    }
}
