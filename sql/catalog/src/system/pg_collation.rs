//! `pg_collation`: the predefined and the user-defined collations.

use pg::{
    ObjectKind,
    collation::{Definition, KEY_VERSION, Provider, predefined},
};

use super::table::{SystemTable, int4, oid, text, truth};
use crate::{CatalogSnapshot, analyzer_catalog, error::SqlResult, name::PG_CATALOG, oids};

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_collation");
    push(&mut rows, (oids::DEFAULT_COLLATION, "default", oids::PG_CATALOG_NAMESPACE), None);
    for own in predefined() {
        push(&mut rows, (own.oid, &own.name, oids::PG_CATALOG_NAMESPACE), Some(&own.definition));
    }
    for object in snapshot.of_kind(ObjectKind::Collation) {
        let (names, own) = (analyzer_catalog::about(object.id, snapshot)?, oids::view(object.id));
        push(
            &mut rows,
            (own, &object.name, oids::schema_of(snapshot, &object.schema)),
            names.collation_definition(own),
        );
    }
    Ok(rows)
}

/// Adds the row of a collation, given its oid, its name and its schema's oid. Only "default" has no definition.
fn push(rows: &mut SystemTable, (own, name, schema): (u32, &str, u32), definition: Option<&Definition>) {
    rows.push(&[
        ("oid", oid(own)),
        ("collname", text(name)),
        ("collnamespace", oid(schema)),
        ("collowner", oid(oids::OWNER)),
        ("collprovider", text("d")),
        ("collisdeterministic", truth(definition.is_none_or(|own| own.is_deterministic))),
        ("collencoding", int4(-1)),
    ]);
    let Some(definition) = definition else { return };
    let locale = || text(&definition.locale);
    match definition.provider {
        Provider::Icu => rows.amend(&[("collprovider", text("i")), ("colliculocale", locale())]),
        Provider::Libc => {
            rows.amend(&[("collprovider", text("c")), ("collcollate", locale()), ("collctype", locale())])
        }
    }
    if definition.provider == Provider::Libc && !matches!(definition.locale.as_str(), "C" | "POSIX") {
        rows.amend(&[("collencoding", int4(super::functions::UTF8_ENCODING as i32))]);
    }
    if !definition.is_bytewise() {
        rows.amend(&[("collversion", text(KEY_VERSION))]);
    }
}
