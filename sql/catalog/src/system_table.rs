//! Rows of a system table, made in memory.

pub mod keys;
pub mod recent_batches;
mod source;

use std::{collections::BTreeMap, sync::OnceLock};

use pg::Value;

pub use self::source::{FixedSource, Lookup, RowBatch, ScanHost, SystemSource};
use crate::cluster::ColumnSpec;
use crate::{
    error::SqlResult,
    types::{ColumnType, Datum, FormatSettings, PgType, text as texts, values},
};

/// The rows of a system table, held in memory. Columns that are not set are NULL.
#[derive(Clone, Debug)]
pub struct SystemTable {
    /// Names and types of the columns.
    columns: Vec<(&'static str, u32)>,
    rows: Vec<Vec<Value>>,
    /// A lookup index per column, built on first use. `None` if the column's values cannot be an [`IndexKey`].
    indexes: OnceLock<Vec<OnceLock<Option<ColumnIndex>>>>,
}

/// Maps each value to the positions of the rows that have it.
type ColumnIndex = BTreeMap<IndexKey, Vec<usize>>;

/// A column value in a lookup index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum IndexKey {
    Number(i64),
    Text(String),
}

impl IndexKey {
    fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::Text(text) => Some(IndexKey::Text(text.clone())),
            Value::Char(letter) => Some(IndexKey::Number((*letter).into())),
            Value::Oid(oid) => Some(IndexKey::Number((*oid).into())),
            other => other.as_i64().map(IndexKey::Number),
        }
    }
}

impl SystemTable {
    /// Creates an empty table with the columns of one of PostgreSQL's system relations.
    pub fn of(schema: &str, name: &str) -> Self {
        let columns = pg::relations::named(schema, name).map_or_else(Vec::new, |relation| relation.columns.clone());
        debug_assert!(!columns.is_empty(), "PostgreSQL has no {schema}.{name}");
        SystemTable { columns, rows: Vec::new(), indexes: OnceLock::new() }
    }

    /// Creates an empty table with these columns, for one of FlareDB's own views.
    pub fn new(columns: &[ColumnSpec]) -> Self {
        let columns = columns.iter().map(|(name, pg_type)| (*name, pg_type.oid())).collect();
        SystemTable { columns, rows: Vec::new(), indexes: OnceLock::new() }
    }

    /// Appends complete rows, each with one value for every column.
    pub fn extend(&mut self, rows: Vec<Vec<Value>>) {
        self.indexes.take();
        self.rows.extend(rows);
    }

    /// Adds a row from (column name, value) pairs. The other columns are NULL.
    pub fn push(&mut self, column_values: &[(&str, Datum)]) {
        self.rows.push(vec![Value::Null; self.columns.len()]);
        self.amend(column_values);
    }

    /// Adds a copy of the row `model`, and sets the named columns of it.
    pub fn push_like(&mut self, model: &[Value], column_values: &[(&str, Datum)]) {
        self.rows.push(model.to_vec());
        self.amend(column_values);
    }

    /// Sets the named columns of the row that was added last.
    pub fn amend(&mut self, column_values: &[(&str, Datum)]) {
        self.indexes.take();
        let Some(mut row) = self.rows.pop() else { return };
        for (name, datum) in column_values {
            let place = self.place(name);
            debug_assert!(place.is_some(), "there is no column {name}");
            let Some(at) = place else { continue };
            row[at] = datum_to_value(datum, self.columns[at].1).unwrap_or_else(|error| {
                tracing::error!(column = name, %error, "a value of a system table has another type");
                Value::Null
            });
        }
        self.rows.push(row);
    }

    /// Consumes the table and returns its rows.
    pub fn into_rows(self) -> Vec<Vec<Value>> {
        self.rows
    }

