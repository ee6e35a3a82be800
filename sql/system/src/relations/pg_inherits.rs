//! `pg_inherits`: the parents of tables and of indexes.

use catalog::{
    dependency::partition_members,
    error::SqlResult,
    system_table::{SystemTable, int4, oid, truth},
};
use pg::catalog::PG_CLASS;

use crate::scan::Selection;

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    let mut push = |child: u32, parent: u32, number: i32| {
        rows.push(&[
            ("inhrelid", oid(child)),
            ("inhparent", oid(parent)),
            ("inhseqno", int4(number)),
            ("inhdetachpending", truth(snapshot.is_detach_pending(child))),
        ]);
    };

    for table in selection.tables() {
        for (number, parent) in (1..).zip(&table.family.parents) {
            push(table.id, *parent, number);
        }
        for member in partition_members(snapshot, table).into_iter().filter(|member| member.own.class == PG_CLASS) {
            push(member.own.oid, member.above.oid, 1);
        }
    }
    Ok(())
}
