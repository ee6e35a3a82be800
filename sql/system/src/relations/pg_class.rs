//! `pg_class`: tables, indexes, sequences, views and composite types.

use std::{ops::Range, sync::LazyLock};

use catalog::{
    CatalogSnapshot, TableDescriptor,
    dependency::partition_members,
    descriptor::{
        TEMPORARY,
        annotation::{AnnotationKind, WHOLE},
        relationships::TableRelationships,
    },
    error::SqlResult,
    indexes,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, int2, int4, oid, text, truth},
    toast::ToastTable,
    types::Datum,
};
use pg::Value;

use crate::scan::Selection;

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    for table in selection.tables() {
        push_table(rows, snapshot, table);
    }

    for sequence in selection.sequences() {
        let namespace = oids::schema_of(snapshot, &sequence.schema);
        let oid = sequence.id;
        let name = &sequence.name;
        let owner = sequence.owner.and_then(|owner| snapshot.by_id(owner.table));
        let persistence = match sequence.unlogged {
            Some(unlogged) => persistence(&sequence.schema, None).or(unlogged.then_some("u")),
            None => persistence(&sequence.schema, owner.map(|table| &**table)),
        };
        // As in PostgreSQL, a sequence has three columns: last_value, log_cnt and is_called.
        let relation = PgClassRow { oid, name, namespace, kind: "S", column_count: 3, ..PgClassRow::default() };
        push_relation(rows, &PgClassRow { persistence, ..relation });
    }

    for relation in selection.relations()? {
        let is_view = relation.view.is_some();
        let options = relation.options.join(",");
        let object = snapshot.object_with(relation.oid);
        let mut users = object.iter().flat_map(|object| snapshot.attached_to(object.id));

        let row = PgClassRow {
            oid: relation.oid,
            name: &relation.name,
            namespace: relation.namespace,
            kind: if is_view { "v" } else { "c" },
            column_count: relation.columns.len().max(relation.last_attribute as usize),
            persistence: object.and_then(|object| persistence(&object.schema, None)),
            has_triggers: is_view && users.any(|user| user.kind == pg::ObjectKind::Trigger),
            has_rules: is_view,
            options: Some(&*options).filter(|all| !all.is_empty()),
            row_type: relation.row_type,
            ..PgClassRow::default()
        };
        push_relation(rows, &row);
    }

    Ok(())
}

/// Adds the row of a view in the schema `flaredb`. Such a view has no query, and so no rule.
pub(crate) fn push_cluster_view(rows: &mut SystemTable, view: &pg::catalog::Relation) {
    let row = PgClassRow {
        oid: view.oid,
        name: &view.name,
        namespace: view.namespace,
        kind: "v",
        column_count: view.columns.len(),
        row_type: view.row_type,
        ..PgClassRow::default()
    };
    push_relation(rows, &row);
}

/// Returns `relpersistence` for a relation in `schema` that is, or belongs to, `table`. `None` means permanent.
fn persistence(schema: &str, table: Option<&TableDescriptor>) -> Option<&'static str> {
    let is_unlogged = table.is_some_and(|table| table.annotation(AnnotationKind::Unlogged, WHOLE).is_some());
    if schema.starts_with(TEMPORARY) { Some("t") } else { is_unlogged.then_some("u") }
}

/// The columns of a `pg_class` row that vary between relations.
#[derive(Default)]
struct PgClassRow<'a> {
    oid: u32,
    name: &'a str,
    namespace: u32,
    kind: &'static str,
    /// The oid of the relation's row type, or 0.
    row_type: u32,
    /// The oid of the relation's access method.
    access_method: u32,
    column_count: usize,
    has_index: bool,
    /// The number of the relation's CHECK constraints.
    check_count: usize,
    /// The table has triggers, or is on either side of a foreign key, which PostgreSQL implements with triggers.
    has_triggers: bool,
    has_rules: bool,
    row_security: bool,
    /// `relpersistence`; `None` for a permanent relation.
    persistence: Option<&'static str>,
    /// The table's partitioning and inheritance relationships.
    relationships: Option<&'a TableRelationships>,
    /// `reloptions`, each as `name=value`, with commas between.
    options: Option<&'a str>,
}

impl PgClassRow<'_> {
    fn is_table(&self) -> bool {
        matches!(self.kind, "r" | "p" | "m")
    }
}

/// Returns `relhassubclass` of a table. As in PostgreSQL, it outlasts the last child until the next ANALYZE.
fn has_subclass(family: &TableRelationships) -> bool {
    !family.children.is_empty() || family.has_annotation(AnnotationKind::FormerChild)
}

