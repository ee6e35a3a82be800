//! A common description of all kinds of indexes, for the system tables: primary keys, and plain, expression, partial
//! and non-btree indexes. Pure logic, without I/O.

pub mod exclusions;
pub mod operator_class;
mod shown;

pub use self::shown::{ShownIndex, ShownKey, order_words};

use crate::{
    CatalogSnapshot, TableDescriptor,
    dependency::partition_members,
    descriptor::{
        ExpressionIndex, IndexDescriptor, IndexExpression, annotation::AnnotationKind, expression::KeyClauses,
    },
    name::{RelationName, quoted},
    oids,
    types::ColumnType,
};

/// An index of any kind.
pub struct Index<'a> {
    /// The index's oid.
    pub oid: u32,
    /// The index's id in its table: its oid, or [`PRIMARY_INDEX`](crate::descriptor::PRIMARY_INDEX).
    pub id: u32,
    /// The index's name.
    pub name: &'a str,
    /// The oid of the index's access method in `pg_am`.
    pub method: u32,
    /// True for the index of a primary key.
    pub primary: bool,
    /// True for a unique index.
    pub unique: bool,
    /// False for NULLS NOT DISTINCT.
    pub nulls_distinct: bool,
    /// `pg_index.indimmediate`: false if the index belongs to a deferrable constraint.
    pub immediate: bool,
    /// The keys, then the columns of INCLUDE.
    pub columns: Vec<Column>,
    /// The descriptor of an expression, partial or non-btree index.
    pub on_expressions: Option<&'a ExpressionIndex>,
}

/// A column of an index.
pub struct Column {
    /// The column's name.
    pub name: String,
    /// The column's `attnum` in its table, or 0 for an expression.
    pub number: u32,
    /// The column's type.
    pub column_type: ColumnType,
    /// The operator class and sort order of a key column. `None` for an INCLUDE column.
    pub key: Option<KeyClauses>,
}

impl Index<'_> {
    /// Returns the access method as `pg_am` names it. An index on plain columns is always `btree`.
    pub fn method_name(&self) -> &str {
        self.on_expressions.map_or("btree", |index| index.method())
    }

    /// Returns the `part` under which the index's table keeps annotations about it.
    pub fn part(&self) -> u32 {
        self.id
    }

    /// Returns the `attname` of each column of this index of `table`: its name when the index was created.
    pub fn attribute_names<'t>(&'t self, table: &'t TableDescriptor) -> Vec<&'t str> {
        match table.annotation(AnnotationKind::IndexColumnNames, self.part()) {
            Some(names) => names.split(crate::annotation::NAME_SEPARATOR).collect(),
            None => self.columns.iter().map(|column| column.name.as_str()).collect(),
        }
    }

    /// Returns the names of the key columns.
    pub fn key_names(&self) -> impl Iterator<Item = &String> {
        self.columns.iter().filter(|column| column.key.is_some()).map(|column| &column.name)
    }

    /// Implements `pg_index_column_has_property` for the column `number`, counted from 1. Returns `None` for an unknown
    /// column, and for a property that is unknown or does not apply (manual, table 9.71).
    pub fn column_property(&self, snapshot: &CatalogSnapshot, number: i64, property: &str) -> Option<bool> {
        let column = self.columns.get(usize::try_from(number - 1).ok()?)?;
        let key = column.key.as_ref();
        let type_oid = column.column_type.pg_type.oid();
        let class =
            key.and_then(|key| snapshot.class_of_stored_key(self.method_name(), type_oid, key.class.as_ref()).ok());
        let is_method = |names: &[&str]| names.contains(&self.method_name());
        let is_ordered = is_method(&["btree"]);

        Some(match property.to_ascii_lowercase().as_str() {
            "asc" => !key?.descending && is_ordered,
            "desc" => key?.descending && is_ordered,
            "nulls_first" => key?.nulls_first && is_ordered,
            "nulls_last" => !key?.nulls_first && is_ordered,
            "orderable" => key.is_some() && is_ordered,
            "distance_orderable" => class.is_some_and(|operator_class| operator_class.class.has_distance),
            "returnable" => is_ordered,
            "search_array" => key.map(|_| is_ordered)?,
            "search_nulls" => key.map(|_| is_method(&["btree", "gist", "spgist", "brin"]))?,
            _ => return None,
        })
    }

    /// Implements `pg_index_has_property` (manual, table 9.72). Returns `None` for an unknown property.
    pub fn property(&self, property: &str) -> Option<bool> {
        let methods: &[&str] = match property.to_ascii_lowercase().as_str() {
            "clusterable" => &["btree", "gist"],
            "index_scan" => &["btree", "hash", "gist", "spgist", "hnsw", "ivfflat"],
            "bitmap_scan" => &["btree", "hash", "gist", "spgist", "gin", "brin"],
            "backward_scan" => &["btree", "hash"],
            _ => return None,
        };
        Some(methods.contains(&self.method_name()))
    }
}

