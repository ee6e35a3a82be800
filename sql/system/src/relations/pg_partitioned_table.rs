//! The rows of `pg_partitioned_table`: the partition key of each partitioned table.

use catalog::{
    ColumnDescriptor,
    error::SqlResult,
    system_table::{SystemTable, int2, oid, text},
    types::Datum,
};

use crate::{functions::expression_placeholder, scan::Selection};

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    for table in selection.tables().filter(|table| table.family.partitioned_by.is_some()) {
        let Some(key) = snapshot.partition_key(table)? else { continue };
        let positions = key.columns();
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
            ("partrelid", oid(table.id)),
            ("partstrat", text(key.strategy.to_string())),
            ("partnatts", int2(positions.len() as i16)),
            ("partdefid", oid(table.family.children.iter().find(is_default).map_or(0, |child| *child))),
            ("partattrs", vector(positions.iter().map(number).collect())),
            ("partclass", vector(key.parts.iter().map(|part| part.class.to_string()).collect())),
            ("partcollation", vector(key.parts.iter().map(|part| part.collation.to_string()).collect())),
            ("partexprs", if positions.contains(&0) { text(expression_placeholder(table.id)) } else { Datum::Null }),
        ]);
    }
    Ok(())
}
