//! Privilege and ownership checks. A failed check returns SQLSTATE 42501 with PostgreSQL's message.

use super::{Class, Securable, all_privileges, default_acl};
use crate::{
    CatalogSnapshot, SequenceDescriptor, TableDescriptor,
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult, SqlState},
    role::{
        DATABASE_OWNER, MAINTAIN_ALL, Membership, POSTGRES_OID, READ_ALL_DATA, WRITE_ALL_DATA,
        acl::{self, HeldPrivileges, PUBLIC, Privileges},
        protection::{Policy, SHARED},
    },
};

/// Builds an `insufficient_privilege` error (42501).
pub fn denied(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}

/// The sequence function that is being called, which determines the required privilege.
#[derive(Clone, Copy, Debug)]
pub enum SequenceUse<'a> {
    /// A call of `nextval`, with the ids of the tables that the statement writes to. No privilege is required if the
    /// sequence belongs to an identity column of one of those tables.
    Next(&'a [u32]),
    /// A call of `currval`, which reads the session's last value of the sequence.
    Current,
    /// A call of `setval`, which sets the sequence's value.
    Set,
}

impl Securable {
    /// The error for a missing privilege on the object.
    pub fn refusal(&self) -> SqlError {
        denied(format!("permission denied for {} {}", self.class.noun(), self.name))
    }
}

impl CatalogSnapshot {
    /// The oid of the current user.
    pub fn user(&self) -> u32 {
        self.searched().actor.user
    }

    /// Returns true if the current user is a superuser.
    pub fn is_superuser(&self) -> bool {
        self.roles().is_superuser(self.user())
    }

    /// Returns `role` and the roles that it is a direct or indirect member of. With `inheriting`, returns only the
    /// roles whose privileges `role` has without SET ROLE.
    pub fn roles_of(&self, role: u32, inheriting: bool) -> Vec<u32> {
        self.roles_through(role, |membership| !inheriting || membership.inherit)
    }

    /// Like [`crate::Roles::reached_through`], with the implicit membership of the database's owner.
    fn roles_through(&self, role: u32, test: impl Fn(&Membership) -> bool) -> Vec<u32> {
        let database = self.protections().get(&(SHARED, self.searched().database));
        let owner = database.map_or(POSTGRES_OID, |database| database.owner);
        let mut found = self.roles().reached_through(role, test);
        if found.contains(&owner) {
            found.push(DATABASE_OWNER);
        }
        found
    }

    /// Returns true if `member` has the privileges of `role`.
    pub fn acts_as(&self, member: u32, role: u32) -> bool {
        member == role || self.roles().is_superuser(member) || self.roles_of(member, true).contains(&role)
    }

    /// Returns true if `member` is a member of `role`, with whatever options.
    pub fn is_member(&self, member: u32, role: u32) -> bool {
        self.roles().is_superuser(member) || self.roles_of(member, false).contains(&role)
    }

    /// Returns true if `member` may SET ROLE to `role`.
    pub fn can_set_role(&self, member: u32, role: u32) -> bool {
        self.roles().is_superuser(member) || self.roles_through(member, |membership| membership.set).contains(&role)
    }

    /// Fails with 42501 unless the current user may SET ROLE to `role`.
    pub fn check_can_set_role(&self, role: u32) -> SqlResult<()> {
        if self.can_set_role(self.user(), role) {
            Ok(())
        } else {
            Err(denied(format!("must be able to SET ROLE \"{}\"", self.roles().name_of(role))))
        }
    }

    /// Returns the privileges and grant options that a role, or PUBLIC, has on a whole object.
    pub fn held(&self, role: u32, object: &Securable) -> HeldPrivileges {
        match self.past_reader() {
            Some(past) => HeldPrivileges { privileges: past.held(role, object), options: 0 },
            None => self.granted(role, object),
        }
    }

