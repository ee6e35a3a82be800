//! The typed rows of the relations that are not stored as SQL: tables with their indexes, sequences, and the views of
//! the schema `flaredb`.

use std::sync::{Arc, LazyLock};

use pg::{
    ast::Node,
    catalog::{
        Attribute, Catalog, Definition, Index, IndexKey, Part, Relation, RelationKind, StoredSql, Type, TypeKind,
        builtin,
    },
    oids::{FLAREDB, PG_CATALOG},
};

use crate::{
    CatalogSnapshot, ColumnDescriptor, Identity, ObjectDescriptor, SequenceDescriptor, TableDescriptor,
    cluster::View,
    descriptor::{IndexExpression, PRIMARY_INDEX},
    indexes, oids,
    toast::ToastTable,
};

/// Returns the views of the schema `flaredb`.
pub fn cluster_views() -> Arc<Definition> {
    static VIEWS: LazyLock<Arc<Definition>> = LazyLock::new(|| {
        let mut definition = Definition::default();
        for (oid, (name, view)) in (FLAREDB + 1..).zip(View::OWN) {
            let own_type = builtin::new_system_row_type(oid, FLAREDB, name);
            let columns = (1..).zip(view.columns()).map(|(number, (name, pg_type))| {
                Attribute::new(name, number, pg_type.oid(), -1, oids::collation_of(*pg_type))
            });
            let name = name.to_owned();
            let kind = RelationKind::View;
            let columns = columns.collect();
            definition.push(Relation {
                oid,
                name,
                namespace: FLAREDB,
                kind,
                row_type: own_type.oid,
                columns,
                ..Default::default()
            });
            definition.push_with_array(own_type);
        }
        Arc::new(definition)
    });
    Arc::clone(&VIEWS)
}

/// Creates a relation without columns.
fn new_relation(catalog: &CatalogSnapshot, oid: u32, (schema, name): (&str, &str), kind: RelationKind) -> Relation {
    Relation { oid, name: name.to_owned(), namespace: oids::schema_of(catalog, schema), kind, ..Relation::default() }
}

/// Returns the definition of a relation that has a row type.
fn with_row_type(relation: Relation, row_type: u32, array: u32) -> Definition {
    let oid = relation.oid;
    let mut definition = Definition::new(oid);
    let own_type = Type::new(row_type, relation.namespace, &relation.name, TypeKind::Composite(oid));
    definition.push(Relation { row_type: own_type.oid, ..relation });
    definition.push_with_array(Type { array, ..own_type });
    definition
}

pub(super) fn view_outline(catalog: &CatalogSnapshot, view: &ObjectDescriptor) -> Definition {
    let relation = new_relation(catalog, view.id, (&view.schema, &view.name), RelationKind::View);
    with_row_type(relation, view.part_oid(&Part::RowType), view.part_oid(&Part::Array))
}

pub(super) fn of_sequence(catalog: &CatalogSnapshot, sequence: &SequenceDescriptor) -> Definition {
    let columns = [("last_value", pg::oid::INT8), ("log_cnt", pg::oid::INT8), ("is_called", pg::oid::BOOL)];
    let columns = (1..).zip(columns).map(|(number, (name, ty))| Attribute::new(name, number, ty, -1, 0)).collect();
    let relation = new_relation(catalog, sequence.id, (&sequence.schema, &sequence.name), RelationKind::Sequence);
    let mut definition = Definition::new(sequence.id);
    definition.push(Relation { columns, ..relation });
    definition
}

pub(super) fn of_table(catalog: &CatalogSnapshot, table: &TableDescriptor) -> Definition {
    let family = &table.family;
    let (kind, index_kind) = match (&family.partitioned_by, &family.materialized) {
        (Some(_), _) => (RelationKind::Partitioned, RelationKind::PartitionedIndex),
        (_, Some(_)) => (RelationKind::MaterializedView, RelationKind::Index),
        _ => (RelationKind::Table, RelationKind::Index),
    };
    let relation = Relation {
        columns: table.visible().map(|(_, column)| attribute(catalog, table, column)).collect(),
        indexes: indexes::of(table).map(|index| convert_index(catalog, table, &index)).collect(),
        checks: table.checks.iter().map(|check| (check.name.clone(), StoredSql::expression(&check.expr))).collect(),
        parents: family.parents.to_vec(),
        is_partition: family.partition.is_some(),
        has_children: !family.children.is_empty(),
        of_type: family.of_type().unwrap_or(0),
        ..new_relation(catalog, table.id, (&table.schema, &table.name), kind)
    };

    let mut definition = with_row_type(relation, table.row_type(), table.row_type_array());
    for (oid, name) in oids::indexes(table) {
        definition.push(new_relation(catalog, oid, (&table.schema, name), index_kind));
    }
    if let Some(toast) = ToastTable::of(table) {
        for ((oid, name), kind) in toast.relations().into_iter().zip([RelationKind::Toast, RelationKind::Index]) {
            definition.push(Relation { oid, name, namespace: toast.namespace(catalog), kind, ..Relation::default() });
        }
    }
    definition
}