/// Returns whether every partition below `table`, at any depth, has an index that belongs to the index `oid`.
pub fn covers_partitions(snapshot: &CatalogSnapshot, table: &TableDescriptor, oid: u32) -> bool {
    let partitions = table.family.children.iter().filter(|_| table.family.partitioned_by.is_some());
    partitions.filter_map(|id| snapshot.by_id(*id)).all(|partition| {
        let own_member = partition_members(snapshot, partition).into_iter().find(|member| member.above.oid == oid);
        own_member.is_some_and(|member| covers_partitions(snapshot, partition, member.own.oid))
    })
}

/// The indexes of a table.
pub fn of(table: &TableDescriptor) -> impl Iterator<Item = Index<'_>> {
    let primary = table.primary_key.iter().map(|name| {
        let columns = table.key.iter().map(|at| column(table, *at, Some(KeyClauses::default())));
        let included = table.key_included().into_iter().map(|at| column(table, at, None));
        let index = primary_key_index(oids::primary_index(table), name, columns.chain(included).collect());
        Index { id: crate::descriptor::PRIMARY_INDEX, ..index }
    });
    primary
        .chain(table.indexes.iter().map(|index| from_column_index(table, index)))
        .chain(table.expression_indexes.iter().map(|index| from_expression_index(table, index)))
}

fn primary_key_index(oid: u32, name: &str, columns: Vec<Column>) -> Index<'_> {
    let primary = true;
    let unique = true;
    let nulls_distinct = true;
    let immediate = true;
    Index {
        oid,
        id: oid,
        name,
        method: oids::BTREE,
        primary,
        unique,
        nulls_distinct,
        immediate,
        columns,
        on_expressions: None,
    }
}

fn column(table: &TableDescriptor, at: usize, key: Option<KeyClauses>) -> Column {
    let own_column = &table.columns[at];
    Column { name: own_column.name.clone(), number: own_column.id, column_type: own_column.column_type, key }
}

fn from_column_index<'a>(table: &TableDescriptor, index: &'a IndexDescriptor) -> Index<'a> {
    let mut classes = table.annotations(AnnotationKind::OperatorClasses, index.id);
    let keys = index.columns.iter().map(|key| {
        let class = classes.next().filter(|name| !name.is_empty());
        let class = class.and_then(|name| name.rsplit('.').next());
        let class = class.map(|name| RelationName { schema: None, name: name.to_owned() });
        column(table, key.at, Some(KeyClauses { class, descending: key.descending, nulls_first: key.nulls_first }))
    });
    let columns = keys.chain(index.included.iter().map(|at| column(table, *at, None))).collect();

    Index {
        primary: index.primary,
        unique: index.unique,
        nulls_distinct: index.nulls_distinct,
        immediate: !index.is_deferrable(),
        ..primary_key_index(index.id, &index.name, columns)
    }
}

fn from_expression_index<'a>(table: &TableDescriptor, index: &'a ExpressionIndex) -> Index<'a> {
    let key = |(key, clauses): (&IndexExpression, KeyClauses)| {
        if let Some(at) = table.key_column(key) {
            return column(table, at, Some(clauses));
        }
        let name = key.column_name();
        Column {
            name: name.unwrap_or_else(|| "expr".to_owned()),
            number: 0,
            column_type: key.column_type,
            key: Some(clauses),
        }
    };

    let clauses = index.clauses();
    let included = clauses.included.iter().filter_map(|name| Some(column(table, table.position(name)?, None)));
    let mut columns = Vec::<Column>::new();
    for mut column in index.keys.iter().zip(clauses.keys).map(key).chain(included) {
        let base_name = column.name.clone();
        let mut count = 0;
        while column.number == 0 && columns.iter().any(|earlier| earlier.name == column.name) {
            count += 1;
            column.name = format!("{base_name}{count}");
        }
        columns.push(column);
    }

    Index {
        method: oids::access_method(index.method()),
        primary: index.temporal_key() == Some(analyzer::ddl::TemporalKey::Primary),
        unique: index.unique || index.temporal_key().is_some(),
        nulls_distinct: index.nulls_distinct,
        on_expressions: Some(index),
        immediate: !index.is_deferrable(),
        ..primary_key_index(index.id, &index.name, columns)
    }
}

/// Returns the WITH clause for `name=value` pairs, with a leading space. It is empty if there are none.
pub fn with_clause(parameters: &[String]) -> String {
    let pairs = parameters.iter().filter_map(|parameter| parameter.split_once('='));
    let assignments = Vec::from_iter(pairs.map(|(name, value)| format!("{name}={}", quoted(value).replace('"', "'"))));
    if assignments.is_empty() { String::new() } else { format!(" WITH ({})", assignments.join(", ")) }
}
