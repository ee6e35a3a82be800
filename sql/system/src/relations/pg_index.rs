//! `pg_index`: the details of indexes that `pg_class` lacks.

use catalog::{
    CatalogSnapshot, TableDescriptor,
    descriptor::annotation::{AnnotationKind, WHOLE},
    error::SqlResult,
    indexes::{self, Index},
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, int2, oid, text, truth},
    toast::ToastTable,
    types::Datum,
};
use pg::binding::TextKind;

use super::opclasses;
use crate::{
    functions::{condition_placeholder, expression_placeholder},
    scan::Selection,
};

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    for table in selection.tables() {
        for index in indexes::of(table) {
            push_index(rows, snapshot, table, &index);
        }
    }
    push_toast_indexes(rows, selection.tables().filter_map(|table| ToastTable::of(table)));
    Ok(())
}

/// The rows for the indexes of PostgreSQL's system tables.
pub fn builtin_rows() -> SystemTable {
    let mut rows = super::system_indexes::index_rows();
    push_toast_indexes(&mut rows, ToastTable::of_system_tables());
    rows
}

fn push_toast_indexes<'a>(rows: &mut SystemTable, toasts: impl Iterator<Item = ToastTable<'a>>) {
    /// The oids of the operator classes `oid_ops` and `int4_ops`.
    const CLASSES: [u32; 2] = [1981, 1978];

    let mut model = SystemTable::of(PG_CATALOG, "pg_index");
    model.push(&[("indnatts", int2(2)), ("indnkeyatts", int2(2))]);
    for (name, numbers) in [("indkey", [1, 2]), ("indcollation", [0, 0]), ("indclass", CLASSES), ("indoption", [0, 0])]
    {
        model.amend(&[(name, format_vector(numbers.into_iter()))]);
    }
    let set = ["indisunique", "indisprimary", "indimmediate", "indisvalid", "indisready", "indislive"];
    let unset = ["indnullsnotdistinct", "indisexclusion", "indisclustered", "indcheckxmin", "indisreplident"];
    model.amend(&set.map(|name| (name, truth(true))));
    model.amend(&unset.map(|name| (name, truth(false))));

    for toast in toasts {
        rows.push_like(&model.rows()[0], &[("indexrelid", oid(toast.index())), ("indrelid", oid(toast.oid))]);
    }
}

/// Formats numbers as an `int2vector` or `oidvector`, that is, separated by spaces.
fn format_vector(numbers: impl Iterator<Item = u32>) -> Datum {
    text(Vec::from_iter(numbers.map(|number| number.to_string())).join(" "))
}

/// Returns the oid of the collation of the index key at position `at`, or 0 if it has none.
fn collation(snapshot: &CatalogSnapshot, table: &TableDescriptor, index: &Index<'_>, at: usize) -> u32 {
    let key = &index.columns[at];
    if let Some((_, column)) = table.visible().find(|(_, column)| column.id == key.number) {
        return table.collation_of(column);
    }

    let derived = || {
        let key = &index.on_expressions?.keys.get(at)?.expr;
        Some(snapshot.analyze_stored(table, (TextKind::Expression, key)).ok()?.first()?.collation)
    };
    match oids::collation_of(key.column_type.pg_type) {
        0 => 0,
        of_type => derived().unwrap_or(of_type),
    }
}

fn push_index(rows: &mut SystemTable, snapshot: &CatalogSnapshot, table: &TableDescriptor, index: &Index<'_>) {
    let keys = || index.columns.iter().filter_map(|column| Some((column.column_type.pg_type, column.key.as_ref()?)));
    let placeholder =
        |is_present: bool, make: fn(u32) -> String| if is_present { text(make(index.oid)) } else { Datum::Null };
    let has_predicate = index.on_expressions.is_some_and(|expression_index| expression_index.predicate.is_some());
    let id = table.index_id(index.name).unwrap_or_default();
    let is_chosen =
        |topic| truth(table.annotation(topic, WHOLE).is_some_and(|annotation| annotation.parse() == Ok(index.oid)));

    rows.push(&[
        ("indexrelid", oid(index.oid)),
        ("indrelid", oid(table.id)),
        ("indnatts", int2(index.columns.len() as i16)),
        ("indnkeyatts", int2(keys().count() as i16)),
        ("indisunique", truth(index.unique)),
        ("indnullsnotdistinct", truth(!index.nulls_distinct)),
        ("indisprimary", truth(index.primary)),
        (
            "indisexclusion",
            truth(index.on_expressions.is_some_and(|expression_index| expression_index.exclusion.is_some())),
        ),
        ("indimmediate", truth(index.immediate)),
        ("indisclustered", is_chosen(AnnotationKind::Cluster)),
        ("indisvalid", truth(table.is_valid_index(id) && indexes::covers_partitions(snapshot, table, index.oid))),
        ("indcheckxmin", truth(false)),
        ("indisready", truth(table.is_ready_index(id))),
        ("indislive", truth(true)),
        ("indisreplident", is_chosen(AnnotationKind::ReplicaIdentity)),
        ("indkey", format_vector(index.columns.iter().map(|column| column.number))),
        ("indcollation", format_vector((0..keys().count()).map(|at| collation(snapshot, table, index, at)))),
        (
            "indclass",
            format_vector(keys().map(|(pg_type, key)| opclasses::key_opclass_oid(snapshot, index, pg_type, key))),
        ),
        ("indoption", format_vector(keys().map(|(_, key)| u32::from(key.descending) + 2 * u32::from(key.nulls_first)))),
        ("indexprs", placeholder(index.columns.iter().any(|column| column.number == 0), expression_placeholder)),
        ("indpred", placeholder(has_predicate, condition_placeholder)),
    ]);
}
