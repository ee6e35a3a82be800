//! Roles. PostgreSQL's views over `pg_authid` hide the verifiers of passwords, all but `pg_shadow`.

use std::collections::BTreeMap;

use pg::Value;

use super::{
    PG_CATALOG, oids, privileges,
    table::{SystemTable, int4, oid, text, truth},
};
use crate::{CatalogSnapshot, role::Membership, types::Datum};

/// The table of that name.
pub fn build(snapshot: &CatalogSnapshot, name: &str) -> Option<SystemTable> {
    match name {
        "pg_authid" => Some(pg_authid(snapshot)),
        "pg_auth_members" => Some(pg_auth_members(snapshot)),
        "pg_db_role_setting" => Some(pg_db_role_setting(snapshot)),
        _ => None,
    }
}

fn pg_auth_members(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_auth_members");
    for Membership { role, member, grantor, admin } in snapshot.roles().all_memberships() {
        rows.push(&[
            ("roleid", oid(role)),
            ("member", oid(member)),
            ("grantor", oid(grantor)),
            ("admin_option", truth(admin)),
        ]);
    }
    rows
}

fn pg_db_role_setting(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut groups = BTreeMap::<(u32, u32), Vec<String>>::new();
    for default in &snapshot.roles().defaults {
        let of = (default.database.map_or(0, oids::database), default.role.unwrap_or(0));
        groups.entry(of).or_default().push(format!("{}={}", default.name, default.value));
    }
    let mut rows = SystemTable::of(PG_CATALOG, "pg_db_role_setting");
    for ((database, role), settings) in groups {
        rows.extend(vec![vec![Value::Oid(database), Value::Oid(role), privileges::array(settings.into_iter())]]);
    }
    rows
}

fn pg_authid(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_authid");
    for role in snapshot.roles().iter() {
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
    rows
}
