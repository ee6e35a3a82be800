//! The rows of `pg_default_acl`: the privileges set by ALTER DEFAULT PRIVILEGES.

use catalog::{
    CatalogSnapshot, access::Class, error::SqlResult, oids, role::protection::DefaultAcl, system_table::SystemTable,
};
use pg::Value;

use super::privileges;

/// `pg_class.oid` of `pg_default_acl`.
pub(crate) const CLASS: u32 = 826;
/// The oid of the first row. The rows have no stored oids, so they are numbered from one that the counter skips.
const FIRST_DEFAULT: u32 = pg::oids::SYSTEM_TYPES.start;

/// Returns the default privileges of the snapshot's database, each with its oid and its schema.
pub(crate) fn entries(snapshot: &CatalogSnapshot) -> Vec<(u32, Option<String>, DefaultAcl)> {
    let mut entries = Vec::new();
    for (place, protection) in snapshot.protected_in_database() {
        let schema = match place.class {
            Class::Schema => Some(place.name),
            _ if place == snapshot.own_database() => None,
            _ => continue,
        };
        for default in &protection.defaults {
            entries.push((FIRST_DEFAULT + entries.len() as u32, schema.clone(), default.clone()));
        }
    }
    entries
}

pub fn add_rows(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    for (oid, schema, default) in entries(snapshot) {
        let ids = [oid, default.role, schema.map_or(0, |name| oids::schema_of(snapshot, &name))].map(Value::Oid);
        let objects = Value::Char(default.objects.bytes().next().unwrap_or_default());
        rows.extend(vec![ids.into_iter().chain([objects, privileges::shown(snapshot, Some(&default.acl))]).collect()]);
    }
    Ok(())
}
