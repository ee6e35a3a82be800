//! What is in schemas: pg_class, pg_index, pg_constraint.

use std::sync::LazyLock;

use pg::{ShownExpression, ShownIndex, Value};

use super::{
    PG_CATALOG,
    columns::{FORMS, collation_of},
    families, functions, made, oids, opclasses,
    table::{SystemTable, int2, int4, oid, text, truth},
};
use crate::{
    CatalogSnapshot, ColumnDescriptor, ForeignKeyDescriptor, TableDescriptor,
    annotation::{Topic, WHOLE},
    descriptor::{IndexColumn, PRIMARY_INDEX, TEMPORARY},
    expression,
    family::Family,
    foreign_key::Deferral,
    name::quoted,
    types::Datum,
};

/// One of the tables of this file.
pub fn build(snapshot: &CatalogSnapshot, name: &str) -> Option<SystemTable> {
    Some(match name {
        "pg_class" => pg_class(snapshot),
        "pg_index" => pg_index(snapshot),
        "pg_constraint" => pg_constraint(snapshot),
        _ => return None,
    })
}

fn namespace_of(snapshot: &CatalogSnapshot, table: &TableDescriptor) -> u32 {
    oids::schema_of(snapshot, &table.schema)
}

/// What a row of pg_class says beside what is the same for all.
#[derive(Default)]
struct Relation<'a> {
    oid: u32,
    name: &'a str,
    namespace: u32,
    kind: &'static str,
    /// Its access method.
    method: u32,
    columns: usize,
    has_index: bool,
    /// How many CHECK constraints it has.
    checks: usize,
    /// It has triggers, or foreign keys, of its own or on it: PostgreSQL keeps them by triggers.
    has_triggers: bool,
    has_rules: bool,
    row_security: bool,
    /// It ends with a session.
    temporary: bool,
    /// Its partitions, or what it is a partition of; INHERITS.
    family: Option<&'a Family>,
    /// `reloptions`, each as `name=value`, with commas between.
    options: Option<&'a str>,
}

impl Relation<'_> {
    fn is_table(&self) -> bool {
        matches!(self.kind, "r" | "p" | "m")
    }
}

