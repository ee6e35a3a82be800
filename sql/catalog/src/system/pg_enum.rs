//! `pg_enum`: the labels of enums.

use pg::ObjectKind;

use super::table::{SystemTable, oid, text};
use crate::{CatalogSnapshot, error::SqlResult, name::PG_CATALOG, types::Datum};

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_enum");
    let types = snapshot.of_kind(ObjectKind::Type);
    for (of, labels) in types.filter_map(|object| pg::types::labels(object.id)) {
        for (at, (label_oid, label)) in labels.into_iter().enumerate() {
            rows.push(&[
                ("oid", oid(label_oid)),
                ("enumtypid", oid(of)),
                ("enumsortorder", Datum::Float4(at as f32 + 1.0)),
                ("enumlabel", text(label)),
            ]);
        }
    }
    Ok(rows)
}
