//! The roles that statements name.

use pg::RoleName;

use crate::{
    CatalogSnapshot, Roles,
    acl::PUBLIC,
    error::{SqlError, SqlResult, SqlState},
    snapshot::Actor,
};

/// The oid of a role that `actor` names. 42704.
pub fn oid_of(roles: &Roles, actor: Actor, name: &RoleName) -> SqlResult<u32> {
    match name {
        RoleName::Named(name) => roles.named(name).map(|role| role.oid).ok_or_else(|| missing(name)),
        RoleName::Current => Ok(actor.user),
        RoleName::Session => Ok(actor.session_user),
    }
}

/// The same for the user of a catalog.
pub fn resolve(catalog: &CatalogSnapshot, name: &RoleName) -> SqlResult<u32> {
    oid_of(catalog.roles(), catalog.searched().actor, name)
}

/// The same where PUBLIC may stand.
pub fn resolve_grantee(catalog: &CatalogSnapshot, name: &RoleName) -> SqlResult<u32> {
    if matches!(name, RoleName::Named(name) if name == "public") { Ok(PUBLIC) } else { resolve(catalog, name) }
}

/// 42704.
pub fn missing(name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
}
