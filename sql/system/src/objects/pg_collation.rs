//! `pg_collation`: the predefined and the user-defined collations.

use catalog::{
    CatalogSnapshot,
    error::{SqlResult, sql_error},
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, int4, oid, text, truth},
    types::Datum,
};
use pg::{
    catalog::{Catalog, Collation},
    collation::{CollationDefinition, KEY_VERSION, LocaleProvider, predefined},
};

use crate::scan::Selection;

/// The predefined collations.
pub fn builtin_rows() -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_collation");
    push_collation(&mut rows, oids::DEFAULT_COLLATION, "default", oids::PG_CATALOG_NAMESPACE, None);
    for builtin in predefined() {
        push_collation(&mut rows, builtin.oid, &builtin.name, oids::PG_CATALOG_NAMESPACE, Some(&builtin.definition));
    }
    rows
}

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    for collation in selection.rows::<Collation>()? {
        push_collation(rows, collation.oid, &collation.name, collation.namespace, collation.definition.as_ref());
    }
    Ok(())
}

/// Adds the row of a collation, given its oid, its name and its schema's oid. Only "default" has no definition.
fn push_collation(
    rows: &mut SystemTable,
    collation_oid: u32,
    name: &str,
    schema: u32,
    definition: Option<&CollationDefinition>,
) {
    rows.push(&[
        ("oid", oid(collation_oid)),
        ("collname", text(name)),
        ("collnamespace", oid(schema)),
        ("collowner", oid(oids::OWNER)),
        ("collprovider", text("d")),
        ("collisdeterministic", truth(definition.is_none_or(|definition| definition.is_deterministic))),
        ("collencoding", int4(-1)),
    ]);

    let Some(definition) = definition else { return };
    let locale = || text(&definition.locale);
    match definition.provider {
        LocaleProvider::Icu | LocaleProvider::Builtin => rows.amend(&[("colllocale", locale())]),
        LocaleProvider::Libc => rows.amend(&[("collcollate", locale()), ("collctype", locale())]),
    }
    if definition.provider != LocaleProvider::Icu
        && ![oids::C_COLLATION, oids::POSIX_COLLATION].contains(&collation_oid)
    {
        rows.amend(&[("collencoding", int4(crate::functions::UTF8_ENCODING as i32))]);
    }
    rows.amend(&[
        ("collprovider", text(definition.provider.letter())),
        ("collversion", version(!definition.is_bytewise())),
    ]);
}

/// Returns the version of a collation or of a database's locale. Byte order has none.
pub(crate) fn version(has_collator: bool) -> Datum {
    if has_collator { text(KEY_VERSION) } else { Datum::Null }
}

/// Returns the version of the locale of the database with this id.
pub(crate) fn database_version(snapshot: &CatalogSnapshot, database: u32) -> Datum {
    version(snapshot.database_locale(database).collation().is_ok_and(|collation| collation.collator.is_some()))
}

/// Implements `pg_collation_actual_version`. Fails with 42704 for an unknown oid.
pub(crate) fn actual_version(snapshot: &CatalogSnapshot, collation: u32) -> SqlResult<Datum> {
    let unknown = || sql_error!(UNDEFINED_OBJECT, "collation with OID {collation} does not exist");
    let rules = snapshot.collation(collation).ok_or_else(unknown)?.rules;
    Ok(version(rules.collator.is_some() && collation != oids::DEFAULT_COLLATION))
}
