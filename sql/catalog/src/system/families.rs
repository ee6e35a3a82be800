//! Partitions and INHERITS in the system tables. PURE.

use super::{
    PG_CATALOG, oids,
    table::{SystemTable, int2, int4, oid, text, truth},
};
use crate::{CatalogSnapshot, TableDescriptor, descriptor::IndexDescriptor, error::SqlResult, names, types::Datum};

/// The table of that name.
pub fn build(snapshot: &CatalogSnapshot, name: &str) -> Option<SystemTable> {
    match name {
        "pg_inherits" => Some(pg_inherits(snapshot)),
        "pg_partitioned_table" => pg_partitioned_table(snapshot).ok(),
        _ => None,
    }
}

fn pg_inherits(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_inherits");
    let mut push = |child: u32, parent: u32, number: i32| {
        rows.push(&[
            ("inhrelid", oid(child)),
            ("inhparent", oid(parent)),
            ("inhseqno", int4(number)),
            ("inhdetachpending", truth(false)),
        ]);
    };
    for table in snapshot.tables() {
        for (number, parent) in (1..).zip(&table.family.parents) {
            push(oids::of(table.id), oids::of(*parent), number);
        }
        for part in parts(snapshot, table).into_iter().filter(|part| !part.is_constraint) {
            push(part.oid, part.of, 1);
        }
    }
    rows
}

/// An index or a unique constraint of a partition that is there for one of its table.
pub struct Part {
    /// Its oid.
    pub oid: u32,
    /// That of the partitioned table's.
    pub of: u32,
    /// It is a constraint, in `pg_constraint`; otherwise an index, in `pg_class`.
    pub is_constraint: bool,
}

/// Those of one partition; none for another table.
pub fn parts(snapshot: &CatalogSnapshot, table: &TableDescriptor) -> Vec<Part> {
    let Some(parent) = snapshot.partitioned(table.id) else { return Vec::new() };
    let mut parts = Vec::new();
    let mut push = |oid, of, is_constraint| parts.push(Part { oid, of, is_constraint });
    if table.primary_key.is_some() && parent.primary_key.is_some() {
        push(oids::primary_index(table), oids::primary_index(parent), false);
        push(oids::primary_constraint(table), oids::primary_constraint(parent), true);
    }
    for (index, above) in indexes_below(table, parent) {
        push(oids::of(index.id), oids::of(above.id), false);
        if index.constraint {
            push(oids::unique_constraint(index), oids::unique_constraint(above), true);
        }
    }
    for above in &parent.special_indexes {
        let own = table.special_indexes.iter().find(|own| own.is_like(above));
        own.into_iter().for_each(|own| push(oids::of(own.id), oids::of(above.id), false));
    }
    parts
}

/// Indexes of a partition that are there for one of its table.
fn indexes_below<'a>(
    table: &'a TableDescriptor,
    parent: &'a TableDescriptor,
) -> impl Iterator<Item = (&'a IndexDescriptor, &'a IndexDescriptor)> {
    parent.indexes.iter().filter_map(|above| {
        let own = table.indexes.iter().find(|own| own.is_like((table, parent), above))?;
        Some((own, above))
    })
}

fn pg_partitioned_table(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_partitioned_table");
    for table in snapshot.tables().filter(|table| table.family.partitioned_by.is_some()) {
        let Some(key) = names::tree(snapshot, table.id, None)?.partition_key(table.id) else { continue };
        let is_default = |child: &&u32| {
            let partition = snapshot.by_id(**child).and_then(|child| child.family.partition.as_ref());
            partition.is_some_and(|partition| partition.bound == "DEFAULT")
        };
        let vector = |numbers: Vec<String>| text(numbers.join(" "));
        let columns: Vec<&crate::ColumnDescriptor> = table.visible().map(|(_, column)| column).collect();
        let number = |at: &i16| match usize::try_from(at - 1).ok().and_then(|at| columns.get(at)) {
            Some(column) => column.id.to_string(),
            None => "0".to_owned(),
        };
        rows.push(&[
            ("partrelid", oid(oids::of(table.id))),
            ("partstrat", text(key.strategy.to_string())),
            ("partnatts", int2(key.columns.len() as i16)),
            ("partdefid", oid(table.family.children.iter().find(is_default).map_or(0, |child| oids::of(*child)))),
            ("partattrs", vector(key.columns.iter().map(number).collect())),
            ("partclass", vector(key.classes.iter().map(u32::to_string).collect())),
            ("partcollation", vector(key.collations.iter().map(u32::to_string).collect())),
            ("partexprs", key.exprs.map_or(Datum::Null, text)),
        ]);
    }
    Ok(rows)
}
