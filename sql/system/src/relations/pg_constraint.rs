//! `pg_constraint`: the constraints of tables and domains, and constraint triggers.

use catalog::{
    CatalogSnapshot, ForeignKeyDescriptor, Table, TableDescriptor,
    dependency::partition_members,
    descriptor::{PRIMARY_INDEX, TemporalKey, annotation::AnnotationKind, foreign_key::Deferral},
    error::SqlResult,
    indexes::exclusions,
    oids,
    system_table::{SystemTable, int2, oid, text, truth},
    types::Datum,
};

use pg::catalog::{Catalog, Trigger};

use crate::{functions::expression_placeholder, scan::Selection};

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    for table in selection.tables() {
        push_index_constraints(rows, snapshot, table);
        for check in &table.checks {
            let id = check.id;
            let parents = snapshot.parents_with_check(table, &check.name);
            push_constraint(rows, snapshot, table, (id, &check.name), "c");
            rows.amend(&[
                ("convalidated", truth(!check.not_valid)),
                ("conenforced", truth(check.enforced)),
                ("coninhcount", int2(parents as i16)),
                ("conislocal", truth(parents == 0 || table.annotation(AnnotationKind::LocalCheck, check.id).is_some())),
                ("connoinherit", truth(check.no_inherit)),
                ("conkey", attnum_array(table, table.read_by(&check.expr).into_iter())),
                ("conbin", text(expression_placeholder(id))),
            ]);
        }

        for constraint in table.not_nulls() {
            let parents = snapshot.parents_with_not_null(table, &table.columns[constraint.at].name);
            push_constraint(rows, snapshot, table, (oids::not_null(table, constraint.at), constraint.name), "n");
            rows.amend(&[
                ("convalidated", truth(!constraint.not_valid)),
                ("coninhcount", int2(parents as i16)),
                ("conislocal", truth(parents == 0 || constraint.is_marked_local)),
                ("connoinherit", truth(constraint.no_inherit)),
                ("conkey", attnum_array(table, std::iter::once(constraint.at))),
            ]);
        }
    }

    for table in selection.tables() {
        for key in &table.foreign_keys {
            let Some(parent) = snapshot.by_id(key.parent) else { continue };
            let above = snapshot.inherited_key(table, key).map(|(_, above)| above.id);
            push_foreign_key(rows, snapshot, table, parent, key, above);
        }
        for constraint in snapshot.partition_constraints(table) {
            let key = ForeignKeyDescriptor { id: constraint.id, ..snapshot.constraint_within(constraint.key, table)? };
            push_foreign_key(rows, snapshot, constraint.child, table, &key, Some(constraint.parent_id));
        }
    }

    push_object_constraints(rows, selection)?;
    Ok(())
}

/// Adds the constraints of constraint triggers and of domains.
fn push_object_constraints(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    for (trigger, _) in selection.rows::<Trigger>()?.iter().flat_map(|trigger| snapshot.with_trigger_copies(trigger)) {
        let Some((constraint, table)) = trigger.constraint.zip(Catalog::relation(snapshot, trigger.relation)) else {
            continue;
        };
        push_common(rows, constraint.oid, &trigger.name, table.namespace, table.oid, "t");
        rows.amend(&[
            ("condeferrable", truth(constraint.is_deferrable)),
            ("condeferred", truth(constraint.is_deferred)),
        ]);
        rows.amend(&[("conislocal", truth(true)), ("coninhcount", int2(0)), ("connoinherit", truth(true))]);
    }

    for domain in selection.types()? {
        for constraint in domain.domain().iter().flat_map(|domain| &domain.constraints) {
            let condition = constraint.check.as_ref().map(|_| text(expression_placeholder(constraint.oid)));
            let kind = if condition.is_some() { "c" } else { "n" };
            push_common(rows, constraint.oid, &constraint.name, domain.namespace, 0, kind);
            rows.amend(&[("contypid", oid(domain.oid)), ("convalidated", truth(constraint.is_validated))]);
            rows.amend(&[("conislocal", truth(true)), ("coninhcount", int2(0)), ("connoinherit", truth(false))]);
            rows.amend(&[("conbin", condition.unwrap_or(Datum::Null))]);
        }
    }
    Ok(())
}

