//! The rows of `pg_authid`, which lists the roles. All views over it except `pg_shadow` hide the password verifiers.

use catalog::{
    error::SqlResult,
    system_table::{SystemTable, int4, oid, text, truth},
    types::Datum,
};

use crate::scan::Selection;

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    for role in selection.ids.iter().filter_map(|id| snapshot.roles().by_oid(*id)) {
        rows.push(&[
            ("oid", oid(role.oid)),
            ("rolname", text(&role.name)),
            ("rolsuper", truth(role.superuser)),
            ("rolinherit", truth(role.inherit)),
            ("rolcreaterole", truth(role.create_role)),
            ("rolcreatedb", truth(role.create_db)),
            ("rolcanlogin", truth(role.can_login)),
            ("rolreplication", truth(role.replication)),
            ("rolbypassrls", truth(role.bypass_rls)),
            ("rolconnlimit", int4(role.connection_limit)),
            ("rolpassword", role.verifier.as_ref().map_or(Datum::Null, text)),
            ("rolvaliduntil", role.valid_until_us.map_or(Datum::Null, Datum::TimestampTz)),
        ]);
    }
    Ok(())
}
