//! Resolves the role names in statements to oids.

use analyzer::ddl::RoleName;

use crate::{
    CatalogSnapshot, Roles,
    error::{SqlError, SqlResult, sql_error},
    role::acl::PUBLIC,
    snapshot::SessionRoles,
};

/// Resolves a role name to its oid; `actor` supplies CURRENT_USER and SESSION_USER. Fails with 42704 for an unknown
/// role.
pub fn oid_of(roles: &Roles, actor: SessionRoles, name: &RoleName) -> SqlResult<u32> {
    match name {
        RoleName::Named(name) => roles.named(name).map(|role| role.oid).ok_or_else(|| missing(name)),
        RoleName::Current => Ok(actor.user),
        RoleName::Session => Ok(actor.session_user),
    }
}

/// Resolves a role name to its oid. CURRENT_USER and SESSION_USER refer to the session that `catalog` belongs to.
pub fn resolve(catalog: &CatalogSnapshot, name: &RoleName) -> SqlResult<u32> {
    oid_of(catalog.roles(), catalog.searched().actor, name)
}

/// Resolves a grantee, which is a role name or PUBLIC.
pub fn resolve_grantee(catalog: &CatalogSnapshot, name: &RoleName) -> SqlResult<u32> {
    if matches!(name, RoleName::Named(name) if name == "public") { Ok(PUBLIC) } else { resolve(catalog, name) }
}

/// Builds the error for a role that does not exist (42704).
pub fn missing(name: &str) -> SqlError {
    sql_error!(UNDEFINED_OBJECT, "role \"{name}\" does not exist")
}
