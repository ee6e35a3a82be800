//! `pg_db_role_setting`: the defaults of settings for roles and databases.

use std::collections::BTreeMap;

use catalog::{CatalogSnapshot, error::SqlResult, name::PG_CATALOG, system_table::SystemTable};
use pg::Value;

use super::privileges;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut groups = BTreeMap::<(u32, u32), Vec<String>>::new();
    for default in snapshot.roles().all_defaults() {
        let database_and_role = (default.database.unwrap_or(0), default.role.unwrap_or(0));
        groups.entry(database_and_role).or_default().push(format!(
            "{}={}",
            pg::settings::spelling(&default.name),
            default.value
        ));
    }

    let mut rows = SystemTable::of(PG_CATALOG, "pg_db_role_setting");
    for ((database, role), settings) in groups {
        rows.extend(vec![vec![Value::Oid(database), Value::Oid(role), privileges::array(settings.into_iter())]]);
    }
    Ok(rows)
}
