//! The rows of `pg_depend`: the [dependencies](catalog::dependency) between catalog objects.

use catalog::{Address, CatalogSnapshot, dependency, error::SqlResult, name::PG_CATALOG, system_table::SystemTable};
use pg::Value;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_depend");
    let all = dependency::all(snapshot).into_iter().chain(crate::relations::internal_objects::dependencies(snapshot));
    for pg::Dependency { dependent, referenced, kind } in all {
        let address =
            |address: Address| [Value::Oid(address.class), Value::Oid(address.oid), Value::Int4(address.column as i32)];
        let row = [dependent, referenced].into_iter().flat_map(address).chain([Value::Char(kind.code() as u8)]);
        rows.extend(vec![row.collect()]);
    }
    rows.extend(super::type_members::dependencies(snapshot)?);
    Ok(rows)
}
