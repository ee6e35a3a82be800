//! `pg_policy`: row security policies.

use catalog::{
    error::SqlResult,
    system_table::{SystemTable, oid, text, truth},
    types::Datum,
};

use crate::{functions::condition_placeholder, scan::Selection};

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let condition = |id: Option<u32>| id.map_or(Datum::Null, |id| text(condition_placeholder(id)));
    for (table, policy) in selection.policies() {
        let roles: Vec<String> = policy.roles.iter().map(ToString::to_string).collect();
        rows.push(&[
            ("oid", oid(policy.id)),
            ("polname", text(&policy.name)),
            ("polrelid", oid(table.id)),
            ("polcmd", text(char::from(policy.command as u8).to_string())),
            ("polpermissive", truth(policy.permissive)),
            ("polroles", text(format!("{{{}}}", roles.join(",")))),
            ("polqual", condition(policy.using)),
            ("polwithcheck", condition(policy.check)),
        ]);
    }
    Ok(())
}
