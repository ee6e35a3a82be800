//! `pg_constraint`: the constraints of tables and domains, and constraint triggers.

use catalog::{
    CatalogSnapshot, ForeignKeyDescriptor, Table, TableDescriptor, analyzer_catalog,
    dependency::partition_members,
    descriptor::{annotation::AnnotationKind, foreign_key::Deferral},
    error::SqlResult,
    indexes::exclusions,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, int2, oid, text, truth},
    types::Datum,
};

use crate::{builtin, functions::expression_placeholder, objects::user_objects};

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_constraint");
    let mut push = |table: &TableDescriptor, id: u32, name: &str, (kind, deferral), index: u32, columns: Datum| {
        let check = table.checks.iter().find(|check| oids::of(check.id) == id);
        let above = partition_members(snapshot, table).into_iter().find(|member| member.own.oid == id);
        let parents =
            check.map_or(usize::from(above.is_some()), |check| snapshot.parents_with_check(table, &check.name));
        let is_local =
            parents == 0 || check.is_some_and(|check| table.annotation(AnnotationKind::LocalCheck, check.id).is_some());
        rows.push(&[
            ("oid", oid(id)),
            ("conname", text(name)),
            ("connamespace", oid(oids::schema_of(snapshot, &table.schema))),
            ("contype", text(kind)),
            ("condeferrable", truth(deferral != Deferral::Never)),
            ("condeferred", truth(deferral == Deferral::Deferred)),
            ("convalidated", truth(check.is_none_or(|check| !check.not_valid))),
            ("conrelid", oid(oids::of(table.id))),
            ("conenforced", truth(true)),
            ("conperiod", truth(false)),
            ("contypid", oid(0)),
            ("conindid", oid(index)),
            ("conparentid", oid(above.map_or(0, |member| member.above.oid))),
            ("confrelid", oid(0)),
            ("confupdtype", text(" ")),
            ("confdeltype", text(" ")),
            ("confmatchtype", text(" ")),
            ("coninhcount", int2(parents as i16)),
            ("conislocal", truth(is_local)),
            (
                "connoinherit",
                truth(check.map_or_else(|| !is_copy_of_key(table, name, parents), |check| check.no_inherit)),
            ),
            ("conkey", columns),
            ("conbin", check.map_or(Datum::Null, |_| text(expression_placeholder(id)))),
            ("conexclop", exclusions::operators(table, id)),
        ]);
    };
    for table in snapshot.tables() {
        if let Some(name) = &table.primary_key {
            let columns = attnum_array(table, table.key.iter().copied());
            let how = ("p", Deferral::Never);
            push(table, oids::primary_constraint(table), name, how, oids::primary_index(table), columns);
        }
        for index in table.indexes.iter().filter(|index| index.constraint) {
            let columns = attnum_array(table, index.columns.iter().map(|column| column.at));
            let how = (if index.primary { "p" } else { "u" }, index.deferral);
            push(table, oids::unique_constraint(index), &index.name, how, oids::of(index.id), columns);
        }
        for (index, exclusion) in table.exclusions() {
            let (how, columns) = (("x", exclusion.deferral), exclusions::column_numbers(table, index));
            push(table, oids::exclusion_constraint(index), &index.name, how, oids::of(index.id), columns);
        }
        for check in &table.checks {
            let columns = attnum_array(table, table.read_by(&check.expr).into_iter());
            push(table, oids::of(check.id), &check.name, ("c", Deferral::Never), 0, columns);
        }
    }
    for table in snapshot.tables() {
        for key in &table.foreign_keys {
            let Some(parent) = snapshot.by_id(key.parent) else { continue };
            let above = snapshot.inherited_key(table, key).map(|(_, above)| above.id);
            push_foreign_key(&mut rows, snapshot, table, parent, key, above);
        }
        for constraint in snapshot.partition_constraints(table) {
            let key = ForeignKeyDescriptor { id: constraint.id, ..snapshot.constraint_within(constraint.key, table)? };
            push_foreign_key(&mut rows, snapshot, constraint.child, table, &key, Some(constraint.parent_id));
        }
    }
    let triggers = snapshot.of_kind(pg::ObjectKind::Trigger).map(|trigger| trigger.id);
    rows.extend(builtin::rows_of(&analyzer_catalog::groups(triggers, snapshot)?, &rows, "pg_constraint")?);
    rows.extend(user_objects::of_types(snapshot, &rows, "pg_constraint")?);
    Ok(rows)
}

/// Returns whether the key constraint `name`, which has this many parents, was created as a copy of a partitioned
/// table's.
fn is_copy_of_key(table: &TableDescriptor, name: &str, parents: usize) -> bool {
    let is_marked =
        table.index_id(name).is_some_and(|id| table.annotation(AnnotationKind::InheritedIndex, id).is_some());
    is_marked || (parents > 0 && table.stored_index_links().is_none())
}

/// Adds the constraint of `table` that references `parent`. `above` is the id of the constraint that it derives from.
fn push_foreign_key(
    rows: &mut SystemTable,
    snapshot: &CatalogSnapshot,
    table: &Table,
    parent: &Table,
    key: &ForeignKeyDescriptor,
    above: Option<u32>,
) {
    rows.push(&[
        ("oid", oid(oids::of(key.id))),
        ("conname", text(&key.name)),
        ("connamespace", oid(oids::schema_of(snapshot, &table.schema))),
        ("contype", text("f")),
        ("condeferrable", truth(key.is_deferrable())),
        ("condeferred", truth(key.deferral == Deferral::Deferred)),
        ("convalidated", truth(key.validated)),
        ("conrelid", oid(oids::of(table.id))),
        ("conenforced", truth(true)),
        ("conperiod", truth(false)),
        ("contypid", oid(0)),
        ("conindid", oid(oids::index_of_key(parent, key))),
        ("conparentid", oid(above.map_or(0, oids::of))),
        ("confrelid", oid(oids::of(parent.id))),
        ("confupdtype", text(key.on_update.letter())),
        ("confdeltype", text(key.on_delete.letter())),
        ("confmatchtype", text(if key.match_full { "f" } else { "s" })),
        ("coninhcount", int2(above.is_some().into())),
        ("conislocal", truth(above.is_none())),
        ("connoinherit", truth(above.is_none() && table.family.partitioned_by.is_none())),
        ("conkey", attnum_array(table, key.columns.iter().copied())),
        (
            "confdelsetcols",
            if key.set_on_delete.is_empty() { Datum::Null } else { attnum_array(table, key.set_by(true).into_iter()) },
        ),
        ("confkey", attnum_array(parent, key.referenced.iter().copied())),
    ]);
}

/// Formats the `attnum` values of the columns at these positions as an array literal, such as `{1,3}`.
fn attnum_array(table: &TableDescriptor, positions: impl Iterator<Item = usize>) -> Datum {
    let numbers: Vec<String> = positions.map(|at| table.columns[at].id.to_string()).collect();
    text(format!("{{{}}}", numbers.join(",")))
}
