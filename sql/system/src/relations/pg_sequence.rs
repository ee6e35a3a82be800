//! `pg_sequence`: the options of sequences.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, int8, oid, truth},
};

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_sequence");
    for sequence in snapshot.sequences() {
        let options = sequence.options;
        rows.push(&[
            ("seqrelid", oid(oids::of(sequence.id))),
            ("seqtypid", oid(sequence.pg_type.oid())),
            ("seqstart", int8(options.start)),
            ("seqincrement", int8(options.increment)),
            ("seqmax", int8(options.max)),
            ("seqmin", int8(options.min)),
            ("seqcache", int8(options.cache)),
            ("seqcycle", truth(options.cycle)),
        ]);
    }
    Ok(rows)
}