fn push_relation(rows: &mut SystemTable, relation: &PgClassRow<'_>) {
    let partition = relation.relationships.and_then(|family| family.partition.as_ref());
    let has_type = matches!(relation.kind, "r" | "p" | "v" | "m");
    rows.push(&[
        ("oid", oid(relation.oid)),
        ("relname", text(relation.name)),
        ("relnamespace", oid(relation.namespace)),
        ("reltype", oid(relation.row_type)),
        (
            "reloftype",
            oid(relation.relationships.and_then(TableRelationships::of_type).filter(|_| has_type).unwrap_or(0)),
        ),
        ("relowner", oid(oids::OWNER)),
        ("relam", oid(relation.access_method)),
        ("relfilenode", oid(if matches!(relation.kind, "v" | "I" | "c") { 0 } else { relation.oid })),
        ("reltablespace", oid(0)),
        ("relpages", int4(0)),
        ("reltuples", Datum::Float4(-1.0)),
        ("relallvisible", int4(0)),
        ("relallfrozen", int4(0)),
        ("reltoastrelid", oid(0)),
        ("relhasindex", truth(relation.has_index)),
        ("relisshared", truth(false)),
        ("relpersistence", text(relation.persistence.unwrap_or("p"))),
        ("relkind", text(relation.kind)),
        ("relnatts", int2(relation.column_count as i16)),
        ("relchecks", int2(relation.check_count as i16)),
        ("relhasrules", truth(relation.has_rules)),
        ("relhastriggers", truth(relation.has_triggers)),
        ("relhassubclass", truth(relation.relationships.is_some_and(has_subclass))),
        ("relrowsecurity", truth(relation.row_security)),
        ("relforcerowsecurity", truth(false)),
        ("relispopulated", truth(relation.relationships.is_none_or(|family| family.materialized != Some(false)))),
        ("relreplident", text(if relation.is_table() { "d" } else { "n" })),
        ("relispartition", truth(partition.is_some())),
        ("relrewrite", oid(0)),
        ("relfrozenxid", text("0")),
        ("relminmxid", text("0")),
        ("reloptions", relation.options.map_or(Datum::Null, |options| text(format!("{{{options}}}")))),
        (
            "relpartbound",
            partition.filter(|_| relation.is_table()).map_or(Datum::Null, |partition| text(&partition.bound)),
        ),
    ]);
}

/// The rows for PostgreSQL's system relations.
pub fn builtin_rows() -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_class");
    for relation in pg::relations::all() {
        let row = PgClassRow {
            oid: relation.oid,
            name: relation.name,
            namespace: oids::namespace(relation.schema).unwrap_or(0),
            kind: if relation.is_view { "v" } else { "r" },
            access_method: if relation.is_view { 0 } else { oids::HEAP },
            column_count: relation.columns.len(),
            has_rules: relation.is_view,
            row_type: pg::catalog::builtin::system_row_type(relation.oid),
            has_index: super::system_indexes::ALL.iter().any(|index| index.table.oid == relation.oid),
            ..PgClassRow::default()
        };
        push_relation(&mut rows, &row);
        if relation.schema == PG_CATALOG {
            rows.amend(&[("relreplident", text("n"))]);
        }
        if let Some(toast) = ToastTable::of_system_tables().find(|toast| toast.owner == relation.oid) {
            push_toast(&mut rows, toast, catalog::oids::TOAST_NAMESPACE, None, None);
        }
    }
    for index in super::system_indexes::ALL.iter() {
        let row = PgClassRow {
            oid: index.oid,
            name: index.name,
            namespace: oids::namespace(PG_CATALOG).unwrap_or(0),
            kind: "i",
            access_method: oids::BTREE,
            column_count: index.columns().count(),
            ..PgClassRow::default()
        };
        push_relation(&mut rows, &row);
    }
    rows
}

/// Returns the table's expiration expression as an element of the array literal of `reloptions`.
fn ttl_option(snapshot: &CatalogSnapshot, table: &TableDescriptor) -> Option<String> {
    let text = table.ttl_expression()?;
    let schemas = Vec::from_iter(snapshot.searched().schemas().map(str::to_owned));
    let shown = snapshot.shown_expression(table, (pg::binding::TextKind::Expression, text), &schemas, false);
    let expression = shown.as_deref().unwrap_or(text).replace('\\', "\\\\").replace('"', "\\\"");
    Some(format!("\"{}={expression}\"", catalog::descriptor::ttl::EXPIRATION_EXPRESSION))
}

/// Returns a table's `relfilenode`, which changes with its storage id.
///
/// Other relations show their oid, so the number is among the [reserved](pg::oids::RESERVED) oids, which no relation
/// has. Temporary tables draw their storage ids from another counter, so they have a range of their own.
fn file_node(table: &TableDescriptor) -> u32 {
    const PERMANENT_NODES: Range<u32> = 3_000_000_000..3_200_000_000;
    const TEMPORARY_NODES: Range<u32> = PERMANENT_NODES.end..3_300_000_000;

    let nodes = if table.schema.starts_with(TEMPORARY) { TEMPORARY_NODES } else { PERMANENT_NODES };
    nodes.start + (table.storage_id % u64::from(nodes.end - nodes.start)) as u32
}

