//! The properties of a database itself: its owner, privileges, connection limit, comment and settings.
//!
//! An ordinary copy of a template gets none of them, as in PostgreSQL. A branch gets all, because it has the data of a
//! database in use, and may take its place. They are today's, or the last ones of a dropped database: a door that was
//! closed since the branch's time stays closed. The settings include the audit and the quotas.

use analyzer::ddl::DatabaseStatement;
use catalog::{
    CatalogSnapshot, Database, Roles,
    access::Securable,
    error::SqlResult,
    role::{SettingDefault, acl::PUBLIC, protection::Protection},
};

use crate::PendingDdl;

/// A branch's template as it is today, or as it was when it was dropped.
pub struct TemplateProperties {
    database: Database,
    protection: Protection,
    settings: Vec<SettingDefault>,
}

impl TemplateProperties {
    /// Takes the properties of `template` from its `last_catalog`.
    pub fn new(last_catalog: &CatalogSnapshot, template: &Database) -> Self {
        let database = last_catalog.database_by_id(template.id).unwrap_or(template).clone();
        let protection = Protection::clone(&last_catalog.protection(&Securable::database(&database)));
        let settings = last_catalog.roles().defaults_in(database.id).cloned().collect();
        TemplateProperties { database, protection, settings }
    }

    /// Adds the owner and the connection limit to a CREATE DATABASE that does not name them. The user of `present` stays
    /// the owner, unless it may create a database for the template's owner and has that role's privileges.
    pub fn complete(&self, create: &mut DatabaseStatement, present: &CatalogSnapshot) {
        let DatabaseStatement::Create { owner, connection_limit, .. } = create else { return };
        *connection_limit = connection_limit.or(self.database.connection_limit);

        let user = present.user();
        if owner.is_none()
            && let Some(role) = present.roles().by_oid(self.protection.owner)
            && present.acts_as(user, role.oid)
            && present.can_set_role(user, role.oid)
        {
            *owner = Some(role.name.clone());
        }
    }

    /// Gives the privileges, the comment and the settings to the database `name`, which `pending` has created. Another
    /// owner takes the old one's place in the privileges, as by ALTER DATABASE … OWNER TO. Dropped roles are left out.
    pub fn pass_on(&self, pending: &mut PendingDdl, name: &str) -> SqlResult<()> {
        let branch = Database { comment: self.database.comment.clone(), ..pending.catalog.database(name)? };
        let securable = Securable::database(&branch);
        let owner = pending.catalog.protection(&securable).owner;
        let roles = Roles::clone(pending.catalog.roles());
        let exists = |role: u32| roles.by_oid(role).is_some();

        let mut acl = self.protection.acl.clone();
        if let Some(acl) = &mut acl {
            acl.transfer(self.protection.owner, owner);
            acl.items.retain(|item| (item.grantee == PUBLIC || exists(item.grantee)) && exists(item.grantor));
        }
        pending.protect(&securable, Protection { owner, acl, ..Protection::default() });

        copy_settings(pending, self.settings.iter(), branch.id, |role| exists(role).then_some(role));
        pending.put_database(branch);
        Ok(())
    }
}

/// Adds `settings` to the database with the id `database`. `role_here` gives a role's oid in this cluster; the settings
/// of a role without one are left out.
pub(crate) fn copy_settings<'a>(
    pending: &mut PendingDdl,
    settings: impl Iterator<Item = &'a SettingDefault>,
    database: u32,
    role_here: impl Fn(u32) -> Option<u32>,
) {
    let database = Some(database);
    let mut roles = Roles::clone(pending.catalog.roles());
    for setting in settings {
        let role = setting.role.and_then(&role_here);
        if role.is_some() != setting.role.is_some() {
            continue;
        }

        let mut defaults = roles.defaults(role, database).to_vec();
        defaults.push(SettingDefault { role, database, ..setting.clone() });
        roles.set_defaults(role, database, defaults);
    }

    pending.put_roles_if_changed(roles);
}