fn push_relation(rows: &mut SystemTable, relation: &Relation<'_>) {
    let partition = relation.family.and_then(|family| family.partition.as_ref());
    let has_type = matches!(relation.kind, "r" | "p" | "v" | "m") && relation.oid >= oids::of(0);
    rows.push(&[
        ("oid", oid(relation.oid)),
        ("relname", text(relation.name)),
        ("relnamespace", oid(relation.namespace)),
        ("reltype", oid(if has_type { pg::oids::row_type(relation.oid) } else { 0 })),
        ("reloftype", oid(0)),
        ("relowner", oid(oids::OWNER)),
        ("relam", oid(relation.method)),
        ("relfilenode", oid(if matches!(relation.kind, "v" | "I") { 0 } else { relation.oid })),
        ("reltablespace", oid(0)),
        ("relpages", int4(0)),
        ("reltuples", Datum::Float4(-1.0)),
        ("relallvisible", int4(0)),
        ("reltoastrelid", oid(0)),
        ("relhasindex", truth(relation.has_index)),
        ("relisshared", truth(false)),
        ("relpersistence", text(if relation.temporary { "t" } else { "p" })),
        ("relkind", text(relation.kind)),
        ("relnatts", int2(relation.columns as i16)),
        ("relchecks", int2(relation.checks as i16)),
        ("relhasrules", truth(relation.has_rules)),
        ("relhastriggers", truth(relation.has_triggers)),
        ("relhassubclass", truth(relation.family.is_some_and(|family| !family.children.is_empty()))),
        ("relrowsecurity", truth(relation.row_security)),
        ("relforcerowsecurity", truth(false)),
        ("relispopulated", truth(relation.family.is_none_or(|family| family.materialized != Some(false)))),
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

/// PostgreSQL's own relations.
static SYSTEM: LazyLock<Vec<Vec<Value>>> = LazyLock::new(|| {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_class");
    for relation in pg::relations::all() {
        push_relation(
            &mut rows,
            &Relation {
                oid: relation.oid,
                name: relation.name,
                namespace: oids::namespace(relation.schema).unwrap_or(0),
                kind: if relation.is_view { "v" } else { "r" },
                method: if relation.is_view { 0 } else { oids::HEAP },
                columns: relation.columns.len(),
                ..Relation::default()
            },
        );
    }
    rows.into_rows()
});

fn push_table(rows: &mut SystemTable, snapshot: &CatalogSnapshot, table: &TableDescriptor) {
    let (namespace, temporary) = (namespace_of(snapshot, table), table.schema.starts_with(TEMPORARY));
    let partitioned = table.family.partitioned_by.is_some();
    push_relation(
        rows,
        &Relation {
            oid: oids::of(table.id),
            name: &table.name,
            namespace,
            kind: match table.family.materialized {
                Some(_) => "m",
                None if partitioned => "p",
                None => "r",
            },
            method: if partitioned { 0 } else { oids::HEAP },
            columns: table.visible().count(),
            has_index: table.primary_key.is_some() || !table.indexes.is_empty() || !table.special_indexes.is_empty(),
            checks: table.checks.len(),
            has_triggers: table.is_linked() || table.checks_new_rows() || snapshot.has_triggers(table.id),
            has_rules: snapshot.has_rules(table.id) || table.family.materialized.is_some(),
            row_security: table.row_security,
            family: Some(&table.family),
            temporary,
            options: table.annotation(Topic::Parameters, WHOLE),
        },
    );
    let identity =
        table.annotation(Topic::ReplicaIdentity, WHOLE).map_or("d", |said| if said.len() == 1 { said } else { "i" });
    rows.amend(&[
        ("relreplident", text(identity)),
        ("relfilenode", oid(if partitioned { 0 } else { oids::of(table.storage_id) })),
    ]);
    let parts = families::parts(snapshot, table);
    let key = table.primary_key.iter().map(|key| (oids::primary_index(table), key, table.key.len()));
    let plain = table.indexes.iter().map(|index| (oids::of(index.id), &index.name, index.positions().count()));
    let special = table.special_indexes.iter().map(|index| (oids::of(index.id), &index.name, index.keys.len()));
    for (oid, name, columns) in key.chain(plain).chain(special) {
        let (kind, family) = (if partitioned { "I" } else { "i" }, Some(&table.family));
        let special = table.special_indexes.iter().find(|index| index.name == *name);
        let method = special.map_or(oids::BTREE, |index| opclasses::method(index.method()));
        let options = pg::oids::id_of(oid).and_then(|id| table.annotation(Topic::Parameters, id));
        let index = Relation { oid, name, namespace, kind, method, columns, family, ..Relation::default() };
        push_relation(rows, &Relation { temporary, options, ..index });
        rows.amend(&[("relispartition", truth(parts.iter().any(|part| part.oid == oid)))]);
    }
}

/// Tables, indexes, sequences, views.
fn pg_class(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_class");
    snapshot.tables().for_each(|table| push_table(&mut rows, snapshot, table));
    for sequence in snapshot.sequences() {
        let namespace = oids::schema_of(snapshot, &sequence.schema);
        let (oid, name) = (oids::of(sequence.id), &sequence.name);
        let temporary = sequence.schema.starts_with(TEMPORARY);
        // last_value, log_cnt, is_called, as PostgreSQL counts them.
        let relation = Relation { oid, name, namespace, kind: "S", columns: 3, ..Relation::default() };
        push_relation(&mut rows, &Relation { temporary, ..relation });
    }
    for made::View { object: view, columns, options } in made::views(snapshot) {
        let namespace = oids::schema_of(snapshot, &view.schema);
        let (oid, name, columns) = (oids::view(view.id), &view.name, columns.len());
        let temporary = view.schema.starts_with(TEMPORARY);
        let relation = Relation { oid, name, namespace, kind: "v", columns, ..Relation::default() };
        let has_triggers = snapshot.users_of(view.id).any(|known| known.kind == pg::ObjectKind::Trigger);
        push_relation(
            &mut rows,
            &Relation {
                temporary,
                has_triggers,
                options: Some(&*options.join(",")).filter(|all| !all.is_empty()),
                ..relation
            },
        );
    }
    rows.extend(made::of_types(snapshot, &rows, "pg_class"));
    rows.extend(SYSTEM.clone());
    rows
}

/// Something of each of these columns, as an int2vector or oidvector is written.
fn vector(table: &TableDescriptor, positions: &[usize], mut of: impl FnMut(&ColumnDescriptor) -> u32) -> Datum {
    let numbers: Vec<String> =
        positions.iter().map(|at| table.columns.get(*at).map_or(0, &mut of).to_string()).collect();
    text(numbers.join(" "))
}

/// Column numbers as an array.
fn numbers(table: &TableDescriptor, positions: impl Iterator<Item = usize>) -> Datum {
    let numbers: Vec<String> = positions.map(|at| table.columns[at].id.to_string()).collect();
    text(format!("{{{}}}", numbers.join(",")))
}

/// The columns that an expression reads, from 0.
pub fn read_by(table: &TableDescriptor, expr: &str) -> Vec<usize> {
    let names = expression::parsed(expr).map(|expr| expression::columns_of(&expr)).unwrap_or_default();
    let mut columns: Vec<usize> = names.iter().filter_map(|name| table.position(name)).collect();
    columns.sort_unstable();
    columns
}

/// What pg_index says about an index, the primary key's or another.
struct IndexRow {
    id: u32,
    primary: bool,
    unique: bool,
    nulls_distinct: bool,
    immediate: bool,
    valid: bool,
    positions: Vec<usize>,
    /// Of one over expressions or of some rows.
    shown: Option<ShownIndex>,
    options: Vec<u8>,
}

/// 1 for DESC, 2 for NULLS FIRST, as in PostgreSQL.
fn option_bits(column: &IndexColumn) -> u8 {
    u8::from(column.descending) + 2 * u8::from(column.nulls_first)
}

fn index_rows(snapshot: &CatalogSnapshot, table: &TableDescriptor) -> Vec<IndexRow> {
    let primary = table.primary_key.iter().map(|_| IndexRow {
        id: oids::primary_index(table),
        primary: true,
        unique: true,
        nulls_distinct: true,
        immediate: true,
        valid: true,
        positions: table.key.clone(),
        shown: None,
        options: vec![0; table.key.len()],
    });
    let secondary = table.indexes.iter().map(|index| IndexRow {
        id: oids::of(index.id),
        primary: index.primary,
        unique: index.unique,
        nulls_distinct: index.nulls_distinct,
        immediate: !index.is_deferrable(),
        valid: index.public,
        positions: index.positions().collect(),
        shown: None,
        options: index.columns.iter().map(option_bits).collect(),
    });
    let special = table.special_indexes.iter().map(|index| {
        let positions =
            index.keys.iter().map(|key| table.columns.iter().position(|column| quoted(&column.name) == key.expr));
        IndexRow {
            id: oids::of(index.id),
            primary: false,
            unique: index.unique,
            nulls_distinct: index.nulls_distinct,
            immediate: true,
            valid: index.public,
            // 0 for an expression.
            positions: positions.map(|at| at.unwrap_or(usize::MAX)).collect(),
            shown: Some(functions::special_definition(snapshot, table, index)),
            options: vec![0; index.keys.len()],
        }
    });
    primary.chain(secondary).chain(special).collect()
}

fn pg_index(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_index");
    for (table, index) in
        snapshot.tables().flat_map(|table| index_rows(snapshot, table).into_iter().map(move |row| (table, row)))
    {
        let width = index.positions.len();
        let keys = &index.positions[..index.options.len()];
        let options: Vec<String> = index.options.iter().map(ToString::to_string).collect();
        let said = |shown: Option<&ShownExpression>| match shown {
            Some(shown) => text(format!("{}{FORMS}{}", shown.plain, shown.pretty)),
            None => Datum::Null,
        };
        let shown = index.shown.as_ref();
        let is_chosen = |topic| truth(table.annotation(topic, WHOLE).is_some_and(|said| said.parse() == Ok(index.id)));
        let mut classes =
            pg::oids::id_of(index.id).into_iter().flat_map(|id| table.annotations(Topic::OperatorClasses, id));
        let special = table.special_indexes.iter().find(|special| oids::of(special.id) == index.id);
        let method = special.map_or(oids::BTREE, |special| opclasses::method(special.method()));
        let classes = Vec::from_iter(keys.iter().enumerate().map(|(number, at)| {
            let key =
                special.map_or_else(|| table.columns[*at].column_type, |special| special.keys[number].column_type);
            // An extension's class stands as that of btree.
            let usual = [method, oids::BTREE]
                .into_iter()
                .map(|method| opclasses::default(method, key.pg_type))
                .find(|class| *class != 0);
            classes.next().and_then(opclasses::named).or(usual).unwrap_or(0).to_string()
        }));
        rows.push(&[
            ("indexrelid", oid(index.id)),
            ("indrelid", oid(oids::of(table.id))),
            ("indnatts", int2(width as i16)),
            ("indnkeyatts", int2(keys.len() as i16)),
            ("indisunique", truth(index.unique)),
            ("indnullsnotdistinct", truth(!index.nulls_distinct)),
            ("indisprimary", truth(index.primary)),
            ("indisexclusion", truth(false)),
            ("indimmediate", truth(index.immediate)),
            ("indisclustered", is_chosen(Topic::Cluster)),
            ("indisvalid", truth(index.valid)),
            ("indcheckxmin", truth(false)),
            ("indisready", truth(true)),
            ("indislive", truth(true)),
            ("indisreplident", is_chosen(Topic::ReplicaIdentity)),
            ("indkey", vector(table, &index.positions, |column| column.id)),
            ("indcollation", vector(table, keys, |column| collation_of(column.column_type.pg_type))),
            ("indclass", text(classes.join(" "))),
            ("indoption", text(options.join(" "))),
            ("indexprs", said(shown.and_then(|shown| shown.expressions.as_ref()))),
            ("indpred", said(shown.and_then(|shown| shown.predicate.as_ref()))),
        ]);
    }
    rows
}

fn pg_constraint(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_constraint");
    let mut push = |table: &TableDescriptor, id: u32, name: &str, (kind, deferral), index: u32, columns: Datum| {
        let check = table.checks.iter().find(|check| oids::of(check.id) == id);
        let above = families::parts(snapshot, table).into_iter().find(|part| part.oid == id);
        let parents =
            check.map_or(usize::from(above.is_some()), |check| snapshot.parents_with_check(table, &check.name));
        let is_local =
            parents == 0 || check.is_some_and(|check| table.annotation(Topic::LocalCheck, check.id).is_some());
        rows.push(&[
            ("oid", oid(id)),
            ("conname", text(name)),
            ("connamespace", oid(namespace_of(snapshot, table))),
            ("contype", text(kind)),
            ("condeferrable", truth(deferral != Deferral::Never)),
            ("condeferred", truth(deferral == Deferral::Deferred)),
            ("convalidated", truth(check.is_none_or(|check| !check.not_valid))),
            ("conrelid", oid(oids::of(table.id))),
            ("contypid", oid(0)),
            ("conindid", oid(index)),
            ("conparentid", oid(above.map_or(0, |part| part.of))),
            ("confrelid", oid(0)),
            ("confupdtype", text(" ")),
            ("confdeltype", text(" ")),
            ("confmatchtype", text(" ")),
            ("coninhcount", int4(parents as i32)),
            ("conislocal", truth(is_local)),
            ("connoinherit", truth(check.is_none_or(|check| check.no_inherit))),
            ("conkey", columns),
        ]);
    };
    for table in snapshot.tables() {
        if let Some(name) = &table.primary_key {
            let columns = numbers(table, table.key.iter().copied());
            let how = ("p", Deferral::Never);
            push(table, oids::primary_constraint(table), name, how, oids::primary_index(table), columns);
        }
        for index in table.indexes.iter().filter(|index| index.constraint) {
            let columns = numbers(table, index.columns.iter().map(|column| column.at));
            let how = (if index.primary { "p" } else { "u" }, index.deferral);
            push(table, oids::unique_constraint(index), &index.name, how, oids::of(index.id), columns);
        }
        for check in &table.checks {
            let columns = numbers(table, read_by(table, &check.expr).into_iter());
            push(table, oids::of(check.id), &check.name, ("c", Deferral::Never), 0, columns);
        }
    }
    for table in snapshot.tables() {
        for key in &table.foreign_keys {
            push_foreign_key(&mut rows, snapshot, table, key);
        }
    }
    rows.extend(made::of_types(snapshot, &rows, "pg_constraint"));
    rows
}

/// The unique index that a foreign key leans on.
pub fn index_of_key(parent: &TableDescriptor, key: &ForeignKeyDescriptor) -> u32 {
    if key.index == PRIMARY_INDEX { oids::primary_index(parent) } else { oids::of(key.index) }
}

fn push_foreign_key(
    rows: &mut SystemTable,
    snapshot: &CatalogSnapshot,
    table: &TableDescriptor,
    key: &ForeignKeyDescriptor,
) {
    let Some(parent) = snapshot.by_id(key.parent) else { return };
    let above = snapshot.inherited_key(table, key);
    rows.push(&[
        ("oid", oid(oids::of(key.id))),
        ("conname", text(&key.name)),
        ("connamespace", oid(namespace_of(snapshot, table))),
        ("contype", text("f")),
        ("condeferrable", truth(key.is_deferrable())),
        ("condeferred", truth(key.deferral == Deferral::Deferred)),
        ("convalidated", truth(key.validated)),
        ("conrelid", oid(oids::of(table.id))),
        ("contypid", oid(0)),
        ("conindid", oid(index_of_key(parent, key))),
        ("conparentid", oid(above.map_or(0, |(_, above)| oids::of(above.id)))),
        ("confrelid", oid(oids::of(parent.id))),
        ("confupdtype", text(key.on_update.letter())),
        ("confdeltype", text(key.on_delete.letter())),
        ("confmatchtype", text(if key.match_full { "f" } else { "s" })),
        ("coninhcount", int4(above.is_some().into())),
        ("conislocal", truth(above.is_none())),
        ("connoinherit", truth(true)),
        ("conkey", numbers(table, key.columns.iter().copied())),
        (
            "confdelsetcols",
            if key.set_on_delete.is_empty() { Datum::Null } else { numbers(table, key.set_by(true).into_iter()) },
        ),
        ("confkey", numbers(parent, key.referenced.iter().copied())),
    ]);
}
