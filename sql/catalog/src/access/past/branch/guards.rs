//! Guards the code that runs as another role than the writer who sets it off, in a branch of the past.
//!
//! No ACL binds the owner of a table, who can always grant itself the right to write. So that code is checked when it
//! runs, on whatever way the write has come, by a privilege that only the code's own owner can grant:
//!
//! - A trigger that runs as another role needs EXECUTE on its function.
//! - A foreign key's action that may set off a rule needs the right to write the table that it changes.
//!
//! No ACL binds the members of `pg_read_all_data` and `pg_write_all_data` either. They cannot connect, whenever they
//! have become members.
//!
//! Only what has come from the past is guarded. What the branch's users create later behaves as in any database.

use std::collections::BTreeSet;

use super::writes::{Writer, fired_by_writes, has_action};
use crate::{
    CatalogSnapshot, TableDescriptor,
    access::{Class, Securable},
    error::SqlResult,
    role::{
        READ_ALL_DATA, WRITE_ALL_DATA,
        acl::{self, Privileges},
        protection::Protection,
    },
};

/// Returns the oids of the functions and tables through which a foreign key's action runs triggers and rules.
pub(super) fn used_by_actions(catalog: &CatalogSnapshot) -> BTreeSet<u32> {
    let mut used = BTreeSet::new();
    for table in catalog.tables().filter(|table| table.foreign_keys.iter().any(has_action)) {
        let fired = fired_by_writes(catalog, table.id, Writer::Action);
        used.extend(fired.iter().map(|(code, _)| code.function.unwrap_or(table.id)));
    }
    used
}

impl CatalogSnapshot {
    /// Returns whether `role` would get at parts of a branch that the rule of the past closes, whatever their ACLs.
    pub(super) fn passes_all_acls(&self, role: u32) -> bool {
        [READ_ALL_DATA, WRITE_ALL_DATA].iter().any(|all| self.is_member(role, *all)) && !self.has_past_privilege(role)
    }

    /// Returns whether a guarded `database` refuses a role that its ACL admits.
    pub(in crate::access) fn is_barred(&self, role: u32, database: &Protection) -> bool {
        let mut items = database.acl.iter().flat_map(|acl| &acl.items);
        let is_named =
            role == database.owner || items.any(|item| item.grantee == role && item.privileges & acl::CONNECT != 0);
        self.passes_all_acls(role) || !(is_named || database.admitted.contains(&role) || self.has_past_privilege(role))
    }

    /// Returns whether the function or table with this oid is guarded.
    pub fn is_guarded(&self, oid: u32) -> bool {
        self.protections().get(&(self.database_id(), oid)).is_some_and(|record| record.is_guarded)
    }

    /// Fails with 42501 unless a trigger may run a guarded `function` for the session's role `writer`.
    pub fn check_guarded_trigger(&self, function: u32, writer: u32) -> SqlResult<()> {
        let Some(object) = self.securable(function) else { return Ok(()) };
        let is_definer = pg::Catalog::function(self, function).is_some_and(|row| row.options.is_security_definer);
        let runs_as = if is_definer { self.protection(&object).owner } else { self.user() };
        self.check_guard(&object, acl::EXECUTE, writer, runs_as)
    }

    /// Fails with 42501 unless the current user may have a foreign key's action run as SQL on `table`.
    pub fn check_guarded_action(&self, table: &TableDescriptor) -> SqlResult<()> {
        if !self.is_guarded(table.id) {
            return Ok(());
        }
        let object = Securable::table(table);
        self.check_guard(&object, acl::UPDATE | acl::DELETE, self.user(), self.protection(&object).owner)
    }

    fn check_guard(&self, object: &Securable, any: Privileges, writer: u32, runs_as: u32) -> SqlResult<()> {
        let is_granted = self.granted(writer, object).privileges & any != 0;
        if is_granted || self.acts_as(writer, runs_as) || self.has_past_privilege(writer) {
            return Ok(());
        }

        let (code, privilege) = match object.class {
            Class::Table => ("a foreign key's action with rules", "UPDATE or DELETE"),
            _ => ("a trigger", "EXECUTE"),
        };
        let role = self.roles().name_of(runs_as);
        let detail = format!("In this branch, {code} would read rows of the past as role \"{role}\".");
        let hint = format!("The owner of {} can grant {privilege} on it.", object.name);
        Err(object.refusal().with_detail(detail).with_hint(hint))
    }
}
