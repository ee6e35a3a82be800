//! The rows of `pg_partitioned_table`: the partition key of each partitioned table. Also deparses partition keys and
//! partition constraints.

use catalog::{
    CatalogSnapshot, ColumnDescriptor, TableDescriptor, analyzer_catalog,
    error::SqlResult,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, int2, oid, text},
    types::Datum,
};
use pg::DefinitionFunction;

use crate::functions::FORMS;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_partitioned_table");
    for table in snapshot.tables().filter(|table| table.family.partitioned_by.is_some()) {
        let names = analyzer_catalog::tree(snapshot, table.id, None)?;
        let Some(key) = names.partition_key(table.id) else { continue };
        let expressions = names.shown_partition_expressions(table.id, &search_path(snapshot))?;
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
            (
                "partexprs",
                expressions.map_or(Datum::Null, |expressions| {
                    text(format!("{}{FORMS}{}", expressions.plain, expressions.pretty))
                }),
            ),
        ]);
    }
    Ok(rows)
}

fn search_path(snapshot: &CatalogSnapshot) -> Vec<String> {
    snapshot.searched().lookup_order()
}

/// Returns whether the partition key of `table` names a user-defined object, or reads a column of a user-defined type.
/// If it does not, the stored texts of the key and of its partitions' constraints fit every search path.
fn depends_on_path(table: &TableDescriptor) -> bool {
    let mut columns = table.partition_columns().into_iter().filter_map(|name| table.position(&name));
    !table.family.callable.objects().is_empty()
        || columns.any(|at| pg::oids::definer_of_type(table.columns[at].column_type.pg_type.oid()).is_some())
}

/// Implements `pg_get_partkeydef`. Returns `None` if the table is not partitioned.
pub(crate) fn key_definition(snapshot: &CatalogSnapshot, table: &TableDescriptor) -> SqlResult<Option<String>> {
    if table.family.partitioned_by.is_none() {
        return Ok(None);
    }
    let names = analyzer_catalog::of_table(table, snapshot)?;
    Ok(names.shown(DefinitionFunction::PartitionKey, oids::of(table.id), &search_path(snapshot), false)?)
}

/// Implements `pg_get_partition_constraintdef`. Returns `None` if the table is no partition.
pub(crate) fn constraint_definition(snapshot: &CatalogSnapshot, table: &TableDescriptor) -> SqlResult<Option<String>> {
    let Some(partition) = &table.family.partition else { return Ok(None) };
    let ancestors = || std::iter::successors(snapshot.partitioned(table.id), |above| snapshot.partitioned(above.id));
    if !ancestors().any(|above| depends_on_path(above)) {
        return Ok(Some(snapshot.without_aliases(&partition.constraint)));
    }
    // The constraint of a default partition is made of its siblings' bounds.
    let is_default = |partition: &TableDescriptor| {
        partition.family.partition.as_ref().is_some_and(|member| member.bound == "DEFAULT")
    };
    let needs_siblings = is_default(table) || ancestors().any(|above| is_default(above));
    let top = ancestors().last().filter(|_| needs_siblings).map_or(table.id, |root| root.id);
    Ok(analyzer_catalog::tree(snapshot, top, None)?.shown_partition_constraint(table.id, &search_path(snapshot))?)
}
