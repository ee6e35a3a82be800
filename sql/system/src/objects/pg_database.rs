//! The rows of `pg_database`, one for each database.

use catalog::{
    error::SqlResult,
    oids,
    system_table::{SystemTable, int4, oid, text, truth},
};

use crate::scan::Selection;

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    for database in selection.ids.iter().filter_map(|id| snapshot.database_by_id(*id)) {
        let locale = snapshot.database_locale(database.id);
        rows.push(&[
            ("oid", oid(database.id)),
            ("datname", text(&database.name)),
            ("datdba", oid(oids::OWNER)),
            ("encoding", int4(crate::functions::UTF8_ENCODING as i32)),
            ("datlocprovider", text(locale.provider().letter())),
            ("dathasloginevt", truth(false)),
            ("datistemplate", truth(database.is_template)),
            ("datallowconn", truth(database.connects)),
            ("datconnlimit", int4(database.connection_limit.unwrap_or(-1))),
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
    Ok(())
}
