//! The rows of `pg_partitioned_table`: the partition key of each partitioned table.

use super::table::{SystemTable, int2, oid, text};
use crate::{
    CatalogSnapshot, ColumnDescriptor, analyzer_catalog, error::SqlResult, name::PG_CATALOG, oids, types::Datum,
};

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_partitioned_table");
    for table in snapshot.tables().filter(|table| table.family.partitioned_by.is_some()) {
        let Some(key) = analyzer_catalog::tree(snapshot, table.id, None)?.partition_key(table.id) else { continue };
        let is_default = |child: &&u32| {
            let partition = snapshot.by_id(**child).and_then(|child| child.family.partition.as_ref());
            partition.is_some_and(|partition| partition.bound == "DEFAULT")
        };
        let vector = |numbers: Vec<String>| text(numbers.join(" "));
        let columns: Vec<&ColumnDescriptor> = table.visible().map(|(_, column)| column).collect();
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