    /// Like [`Self::held`], by this catalog's own ACLs alone, also if it is that of the past.
    pub(super) fn granted(&self, role: u32, object: &Securable) -> HeldPrivileges {
        let all = all_privileges(object.class);
        if self.roles().is_superuser(role) {
            return HeldPrivileges { privileges: all, options: all };
        }
        if object.class == Class::Schema && object.name.starts_with(TEMPORARY) {
            let is_own = *object.name == *self.searched().temporary;
            return HeldPrivileges { privileges: if is_own { all } else { 0 }, options: 0 };
        }

        let roles = self.roles_of(role, true);
        let protection = self.protection(object);
        let mut held_privileges = match &protection.acl {
            Some(acl) => acl.held(&roles, protection.owner),
            None => default_acl(object.class, protection.owner).held(&roles, protection.owner),
        };

        let writes = if object.is_builtin() { 0 } else { acl::INSERT | acl::UPDATE | acl::DELETE };
        for (predefined, privileges) in [(READ_ALL_DATA, acl::SELECT), (WRITE_ALL_DATA, writes)] {
            if roles.contains(&predefined) {
                held_privileges.privileges |= if object.class == Class::Schema { acl::USAGE } else { privileges };
            }
        }
        if roles.contains(&MAINTAIN_ALL) {
            held_privileges.privileges |= acl::MAINTAIN;
        }
        if protection.is_guarded && object.class == Class::Database && self.is_barred(role, &protection) {
            held_privileges.privileges &= !acl::CONNECT;
        }

        HeldPrivileges { privileges: held_privileges.privileges & all, options: held_privileges.options & all }
    }

    /// Returns a role's privileges on the column with this `attnum`, from the column's ACL and the relation's ACL.
    pub fn held_on_column(&self, role: u32, relation: &Securable, column: u32) -> HeldPrivileges {
        match self.past_reader() {
            Some(past) => HeldPrivileges { privileges: past.held_on_column(role, relation, column), options: 0 },
            None => self.granted_on_column(role, relation, column),
        }
    }

    /// Like [`Self::held_on_column`], by this catalog's own ACLs alone.
    pub(super) fn granted_on_column(&self, role: u32, relation: &Securable, column: u32) -> HeldPrivileges {
        let whole = self.granted(role, relation);
        let protection = self.protection(relation);
        let column_privileges =
            protection.columns.get(&column).map(|acl| acl.held(&self.roles_of(role, true), protection.owner));
        let column_privileges = column_privileges.unwrap_or_default();
        HeldPrivileges {
            privileges: whole.privileges | column_privileges.privileges,
            options: whole.options | column_privileges.options,
        }
    }

    /// Fails with 42501 unless the current user has at least one of the privileges in `any`.
    pub fn check(&self, object: &Securable, any: Privileges) -> SqlResult<()> {
        if self.held(self.user(), object).privileges & any != 0 { Ok(()) } else { Err(object.refusal()) }
    }

    /// Checks that the current user has `privilege` on the columns at `positions`, and USAGE on the table's schema.
    pub fn check_columns(&self, table: &TableDescriptor, positions: &[usize], privilege: Privileges) -> SqlResult<()> {
        let object = Securable::table(table);
        self.check_schema_usage(&object)?;
        let has =
            |at: &usize| self.held_on_column(self.user(), &object, table.columns[*at].id).privileges & privilege != 0;
        if !positions.is_empty() && positions.iter().all(has) { Ok(()) } else { self.check(&object, privilege) }
    }

    /// Checks that the current user has USAGE on the object's schema.
    pub fn check_schema_usage(&self, object: &Securable) -> SqlResult<()> {
        object.schema.iter().try_for_each(|schema| self.check(&self.securable_schema(schema)?, acl::USAGE))
    }

    /// Checks that the current user owns the object, or has the privileges of its owner.
    pub fn check_owner(&self, object: &Securable) -> SqlResult<()> {
        self.check_schema_usage(object)?;
        let is_owner = match self.past_reader() {
            Some(past) => past.owns(object),
            None => self.acts_as(self.user(), self.protection(object).owner),
        };
        if is_owner {
            return Ok(());
        }

        let noun = if object.class == Class::Aggregate { "function".to_owned() } else { object.class.noun() };
        Err(denied(format!("must be owner of {noun} {}", object.name)))
    }

    /// Checks that the current user has MAINTAIN on a relation, and USAGE on its schema.
    pub fn check_maintain(&self, relation: &Securable) -> SqlResult<()> {
        self.check_schema_usage(relation)?;
        self.check(relation, acl::MAINTAIN)
    }

