//! GRANT and REVOKE of roles (manual, 21.3). Pure logic, without I/O.
//!
//! A membership belongs to its grantor, who is `postgres` or has the ADMIN option on the role. Revoking that option
//! therefore fails, or cascades to the memberships that were granted with it.

use analyzer::ddl::{MembershipChange, MembershipOptions};
use catalog::{
    CatalogSnapshot, Roles,
    access::{denied, roles},
    error::{SqlError, SqlResult, sql_bail, sql_error},
    role::{DATABASE_OWNER, Membership, POSTGRES_OID},
};

use crate::report;

/// The current user as the administrator of roles.
#[derive(Clone, Copy)]
pub(super) struct Administrator<'a> {
    pub catalog: &'a CatalogSnapshot,
}

impl Administrator<'_> {
    /// Fails with 42501 unless the user may alter or drop `role`. `verb` names the command in the error.
    pub fn check_controls(self, role: u32, verb: &str) -> SqlResult<()> {
        let roles = self.catalog.roles();
        let user = self.catalog.user();
        let is_admin = !roles.is_superuser(role) && roles.may_create_roles(user) && roles.is_admin(user, role);
        if self.catalog.is_superuser() || is_admin {
            return Ok(());
        }

        let detail = if roles.is_superuser(role) {
            format!("Only roles with the SUPERUSER attribute may {verb} roles with the SUPERUSER attribute.")
        } else {
            format!(
                "Only roles with the CREATEROLE attribute and the ADMIN option on role \"{}\" may {verb} this role.",
                roles.name_of(role)
            )
        };
        Err(denied(format!("permission denied to {verb} role")).with_detail(detail))
    }

    /// Applies a GRANT or REVOKE of roles to `roles`, and returns the notices. Fails with 42501 if the user lacks the
    /// privilege, with 0LP01 for a cycle, and with 2BP01 if other grants depend on a revoked one.
    pub fn change(self, roles: &mut Roles, change: &MembershipChange) -> SqlResult<Vec<SqlError>> {
        let actor = self.catalog.searched().actor;
        let named_grantor = change.grantor.as_ref().map(|name| roles::oid_of(roles, actor, name)).transpose()?;
        let members =
            change.members.iter().map(|name| roles::oid_of(roles, actor, name)).collect::<SqlResult<Vec<u32>>>()?;

        let mut notices = Vec::new();
        for name in change.roles.iter().filter(|_| !members.is_empty()) {
            let role = roles::oid_of(roles, actor, name)?;
            if change.grants && role == DATABASE_OWNER {
                sql_bail!(FEATURE_NOT_SUPPORTED, "role \"pg_database_owner\" cannot have explicit members");
            }
            let grantor = self.grantor(roles, role, named_grantor, change.grants)?;
            if change.options.admin == Some(true) {
                check_not_granted_back(roles, role, grantor, &members)?;
            }

            for &member in &members {
                let notice = if change.grants {
                    grant(roles, [role, member, grantor], change.options)?
                } else {
                    revoke(roles, [role, member, grantor], change)?
                };
                notices.extend(notice);
            }
        }
        Ok(notices)
    }

    /// Returns the role in whose name the user grants or revokes `role`. `named` is the role after GRANTED BY.
    fn grantor(self, roles: &Roles, role: u32, named: Option<u32>, grants: bool) -> SqlResult<u32> {
        let user = self.catalog.user();
        let verb = if grants { "grant" } else { "revoke" };
        let name = roles.name_of(role);
        let refusal = || {
            let detail = if roles.is_superuser(role) {
                format!("Only roles with the SUPERUSER attribute may {verb} roles with the SUPERUSER attribute.")
            } else {
                format!("Only roles with the ADMIN option on role \"{name}\" may {verb} this role.")
            };
            denied(format!("permission denied to {verb} role \"{name}\"")).with_detail(detail)
        };

        if !roles.is_admin(user, role) || (roles.is_superuser(role) && !roles.is_superuser(user)) {
            return Err(refusal());
        }

        let may_grant = |grantor| grantor == POSTGRES_OID || roles.is_direct_admin(grantor, role);
        match named {
            Some(grantor) if !self.catalog.acts_as(user, grantor) || (grants && !may_grant(grantor)) => {
                Err(denied(format!("permission denied to {verb} privileges as role \"{}\"", roles.name_of(grantor))))
            }
            Some(grantor) => Ok(grantor),
            None if roles.is_superuser(user) => Ok(POSTGRES_OID),
            None => {
                roles.reached(user, true).into_iter().find(|via| roles.is_direct_admin(*via, role)).ok_or_else(refusal)
            }
        }
    }
}