fn push_table(rows: &mut SystemTable, snapshot: &CatalogSnapshot, table: &TableDescriptor) {
    let namespace = oids::schema_of(snapshot, &table.schema);
    let persistence = persistence(&table.schema, Some(table));
    let partitioned = table.family.partitioned_by.is_some();
    let placement = table.placement_parameters().map(|(name, value)| {
        if value.contains(',') { format!("\"{name}={value}\"") } else { format!("{name}={value}") }
    });
    let hints = table.annotations(AnnotationKind::Parameters, WHOLE).map(str::to_owned);
    let options = Vec::from_iter(hints.chain(placement).chain(ttl_option(snapshot, table))).join(",");

    let row = PgClassRow {
        oid: table.id,
        name: &table.name,
        namespace,
        kind: match table.family.materialized {
            Some(_) => "m",
            None if partitioned => "p",
            None => "r",
        },
        access_method: if partitioned { 0 } else { oids::HEAP },
        column_count: table.next_column_id.saturating_sub(1) as usize,
        has_index: table.primary_key.is_some() || !table.indexes.is_empty() || !table.expression_indexes.is_empty(),
        check_count: table.checks.len(),
        has_triggers: table.foreign_keys.iter().any(|key| key.enforced)
            || snapshot.keys_on(table).iter().any(|(_, key)| key.enforced)
            || table.has_deferrable_index()
            || snapshot.has_triggers(table.id),
        has_rules: snapshot.has_rules(table.id) || table.family.materialized.is_some(),
        row_security: table.family.row_security,
        relationships: Some(&table.family),
        persistence,
        options: Some(&*options).filter(|all| !all.is_empty()),
        row_type: table.row_type(),
    };
    push_relation(rows, &row);
    rows.amend(&[
        ("relreplident", text(table.replica_identity_letter())),
        ("relfilenode", oid(if partitioned { 0 } else { file_node(table) })),
    ]);

    if let Some(toast) = ToastTable::of(table) {
        let options = table.annotation(AnnotationKind::ToastParameters, WHOLE);
        push_toast(rows, toast, toast.namespace(snapshot), persistence, options);
    }

    let members = partition_members(snapshot, table);
    for index in indexes::of(table) {
        let with = index.on_expressions.filter(|on_expressions| on_expressions.definition.contains(" WITH ("));
        let plain = || crate::functions::index_parameters(table, index.oid).join(",");
        let options = with.map_or_else(plain, |on_expressions| on_expressions.clauses().parameters.join(","));
        let options = Some(options.as_str()).filter(|options| !options.is_empty());

        let oid = index.oid;
        let name = index.name;
        let relation = PgClassRow {
            oid,
            name,
            namespace,
            kind: if partitioned { "I" } else { "i" },
            access_method: index.method,
            column_count: index.columns.len(),
            relationships: Some(&table.family),
            persistence,
            options,
            ..PgClassRow::default()
        };
        push_relation(rows, &relation);
        rows.amend(&[("relispartition", truth(members.iter().any(|member| member.own.oid == oid)))]);

        let has_members = |id: u32| {
            table.annotation(AnnotationKind::FormerIndexChild, id).is_some()
                || catalog::dependency::index_tree(snapshot, table, id).len() > 1
        };
        rows.amend(&[("relhassubclass", truth(partitioned && table.index_id(name).is_some_and(has_members)))]);
    }
}

/// The rows of a TOAST table and of its index, without their oids and names.
static TOAST: LazyLock<Vec<Vec<Value>>> = LazyLock::new(|| {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_class");
    for (kind, access_method, column_count) in [("t", oids::HEAP, 3), ("i", oids::BTREE, 2)] {
        let row = PgClassRow { kind, access_method, column_count, has_index: kind == "t", ..PgClassRow::default() };
        push_relation(&mut rows, &row);
    }
    rows.into_rows()
});

/// Links the table of the last row to its TOAST table, and adds the rows of that and of its index.
fn push_toast(
    rows: &mut SystemTable,
    toast: ToastTable<'_>,
    schema_oid: u32,
    persistence: Option<&str>,
    options: Option<&str>,
) {
    rows.amend(&[("reltoastrelid", oid(toast.oid))]);
    for (model, (toast_oid, name)) in TOAST.iter().zip(toast.relations()) {
        rows.push_like(model, &[("relname", text(name)), ("relnamespace", oid(schema_oid))]);
        rows.amend(&["oid", "relfilenode"].map(|column| (column, oid(toast_oid))));

        if let Some(persistence) = persistence {
            rows.amend(&[("relpersistence", text(persistence))]);
        }
        if let Some(options) = options.filter(|_| toast_oid == toast.oid) {
            rows.amend(&[("reloptions", text(format!("{{{options}}}")))]);
        }
    }
}