    /// Checks that the current user may drop the object, as the owner of the object or of its schema.
    pub fn check_drop(&self, object: &Securable) -> SqlResult<()> {
        let schema = object.schema.as_ref().and_then(|schema| self.securable_schema(schema).ok());
        if schema.is_some_and(|schema| self.check_owner(&schema).is_ok()) { Ok(()) } else { self.check_owner(object) }
    }

    /// Checks that the current user has the privilege for this use of a sequence.
    pub fn check_sequence(&self, sequence: &SequenceDescriptor, used: SequenceUse<'_>) -> SqlResult<()> {
        let is_identity = |table: u32| {
            let mut columns = self.by_id(table).into_iter().flat_map(|table| &table.columns);
            columns.any(|column| column.sequence == Some(sequence.id) && column.identity.is_some())
        };

        let privileges = match used {
            _ if self.is_superuser() => return Ok(()),
            SequenceUse::Next(tables) if tables.iter().copied().any(is_identity) => return Ok(()),
            SequenceUse::Next(_) => acl::USAGE | acl::UPDATE,
            SequenceUse::Current => acl::USAGE | acl::SELECT,
            SequenceUse::Set => acl::UPDATE,
        };
        self.check(&Securable::sequence(sequence), privileges)
    }

    /// Returns true if the table's row security policies apply to `role`.
    pub fn has_row_security(&self, table: &TableDescriptor, role: u32) -> bool {
        match self.past_reader() {
            Some(past) => past.has_row_security(table, role),
            None => self.is_bound_by_policies(table, role),
        }
    }

    /// Like [`Self::has_row_security`], by this catalog alone, also if it is that of the past.
    pub(super) fn is_bound_by_policies(&self, table: &TableDescriptor, role: u32) -> bool {
        if !table.family.row_security || self.roles().by_oid(role).is_some_and(|role| role.superuser || role.bypass_rls)
        {
            return false;
        }
        let protection = self.protection(&Securable::table(table));
        protection.binds_owner || !self.acts_as(role, protection.owner)
    }

    /// Returns the table's policies for `role`, or `None` if row security does not apply to the role. Fails with 42501
    /// if it applies and `row_security = off`.
    pub fn policies_for(&self, table: &TableDescriptor, role: u32) -> SqlResult<Option<Vec<Policy>>> {
        let policies = match self.past_reader() {
            Some(past) => past.policies_for(table, role)?,
            None => self.binding_policies(table, role),
        };

        if policies.is_some() && !self.searched().actor.row_security {
            let error =
                denied(format!("query would be affected by row-level security policy for table \"{}\"", table.name));
            let hint = "To disable the policy for the table's owner, use ALTER TABLE NO FORCE ROW LEVEL SECURITY.";
            let is_owner = self.acts_as(role, self.protection(&Securable::table(table)).owner);
            return Err(if is_owner { error.with_hint(hint) } else { error });
        }
        Ok(policies)
    }

    /// Returns this catalog's policies of the table for `role`, or `None` if row security does not apply to the role.
    pub(super) fn binding_policies(&self, table: &TableDescriptor, role: u32) -> Option<Vec<Policy>> {
        if !self.is_bound_by_policies(table, role) {
            return None;
        }

        let roles = self.roles_of(role, true);
        let binds = |policy: &&Policy| policy.roles.iter().any(|bound| *bound == PUBLIC || roles.contains(bound));
        Some(self.protection(&Securable::table(table)).policies.iter().filter(binds).cloned().collect())
    }

    /// Returns true if the current user has all of `privileges` on every row and every column of the table.
    pub fn has_whole(&self, table: &TableDescriptor, privileges: Privileges) -> bool {
        let object = Securable::table(table);
        self.held(self.user(), &object).privileges & privileges == privileges
            && self.check_schema_usage(&object).is_ok()
            && !self.has_row_security(table, self.user())
    }

    /// Removes the row values from the DETAIL of a constraint violation, unless the current user may read the whole
    /// table that they come from.
    pub fn redacted(&self, error: SqlError) -> SqlError {
        let Some(redaction) = &error.redaction else { return error };

        let source = redaction.table.and_then(|id| self.by_id(id));
        if self.is_superuser() || source.is_some_and(|table| self.has_whole(table, acl::SELECT)) {
            return error;
        }
        error.without_row_values()
    }
}
