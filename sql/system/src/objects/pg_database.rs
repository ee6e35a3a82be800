//! The rows of `pg_database`, one for each database.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, int4, oid, text, truth},
};

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_database");
    for database in snapshot.databases() {
        let locale = snapshot.database_locale(database.id);
        rows.push(&[
            ("oid", oid(oids::database(database.id))),
            ("datname", text(database.name)),
            ("datdba", oid(oids::OWNER)),
            ("encoding", int4(crate::functions::UTF8_ENCODING as i32)),
            ("datlocprovider", text(locale.provider().letter())),
            ("dathasloginevt", truth(false)),
            ("datistemplate", truth(database.is_template)),
            ("datallowconn", truth(database.connects)),
            ("datconnlimit", int4(snapshot.roles().database_limit(database.id))),
            ("datfrozenxid", text("0")),
            ("datminmxid", text("0")),
            ("dattablespace", oid(oids::TABLESPACE)),
            ("datcollate", text(&locale.collate)),
            ("datctype", text(&locale.ctype)),
            ("datcollversion", super::pg_collation::database_version(snapshot, database.id)),
        ]);
        if let Some(definition) = &locale.of_provider {
            rows.amend(&[("datlocale", text(&definition.locale))]);
        }
    }
    Ok(rows)
}
