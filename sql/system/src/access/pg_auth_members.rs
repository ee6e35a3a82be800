//! `pg_auth_members`: memberships in roles.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    role::Membership,
    system_table::{SystemTable, oid, truth},
};

/// The oid of the first row, as in PostgreSQL. A membership has no stored oid, so the rows are numbered.
const FIRST_OID: u32 = 10_308;

pub fn add_rows(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    for (number, Membership { role, member, grantor, admin, inherit, set }) in
        (FIRST_OID..).zip(snapshot.roles().all_memberships())
    {
        rows.push(&[
            ("oid", oid(number)),
            ("roleid", oid(role)),
            ("member", oid(member)),
            ("grantor", oid(grantor)),
            ("admin_option", truth(admin)),
            ("inherit_option", truth(inherit)),
            ("set_option", truth(set)),
        ]);
    }
    Ok(())
}