fn attribute(catalog: &CatalogSnapshot, table: &TableDescriptor, column: &ColumnDescriptor) -> Attribute {
    let ty = column.column_type.pg_type.oid();
    let collation =
        table.declared_collation(column).unwrap_or_else(|| catalog.type_of(ty).map_or(0, |row| row.collation));
    let next_value = column.sequence.map(|id| format!("nextval('{id}'::regclass)"));
    Attribute {
        is_not_null: !column.nullable,
        default: next_value.as_deref().or(column.default.as_deref()).map(StoredSql::expression),
        identity: column.identity.map(|identity| identity == Identity::Always),
        generated: column.generated.as_deref().map(StoredSql::expression),
        is_virtual: column.is_virtual,
        ..Attribute::new(&column.name, column.id as i16, ty, column.column_type.type_mod, collation)
    }
}

fn convert_index(catalog: &CatalogSnapshot, table: &TableDescriptor, index: &indexes::Index<'_>) -> Index {
    let id = if index.oid == oids::primary_index(table) { PRIMARY_INDEX } else { index.oid };
    let is_exclusion = index.on_expressions.is_some_and(|index| index.exclusion.is_some());
    let is_constraint =
        id == PRIMARY_INDEX || is_exclusion || table.indexes.iter().any(|stored| stored.id == id && stored.constraint);

    let key = |(at, column): (usize, &indexes::Column)| {
        let explicit_class = column.key.as_ref()?.class.as_ref();
        let class = explicit_class.and_then(|class| {
            let key_class =
                catalog.class_of_stored_key(index.method_name(), column.column_type.pg_type.oid(), Some(class));
            catalog.oid_of_class(key_class.ok()?.class)
        });
        let key = match index.on_expressions.and_then(|index| index.keys.get(at)) {
            Some(key) if table.key_column(key).is_none() => expression_key(catalog, table, &key.expr),
            _ => IndexKey { column: position(table, &column.name), ..IndexKey::default() },
        };
        Some(IndexKey { class: class.unwrap_or(0), ..key })
    };

    Index {
        oid: index.oid,
        name: index.name.to_owned(),
        keys: index.columns.iter().enumerate().filter_map(key).collect(),
        predicate: index.on_expressions.and_then(|index| index.predicate.as_deref()).map(StoredSql::expression),
        is_unique: index.unique,
        nulls_not_distinct: !index.nulls_distinct,
        is_primary: index.primary,
        is_exclusion,
        constraint: if is_constraint { oids::key_constraint(table, id) } else { 0 },
        is_deferrable: !index.immediate,
        is_valid: table.is_valid_index(id),
    }
}

/// Returns the position of a column among the visible ones, counted from 1.
fn position(table: &TableDescriptor, name: &str) -> i16 {
    (1..).zip(table.visible()).find(|(_, (_, column))| column.name == name).map_or(0, |(position, _)| position)
}

/// Returns the parts of a qualified name.
fn words(list: &[Option<Node>]) -> Vec<&str> {
    list.iter().filter_map(|word| if let Some(Node::String(word)) = word { Some(&**word) } else { None }).collect()
}

impl TableDescriptor {
    /// If a key of one of the table's expression indexes is a column with a COLLATE clause, returns its position.
    pub fn collated_key_column(&self, key: &IndexExpression) -> Option<usize> {
        let stored = StoredSql::expression(&key.expr);
        let Node::CollateClause(clause) = stored.node().ok()? else { return None };
        let Node::ColumnRef(column) = clause.arg.as_ref()? else { return None };
        self.position(words(&column.fields).last()?)
    }
}

/// Converts a key that is stored as an expression. The stored text includes the key's COLLATE clause.
fn expression_key(catalog: &CatalogSnapshot, table: &TableDescriptor, text: &str) -> IndexKey {
    let stored = StoredSql::expression(text);
    let collated = |node: &Node| {
        let Node::CollateClause(clause) = node else { return None };
        let (namespace, name) = match words(&clause.collname)[..] {
            [.., schema, name] => (catalog.schema_named(schema)?.oid, name),
            [name] => (PG_CATALOG, name),
            [] => return None,
        };

        let key = IndexKey { collation: catalog.collation_named(namespace, name)?.oid, ..IndexKey::default() };
        Some(match clause.arg.as_ref()? {
            Node::ColumnRef(column) => IndexKey { column: position(table, words(&column.fields).last()?), ..key },
            inner => IndexKey { expression: Some(StoredSql::parsed(inner.clone(), text, &[])), ..key },
        })
    };

    // Most keys need not be parsed before a statement uses them.
    let may_be_collated = text.to_ascii_uppercase().contains("COLLATE");
    let key = if may_be_collated { stored.node().ok().and_then(collated) } else { None };
    key.unwrap_or(IndexKey { expression: Some(stored), ..IndexKey::default() })
}
