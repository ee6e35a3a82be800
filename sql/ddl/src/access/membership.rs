//! GRANT and REVOKE of roles (manual, 22.3). Pure logic, without I/O.

use catalog::{
    CatalogSnapshot, Roles,
    access::{denied, roles},
    error::{Severity, SqlError, SqlResult, SqlState},
    role::{DATABASE_OWNER, Membership},
};
use pg::MembershipChange;

/// Applies a GRANT or REVOKE of roles to `roles`, and returns the notices. Fails with 42501 if the current user lacks
/// the privilege, and with 0LP01 if the memberships would form a cycle.
pub fn change(catalog: &CatalogSnapshot, roles: &mut Roles, change: &MembershipChange) -> SqlResult<Vec<SqlError>> {
    let (actor, mut notices) = (catalog.searched().actor, Vec::new());
    let grantor = change
        .grantor
        .as_ref()
        .filter(|_| change.grants)
        .map_or(Ok(actor.user), |name| roles::oid_of(roles, actor, name))?;
    let members =
        change.members.iter().map(|name| roles::oid_of(roles, actor, name)).collect::<SqlResult<Vec<u32>>>()?;
    for name in change.roles.iter().filter(|_| !members.is_empty()) {
        let role = roles::oid_of(roles, actor, name)?;
        if roles.is_superuser(role) && !catalog.is_superuser() {
            return Err(denied("must be superuser to alter superusers"));
        }
        if !roles.may_create_roles(actor.user) && !roles.is_admin(actor.user, role) {
            return Err(denied(format!("must have admin option on role \"{}\"", roles.name_of(role))));
        }
        if change.grants && grantor != actor.user && !catalog.is_superuser() {
            return Err(denied("must be superuser to set grantor"));
        }
        for &member in &members {
            let membership = Membership { role, member, grantor, admin: change.admin };
            notices.extend(if change.grants { add(roles, membership)? } else { remove(roles, membership) });
        }
    }
    Ok(notices)
}

fn position_of(roles: &Roles, like: Membership) -> Option<usize> {
    roles.memberships.iter().position(|membership| (membership.role, membership.member) == (like.role, like.member))
}

fn add(roles: &mut Roles, new: Membership) -> SqlResult<Option<SqlError>> {
    let (role, member) = (roles.name_of(new.role), roles.name_of(new.member));
    let invalid = |message: String| Err(SqlError::new(SqlState::INVALID_GRANT_OPERATION, message));
    if new.role == DATABASE_OWNER {
        return invalid(format!("role \"{role}\" cannot have explicit members"));
    }
    if new.member == DATABASE_OWNER {
        return invalid(format!("role \"{member}\" cannot be a member of any role"));
    }
    if roles.reached(new.role, false).contains(&new.member) {
        return invalid(format!("role \"{role}\" is a member of role \"{member}\""));
    }
    match position_of(roles, new) {
        None => roles.memberships.push(new),
        Some(at) if new.admin && !roles.memberships[at].admin => roles.memberships[at] = new,
        Some(_) => {
            let message = format!("role \"{member}\" is already a member of role \"{role}\"");
            return Ok(Some(SqlError::notice(Severity::Notice, SqlState::SUCCESS, message)));
        }
    }
    Ok(None)
}

/// Revokes a membership, or only its admin option if `removed.admin` is set.
fn remove(roles: &mut Roles, removed: Membership) -> Option<SqlError> {
    let Some(at) = position_of(roles, removed) else {
        let message = format!(
            "role \"{}\" is not a member of role \"{}\"",
            roles.name_of(removed.member),
            roles.name_of(removed.role)
        );
        return Some(SqlError::notice(Severity::Warning, SqlState::WARNING, message));
    };
    if removed.admin {
        roles.memberships[at].admin = false;
    } else {
        roles.memberships.remove(at);
    }
    None
}