/// Fails with 0LP01 if `grantor` has the ADMIN option on `role` only through the `members` that it grants it to.
fn check_not_granted_back(roles: &Roles, role: u32, grantor: u32, members: &[u32]) -> SqlResult<()> {
    if grantor == POSTGRES_OID {
        return Ok(());
    }

    let mut rest = roles.clone();
    revoke_where(&mut rest, role, |grant| grant.role == role && members.contains(&grant.member));
    for member in members {
        revoke_dependents(&mut rest, role, *member);
    }

    if !rest.is_direct_admin(grantor, role) || members.contains(&POSTGRES_OID) {
        sql_bail!(INVALID_GRANT_OPERATION, "ADMIN option cannot be granted back to your own grantor");
    }
    Ok(())
}

/// Removes the memberships that name the role `oid` and pass `test`, and returns them.
fn revoke_where(roles: &mut Roles, oid: u32, test: impl Fn(&Membership) -> bool) -> Vec<Membership> {
    let revoked = Vec::from_iter(roles.memberships_naming(oid).filter(test));
    for grant in &revoked {
        roles.remove_membership(grant.key());
    }
    revoked
}

fn with_options(grant: Membership, options: MembershipOptions) -> Membership {
    Membership {
        admin: options.admin.unwrap_or(grant.admin),
        inherit: options.inherit.unwrap_or(grant.inherit),
        set: options.set.unwrap_or(grant.set),
        ..grant
    }
}

/// Adds the membership with this role, member and grantor, or changes its options. Checks no privilege.
pub(super) fn grant(roles: &mut Roles, key: [u32; 3], options: MembershipOptions) -> SqlResult<Option<SqlError>> {
    let [role, member, grantor] = key;
    let [role_name, member_name, grantor_name] = key.map(|oid| roles.name_of(oid));
    if member == DATABASE_OWNER {
        sql_bail!(FEATURE_NOT_SUPPORTED, "role \"{member_name}\" cannot be a member of any role");
    }
    if roles.reached(role, false).contains(&member) {
        sql_bail!(INVALID_GRANT_OPERATION, "role \"{role_name}\" is a member of role \"{member_name}\"");
    }

    let Some(before) = roles.membership(key) else {
        let plain = Membership { role, member, grantor, admin: false, inherit: roles.inherits(member), set: true };
        roles.put_membership(with_options(plain, options));
        return Ok(None);
    };

    let after = with_options(before, options);
    roles.put_membership(after);
    let message = format!(
        "role \"{member_name}\" has already been granted membership in role \"{role_name}\" by role \"{grantor_name}\""
    );
    Ok((after == before).then(|| report::notice(message)))
}

/// Revokes the membership with this role, member and grantor, or only the option that `change` names.
fn revoke(roles: &mut Roles, key: [u32; 3], change: &MembershipChange) -> SqlResult<Option<SqlError>> {
    let Some(before) = roles.membership(key) else {
        let [role, member, grantor] = key.map(|oid| roles.name_of(oid));
        let message =
            format!("role \"{member}\" has not been granted membership in role \"{role}\" by role \"{grantor}\"");
        return Ok(Some(report::warning(message)));
    };

    if change.options == MembershipOptions::default() {
        roles.remove_membership(key);
    } else {
        roles.put_membership(with_options(before, change.options));
    }

    let has_dependents = before.admin && revoke_dependents(roles, before.role, before.member);
    if has_dependents && !change.cascade {
        return Err(sql_error!(DEPENDENT_OBJECTS_STILL_EXIST, "dependent privileges exist")
            .with_hint("Use CASCADE to revoke them too."));
    }
    Ok(None)
}

/// Revokes the grants of `role` by `grantor` if it lacks the ADMIN option, and in turn those that depend on them.
/// Returns true if there were any.
fn revoke_dependents(roles: &mut Roles, role: u32, grantor: u32) -> bool {
    let mut has_revoked = false;
    let mut next = vec![grantor];
    while let Some(grantor) = next.pop() {
        if grantor != POSTGRES_OID && !roles.is_direct_admin(grantor, role) {
            let revoked = revoke_where(roles, role, |grant| (grant.role, grant.grantor) == (role, grantor));
            has_revoked |= !revoked.is_empty();
            next.extend(revoked.iter().filter(|grant| grant.admin).map(|grant| grant.member));
        }
    }
    has_revoked
}

/// Revokes all memberships that `grantor` has granted, and those that depend on them.
pub(super) fn revoke_grants_by(roles: &mut Roles, grantor: u32) {
    let revoked = revoke_where(roles, grantor, |grant| grant.grantor == grantor);
    for grant in revoked.iter().filter(|grant| grant.admin) {
        revoke_dependents(roles, grant.role, grant.member);
    }
}
