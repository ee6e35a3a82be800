//! The search path of the triggers that a job fires. Pure logic, without I/O.
//!
//! It is the default path of the table's owner, so that triggers find what they find in that role's own sessions. But a
//! job runs with nobody watching, and the database's owner chooses that default. A role that can create objects on the
//! path could have a trigger call its function, so such schemas are left out.

use catalog::{
    CatalogSnapshot,
    name::quoted,
    role::{DATABASE_OWNER, acl},
};

/// Returns the value of `search_path` with those schemas of the current path that the current user can trust.
pub(crate) fn trusted(catalog: &CatalogSnapshot) -> String {
    let schemas = catalog.searched().schemas().filter(|schema| is_trusted(catalog, schema));
    Vec::from_iter(schemas.map(quoted).chain(["pg_temp".to_owned()])).join(", ")
}

/// Returns whether all roles that can create objects in a schema have the current user's rights anyway.
fn is_trusted(catalog: &CatalogSnapshot, schema: &str) -> bool {
    let Ok(schema) = catalog.securable_schema(schema) else { return false };
    let protection = catalog.protection(&schema);
    let grants = protection.acl.iter().flat_map(|acl| &acl.items);
    let creators = grants.filter(|grant| grant.privileges & acl::CREATE != 0).map(|grant| grant.grantee);

    let database_owner = catalog.protection(&catalog.own_database()).owner;
    creators.chain([protection.owner]).all(|role| match role {
        acl::PUBLIC => false,
        DATABASE_OWNER => catalog.can_set_role(database_owner, catalog.user()),
        _ => catalog.can_set_role(role, catalog.user()),
    })
}
