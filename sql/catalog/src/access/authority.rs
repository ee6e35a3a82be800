//! Implements the `Authority` trait, through which the crate `pg` asks the catalog for privilege checks.

use std::collections::BTreeSet;

use pg::authority::{Authority, Policy, RelationUse, RoleNames};

use super::{Class, Securable, denied};
use crate::{
    CatalogSnapshot,
    error::outside,
    role::{
        READ_ALL_STATS,
        acl::{self, PUBLIC, Privileges},
        protection,
    },
};

impl CatalogSnapshot {
    /// Returns the role whose privileges are checked for access to a relation. That is the view's owner if the access
    /// goes `through` a view, and otherwise the current user.
    pub fn reader(&self, through: Option<u32>) -> u32 {
        let Some(view) = through else { return self.user() };
        let view = self.securable(view).or_else(|| self.materialized_view_of(view));
        view.map_or(PUBLIC, |view| self.protection(&view).owner)
    }

    /// Returns the materialized view whose query is stored in the hidden view `view`. Only the materialized view's
    /// owner may read the hidden view.
    fn materialized_view_of(&self, view: u32) -> Option<Securable> {
        let query = self.object(view).filter(|object| object.kind == pg::ObjectKind::Query)?;
        Some(Securable::table(self.by_id(query.rule_of?)?))
    }

    /// Checks that `role` has EXECUTE on a function that is a catalog object of its own. This exempts DO blocks, and
    /// the constructor functions that are part of a range type.
    fn check_execute_as(&self, role: u32, function: u32) -> pg::Result<()> {
        let is_callable = |securable: &Securable| super::all_privileges(securable.class) == acl::EXECUTE;
        let Some(function) = self.securable(function).filter(is_callable) else { return Ok(()) };

        if let Some(past) = self.past_reader() {
            return past.check_call(role, &function).map_err(outside);
        }
        if self.held(role, &function).privileges & acl::EXECUTE == 0 {
            return Err(outside(function.refusal()));
        }
        Ok(())
    }

    fn check_role_exists(&self, role: u32) -> pg::Result<()> {
        let dropped = || pg::pg_error!(UNDEFINED_OBJECT, "invalid role OID: {role}");
        self.roles().by_oid(role).map(drop).ok_or_else(dropped)
    }

    /// Returns true if `role` has the privileges that a statement needs on a relation, or on the columns that it uses.
    pub(super) fn has_privileges_for(&self, role: u32, relation: &Securable, used: &RelationUse<'_>) -> bool {
        let lacking = used.required & !self.held(role, relation).privileges;
        lacking == 0 || self.has_column_privileges(role, relation, used, lacking)
    }

    /// Returns true if column-level grants give `role` the `lacking` privileges on every column that the statement
    /// uses.
    fn has_column_privileges(
        &self,
        role: u32,
        relation: &Securable,
        used: &RelationUse<'_>,
        lacking: Privileges,
    ) -> bool {
        if lacking & !acl::OF_COLUMNS != 0 {
            return false;
        }

        let columns = self.columns_of(relation);
        let covers = |(privilege, required_columns): (Privileges, &BTreeSet<i16>)| {
            let has =
                |(number, _): &(u32, String)| self.held_on_column(role, relation, *number).privileges & privilege != 0;
            let has_place = |place: &i16| match usize::try_from(*place) {
                Ok(0) => columns.iter().all(has),
                Ok(place) => columns.get(place - 1).is_some_and(has),
                Err(_) => has(&(i32::from(*place).cast_unsigned(), String::new())),
            };
            lacking & privilege == 0
                || ((!required_columns.is_empty() || columns.iter().any(has)) && required_columns.iter().all(has_place))
        };

        let uses = [(acl::SELECT, used.selected), (acl::INSERT, used.inserted), (acl::UPDATE, used.updated)];
        !columns.is_empty() && uses.into_iter().all(covers)
    }
}

impl Authority for CatalogSnapshot {
    fn user_name(&self) -> String {
        self.roles().name_of(self.user())
    }

    fn session_user_name(&self) -> String {
        self.roles().name_of(self.searched().actor.session_user)
    }

    fn check_user_exists(&self) -> pg::Result<()> {
        self.check_role_exists(self.user())
    }

    fn check_session_user_exists(&self) -> pg::Result<()> {
        self.check_role_exists(self.searched().actor.session_user)
    }

    fn schemas(&self) -> Vec<String> {
        self.searched().lookup_order()
    }

    fn begins_with_builtins(&self) -> bool {
        self.searched().begins_with_builtins
    }

    fn begins_with_temporary(&self) -> bool {
        self.searched().begins_with_temporary
    }

    fn role_names(&self) -> RoleNames {
        self.names_of_roles().clone()
    }

    fn check_relation(&self, used: &RelationUse<'_>) -> pg::Result<()> {
        let role = self.reader(used.through);
        if let Some(past) = self.past_reader()
            && let Some(relation) = self.securable(used.relation)
        {
            return past.check_relation(role, &relation, used).map_err(outside);
        }

        // Superusers may read any relation. The views of the schema `flaredb` require
        // `pg_read_all_stats`, because they show keys and statements of all databases.
        let is_own_view = crate::cluster::is_own_view(used.relation);
        if self.roles().is_superuser(role) || (is_own_view && self.acts_as(role, READ_ALL_STATS)) {
            return Ok(());
        }

        let Some(relation) = self.securable(used.relation) else {
            if self.materialized_view_of(used.relation).is_some_and(|view| self.protection(&view).owner == role) {
                return Ok(());
            }
            let error = denied(format!("permission denied for view {}", used.name));
            let hint = "Members of pg_monitor may read the views of the schema flaredb.";
            return Err(outside(if is_own_view { error.with_hint(hint) } else { error }));
        };

        if self.has_privileges_for(role, &relation, used) { Ok(()) } else { Err(outside(relation.refusal())) }
    }

    fn check_schema_of(&self, oid: u32) -> pg::Result<()> {
        if self.is_superuser() {
            return Ok(());
        }
        match self.securable(oid) {
            Some(schema) if schema.class == Class::Schema => self.check(&schema, acl::USAGE).map_err(outside),
            Some(object) => self.check_schema_usage(&object).map_err(outside),
            None => Ok(()),
        }
    }

    fn restricts_views(&self) -> bool {
        self.searched().actor.restricts_views
    }

    fn check_execute(&self, function: u32) -> pg::Result<()> {
        // In the past, a superuser may be running a SECURITY DEFINER function for somebody else.
        if self.is_superuser() && self.past_reader().is_none() {
            return Ok(());
        }
        self.check_execute_as(self.user(), function)
    }

    fn check_support_function(&self, aggregate: u32, function: u32) -> pg::Result<()> {
        let owner = self.securable(aggregate).map_or(self.user(), |aggregate| self.protection(&aggregate).owner);
        self.check_execute_as(owner, function)
    }

    fn policies(&self, table: u32, through: Option<u32>) -> pg::Result<Option<Vec<Policy>>> {
        // In the past, today's row security applies too.
        let Some(table) = self.by_id(table).filter(|table| table.family.row_security || self.past_reader().is_some())
        else {
            return Ok(None);
        };

        let policy = |protection::Policy { name, command, permissive, using, check, .. }| Policy {
            name,
            command: command as u8,
            permissive,
            using,
            check,
        };
        let policies = self.policies_for(table, self.reader(through)).map_err(outside)?;
        Ok(policies.map(|policies| policies.into_iter().map(policy).collect()))
    }
}
