//! Primary keys, plain indexes and special indexes in one form, for the system tables. PURE.

use sqlparser::ast::Expr;

use super::oids;
use crate::{
    TableDescriptor,
    annotation::Topic,
    descriptor::{IndexDescriptor, SpecialIndex, SpecialKey},
    expression::{self, KeyClauses},
    name::{RelationName, folded},
    types::ColumnType,
};

/// An index of any kind.
pub struct Index<'a> {
    pub oid: u32,
    pub name: &'a str,
    /// `pg_am.oid`.
    pub method: u32,
    pub primary: bool,
    pub unique: bool,
    pub nulls_distinct: bool,
    /// The constraint is not deferrable.
    pub immediate: bool,
    pub valid: bool,
    /// The keys, then the columns of INCLUDE.
    pub columns: Vec<Column>,
    pub special: Option<&'a SpecialIndex>,
}

/// A column of an index.
pub struct Column {
    pub name: String,
    /// `attnum` in the table; 0 for an expression.
    pub number: u32,
    pub column_type: ColumnType,
    /// `None` for a column of INCLUDE.
    pub key: Option<KeyClauses>,
}

/// The indexes of a table.
pub fn of(table: &TableDescriptor) -> impl Iterator<Item = Index<'_>> {
    let primary = table.primary_key.iter().map(|name| {
        let columns = table.key.iter().map(|at| column(table, *at, Some(KeyClauses::default())));
        primary(oids::primary_index(table), name, columns.collect())
    });
    primary
        .chain(table.indexes.iter().map(|index| plain(table, index)))
        .chain(table.special_indexes.iter().map(|index| special(table, index)))
}

fn primary(oid: u32, name: &str, columns: Vec<Column>) -> Index<'_> {
    let (primary, unique, nulls_distinct, immediate, valid) = (true, true, true, true, true);
    Index { oid, name, method: oids::BTREE, primary, unique, nulls_distinct, immediate, valid, columns, special: None }
}

fn column(table: &TableDescriptor, at: usize, key: Option<KeyClauses>) -> Column {
    let own = &table.columns[at];
    Column { name: own.name.clone(), number: own.id, column_type: own.column_type, key }
}

fn plain<'a>(table: &TableDescriptor, index: &'a IndexDescriptor) -> Index<'a> {
    let mut classes = table.annotations(Topic::OperatorClasses, index.id);
    let keys = index.columns.iter().map(|key| {
        let class = classes.next().filter(|name| !name.is_empty());
        let class = class.map(|name| RelationName { schema: None, name: name.to_owned() });
        column(table, key.at, Some(KeyClauses { class, descending: key.descending, nulls_first: key.nulls_first }))
    });
    let columns = keys.chain(index.included.iter().map(|at| column(table, *at, None))).collect();
    Index {
        primary: index.primary,
        unique: index.unique,
        nulls_distinct: index.nulls_distinct,
        immediate: !index.is_deferrable(),
        valid: index.public,
        ..primary(oids::of(index.id), &index.name, columns)
    }
}

fn special<'a>(table: &TableDescriptor, index: &'a SpecialIndex) -> Index<'a> {
    let key = |(key, clauses): (&SpecialKey, KeyClauses)| {
        let name = match expression::parsed(&key.expr) {
            Some(Expr::Identifier(name)) if let Some(at) = table.position(&folded(&name)) => {
                return column(table, at, Some(clauses));
            }
            Some(Expr::Function(function)) => function.name.0.last().and_then(|part| part.as_ident()).map(folded),
            _ => None,
        };
        Column {
            name: name.unwrap_or_else(|| "expr".to_owned()),
            number: 0,
            column_type: key.column_type,
            key: Some(clauses),
        }
    };
    let clauses = index.clauses();
    let included = clauses.included.iter().filter_map(|name| Some(column(table, table.position(name)?, None)));
    let columns = index.keys.iter().zip(clauses.keys).map(key).chain(included).collect();
    Index {
        method: oids::access_method(index.method()),
        primary: false,
        unique: index.unique,
        nulls_distinct: index.nulls_distinct,
        valid: index.public,
        special: Some(index),
        ..primary(oids::of(index.id), &index.name, columns)
    }
}