    /// Returns the name and the type oid of each column.
    pub fn columns(&self) -> &[(&'static str, u32)] {
        &self.columns
    }

    /// Returns the table's rows.
    pub fn rows(&self) -> &[Vec<Value>] {
        &self.rows
    }

    /// Returns the table's rows for modification, and discards the lookup indexes.
    pub fn rows_mut(&mut self) -> &mut [Vec<Value>] {
        self.indexes.take();
        &mut self.rows
    }

    /// Returns the position of a column.
    pub fn place(&self, column: &str) -> Option<usize> {
        self.columns.iter().position(|(candidate, _)| *candidate == column)
    }

    /// Returns the approximate size of the rows in memory, in bytes.
    pub fn bytes(&self) -> usize {
        let outside_bytes = |value: &Value| match value {
            Value::Array(array) => {
                let texts = array.values.iter().flatten().filter_map(Value::as_str).map(str::len);
                array.values.len() * size_of::<Value>() + texts.sum::<usize>()
            }
            other => other.as_str().map_or(0, str::len),
        };
        let outside: usize = self.rows.iter().flatten().map(outside_bytes).sum();
        (self.rows.len() + 1) * self.columns.len() * size_of::<Value>() + outside
    }

    /// Returns the positions, ascending, of the rows in which `column` equals one of `values`. Returns `None` if the
    /// column or a value cannot be indexed; the caller must then scan all rows.
    pub fn find(&self, column: &str, values: &[Value]) -> Option<Vec<usize>> {
        let place = self.place(column)?;
        let index = self.indexes.get_or_init(|| vec![OnceLock::new(); self.columns.len()])[place].get_or_init(|| {
            let mut index = ColumnIndex::new();
            for (at, row) in self.rows.iter().enumerate().filter(|(_, row)| !row[place].is_null()) {
                index.entry(IndexKey::from_value(&row[place])?).or_default().push(at);
            }
            Some(index)
        });

        let mut positions: Vec<usize> = Vec::new();
        for value in values.iter().filter(|value| !value.is_null()) {
            positions.extend(index.as_ref()?.get(&IndexKey::from_value(value)?).into_iter().flatten());
        }

        positions.sort_unstable();
        positions.dedup();
        Some(positions)
    }
}

/// Converts a datum to a `Value` of the type `oid`. If the datum has a different type, it is converted through its text
/// form.
fn datum_to_value(datum: &Datum, oid: u32) -> SqlResult<Value> {
    let column_type = PgType::from_oid(oid).map(PgType::plain);
    match datum {
        Datum::Null => Ok(Value::Null),
        Datum::Text(text) if oid == pg::oid::PG_NODE_TREE => Ok(Value::Text(text.as_str().to_owned())),
        Datum::Text(text) if oid == pg::oid::CHAR && text.as_str().len() <= 1 => {
            Ok(Value::Char(text.as_str().bytes().next().unwrap_or(0)))
        }
        datum
            if column_type.is_some_and(|column_type| {
                column_type.pg_type.is_text() == matches!(datum, Datum::Text(_)) && column_type.is_known()
            }) =>
        {
            values::value(datum, column_type.unwrap_or_else(|| PgType::Text.plain()))
        }
        datum => {
            let from: ColumnType = datum.pg_type().plain();
            let mut shown_text: String = String::new();
            texts::format(datum, from, &FormatSettings::default(), &mut shown_text);
            Ok(pg::io::input(oid, -1, &shown_text, &pg::SessionSnapshot::default())?)
        }
    }
}

/// Builds a `text` datum.
pub fn text(value: impl AsRef<str>) -> Datum {
    Datum::text(value.as_ref())
}
/// Builds an `oid` datum.
pub fn oid(value: u32) -> Datum {
    Datum::Oid(value)
}
/// Builds a `boolean` datum.
pub fn truth(value: bool) -> Datum {
    Datum::Bool(value)
}
/// Builds a `smallint` datum.
pub fn int2(value: i16) -> Datum {
    Datum::Int2(value)
}
/// Builds a `bigint` datum.
pub fn int8(value: i64) -> Datum {
    Datum::Int8(value)
}
/// Builds an `integer` datum.
pub fn int4(value: i32) -> Datum {
    Datum::Int4(value)
}
