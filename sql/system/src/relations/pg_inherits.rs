//! `pg_inherits`: the parents of tables and of indexes.

use catalog::{
    dependency::partition_members,
    error::SqlResult,
    name::PG_CATALOG,
    system_table::{SystemTable, int4, oid, truth},
};
use pg::catalog::PG_CLASS;

use crate::scan::Selection;

pub fn rows(selection: Selection<'_>) -> SqlResult<SystemTable> {
    let snapshot = selection.snapshot;
    let mut rows = SystemTable::of(PG_CATALOG, "pg_inherits");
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
    Ok(rows)
}
