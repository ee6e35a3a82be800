//! `pg_auth_members`: memberships in roles.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    name::PG_CATALOG,
    role::Membership,
    system_table::{SystemTable, oid, truth},
};

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_auth_members");
    for (number, Membership { role, member, grantor, admin }) in (1..).zip(snapshot.roles().all_memberships()) {
        rows.push(&[
            ("oid", oid(number)),
            ("roleid", oid(role)),
            ("member", oid(member)),
            ("grantor", oid(grantor)),
            ("admin_option", truth(admin)),
            ("inherit_option", truth(true)),
            ("set_option", truth(true)),
        ]);
    }
    Ok(rows)
}
