//! Roles. PostgreSQL's views over `pg_authid` hide the verifiers of passwords, all but `pg_shadow`.

use std::collections::BTreeMap;

use pg::Value;

use super::{
    PG_CATALOG, oids, privileges,
    table::{SystemTable, int4, oid, text, truth},
};
use crate::{
    catalog::{CatalogSnapshot, role::Membership},
    login::rules::{ClientCert, Method, Rule, Word},
    types::Datum,
};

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

/// The login rules. They were checked when they were set, so no row has an error.
pub fn pg_hba_file_rules(rules: &[Rule]) -> SystemTable {
    let word = |text: &str| Value::Text(text.to_owned());
    let list = |words: &[Word]| privileges::array(words.iter().map(|word| word.text.clone()));
    let row = |rule: &Rule| {
        let method = match rule.method {
            Method::Trust => "trust",
            Method::Reject => "reject",
            Method::Scram => "scram-sha-256",
            Method::Cert => "cert",
        };
        let option =
            rule.client_cert.map(|check| if check == ClientCert::VerifyCa { "verify-ca" } else { "verify-full" });
        vec![
            Value::Int4(rule.line as i32),
            word(rule.tls.map_or("host", |tls| if tls { "hostssl" } else { "hostnossl" })),
            list(&rule.databases),
            list(&rule.users),
            rule.network.map_or(word("all"), |network| word(&network.addr().to_string())),
            rule.network.map_or(Value::Null, |network| word(&network.netmask().to_string())),
            word(method),
            option.map_or(Value::Null, |option| privileges::array([format!("clientcert={option}")].into_iter())),
            Value::Null,
        ]
    };
    let mut rows = SystemTable::of(PG_CATALOG, "pg_hba_file_rules");
    rows.extend(rules.iter().map(row).collect());
    rows
}
