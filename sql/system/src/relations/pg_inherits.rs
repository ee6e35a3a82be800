//! `pg_inherits`: the parents of tables and of indexes.

use catalog::{
    CatalogSnapshot,
    dependency::partition_members,
    error::SqlResult,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, int4, oid, truth},
};
use pg::catalog::PG_CLASS;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_inherits");
    let mut push = |child: u32, parent: u32, number: i32| {
        rows.push(&[
            ("inhrelid", oid(child)),
            ("inhparent", oid(parent)),
            ("inhseqno", int4(number)),
            ("inhdetachpending", truth(pg::oids::id_of(child).is_some_and(|id| snapshot.is_detach_pending(id)))),
        ]);
    };

    for table in snapshot.tables() {
        for (number, parent) in (1..).zip(&table.family.parents) {
            push(oids::of(table.id), oids::of(*parent), number);
        }
        for member in partition_members(snapshot, table).into_iter().filter(|member| member.own.class == PG_CLASS) {
            push(member.own.oid, member.above.oid, 1);
        }
    }
    Ok(rows)
}
