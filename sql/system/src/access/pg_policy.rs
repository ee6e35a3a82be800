//! `pg_policy`: row security policies.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, oid, text, truth},
    types::Datum,
};

use crate::functions::condition_placeholder;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_policy");
    let condition = |id: Option<u32>| id.map_or(Datum::Null, |id| text(condition_placeholder(oids::view(id))));
    for (table, policy) in snapshot.policies() {
        let roles: Vec<String> = policy.roles.iter().map(ToString::to_string).collect();
        rows.push(&[
            ("oid", oid(oids::of(policy.id))),
            ("polname", text(&policy.name)),
            ("polrelid", oid(oids::of(table.id))),
            ("polcmd", text(char::from(policy.command as u8).to_string())),
            ("polpermissive", truth(policy.permissive)),
            ("polroles", text(format!("{{{}}}", roles.join(",")))),
            ("polqual", condition(policy.using)),
            ("polwithcheck", condition(policy.check)),
        ]);
    }
    Ok(rows)
}
