//! The rows of `pg_default_acl`: the privileges set by ALTER DEFAULT PRIVILEGES.

use pg::Value;

use super::{privileges, table::SystemTable};
use crate::{CatalogSnapshot, access::Class, error::SqlResult, name::PG_CATALOG};

/// The oids of `pg_default_acl`'s rows begin here, below those of users' objects.
const FIRST_DEFAULT: u32 = 900_000;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = Vec::new();
    for (place, protection) in snapshot.protected() {
        let schema = match place.class {
            Class::Schema => place.oid,
            _ if place == snapshot.own_database() => 0,
            _ => continue,
        };
        for default in &protection.defaults {
            let oids = [FIRST_DEFAULT + rows.len() as u32, default.role, schema].map(Value::Oid);
            let objects = Value::Char(default.objects.bytes().next().unwrap_or_default());
            rows.push(oids.into_iter().chain([objects, privileges::shown(snapshot, Some(&default.acl))]).collect());
        }
    }
    let mut table = SystemTable::of(PG_CATALOG, "pg_default_acl");
    table.extend(rows);
    Ok(table)
}
