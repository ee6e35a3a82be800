//! `pg_enum`: the labels of enums.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    name::PG_CATALOG,
    system_table::{SystemTable, oid, text},
    types::Datum,
};
use pg::ObjectKind;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_enum");
    let types = snapshot.of_kind(ObjectKind::Type);
    for (type_oid, labels) in types.filter_map(|object| pg::types::labels(object.id)) {
        for label in labels {
            rows.push(&[
                ("oid", oid(label.oid)),
                ("enumtypid", oid(type_oid)),
                ("enumsortorder", Datum::Float4(label.sort_order)),
                ("enumlabel", text(label.label)),
            ]);
        }
    }
    Ok(rows)
}