/// Adds a row for a valid and immediate constraint of `table`, with this oid and name. The caller adds the columns
/// about its inheritance, and those of its `kind`.
fn push_constraint(
    rows: &mut SystemTable,
    snapshot: &CatalogSnapshot,
    table: &TableDescriptor,
    (id, name): (u32, &String),
    kind: &str,
) {
    push_common(rows, id, name, oids::schema_of(snapshot, &table.schema), table.id, kind);
}

pub(super) fn push_common(rows: &mut SystemTable, id: u32, name: &str, namespace: u32, relation: u32, kind: &str) {
    rows.push(&[
        ("oid", oid(id)),
        ("conname", text(name)),
        ("connamespace", oid(namespace)),
        ("contype", text(kind)),
        ("conrelid", oid(relation)),
    ]);
    rows.amend(&["convalidated", "conenforced"].map(|column| (column, truth(true))));
    rows.amend(&["condeferrable", "condeferred", "conperiod"].map(|column| (column, truth(false))));
    rows.amend(&["contypid", "conindid", "conparentid", "confrelid"].map(|column| (column, oid(0))));
    rows.amend(&["confupdtype", "confdeltype", "confmatchtype"].map(|column| (column, text(" "))));
}

/// Adds the primary key and the unique and exclusion constraints of a table.
fn push_index_constraints(rows: &mut SystemTable, snapshot: &CatalogSnapshot, table: &TableDescriptor) {
    let members = partition_members(snapshot, table);
    let mut push = |index: u32, name: &String, (kind, deferral): (&str, Deferral), columns: Datum| {
        let id = oids::key_constraint(table, index);
        let above = members.iter().find(|member| member.own.oid == id);
        push_constraint(rows, snapshot, table, (id, name), kind);
        rows.amend(&[
            ("condeferrable", truth(deferral != Deferral::Never)),
            ("condeferred", truth(deferral == Deferral::Deferred)),
            ("conindid", oid(oids::index(table, index))),
            ("conparentid", oid(above.map_or(0, |member| member.above.oid))),
            ("coninhcount", int2(above.is_some().into())),
            ("conislocal", truth(above.is_none())),
            ("connoinherit", truth(!is_copy_of_key(table, name))),
            ("conperiod", truth(table.temporal_keys().any(|key| key.id == index))),
            ("conkey", columns),
            ("conexclop", exclusions::operators(table, id)),
        ]);
    };

    if let Some(name) = &table.primary_key {
        push(PRIMARY_INDEX, name, ("p", Deferral::Never), attnum_array(table, table.key.iter().copied()));
    }
    for index in table.indexes.iter().filter(|index| index.constraint) {
        let columns = attnum_array(table, index.columns.iter().map(|column| column.at));
        push(index.id, &index.name, (if index.primary { "p" } else { "u" }, index.deferral), columns);
    }
    for (index, exclusion) in table.exclusions() {
        let kind = match exclusion.key {
            Some(TemporalKey::Primary) => "p",
            Some(TemporalKey::Unique) => "u",
            None => "x",
        };
        push(index.id, &index.name, (kind, exclusion.deferral), exclusions::column_numbers(table, index));
    }
}

/// Returns whether the key constraint `name` was created as a copy of a partitioned table's.
fn is_copy_of_key(table: &TableDescriptor, name: &str) -> bool {
    table.index_id(name).is_some_and(|id| table.annotation(AnnotationKind::InheritedIndex, id).is_some())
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
    push_constraint(rows, snapshot, table, (key.id, &key.name), "f");
    rows.amend(&[
        ("condeferrable", truth(key.is_deferrable())),
        ("condeferred", truth(key.deferral == Deferral::Deferred)),
        ("convalidated", truth(key.validated)),
        ("conenforced", truth(key.enforced)),
        ("conperiod", truth(key.period)),
        ("conindid", oid(oids::index_of_key(parent, key))),
        ("conparentid", oid(above.unwrap_or(0))),
        ("confrelid", oid(parent.id)),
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
