//! `pg_sequence`: the options of sequences.

use catalog::{
    error::SqlResult,
    system_table::{SystemTable, int8, oid, truth},
};

use crate::scan::Selection;

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    for sequence in selection.sequences() {
        let options = sequence.options;
        rows.push(&[
            ("seqrelid", oid(sequence.id)),
            ("seqtypid", oid(sequence.pg_type.oid())),
            ("seqstart", int8(options.start)),
            ("seqincrement", int8(options.increment)),
            ("seqmax", int8(options.max)),
            ("seqmin", int8(options.min)),
            ("seqcache", int8(options.cache)),
            ("seqcycle", truth(options.cycle)),
        ]);
    }
    Ok(())
}
