//! `pg_enum`: the labels of enums.

use pg::ObjectKind;

use super::table::{SystemTable, oid, text};
use crate::{CatalogSnapshot, error::SqlResult, name::PG_CATALOG, types::Datum};

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_enum");
    let types = snapshot.of_kind(ObjectKind::Type);
    for (of, labels) in types.filter_map(|object| pg::types::labels(object.id)) {
        for label in labels {
            rows.push(&[
                ("oid", oid(label.oid)),
                ("enumtypid", oid(of)),
                ("enumsortorder", Datum::Float4(label.sort_order)),
                ("enumlabel", text(label.label)),
            ]);
        }
    }
    Ok(rows)
}
