//! Which rows of system tables a statement can be about.
//!
//! ```text
//!   FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid WHERE n.nspname = 'shop'
//!     n: one row      c: those of that schema      a: those of these relations
//! ```
//!
//! The engine looks at all conditions again, and takes far longer for each row: what is left out here saves time, and what is not understood
//! costs time, never a row. `row_engine::read` does the same with tables that are stored.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use pg::{Scan, Source, SystemColumns, Value};

use super::table::SystemTable;

/// A system table that a statement reads, with all its rows.
pub type Whole<'a> = (&'a SystemColumns, Arc<SystemTable>);

/// A value by which rows are found.
#[derive(PartialEq, Eq, Hash)]
enum Key<'a> {
    Number(i64),
    Text(&'a str),
}

/// `None` for a value of another kind.
fn key(value: &Value) -> Option<Key<'_>> {
    Some(match value {
        Value::Text(text) => Key::Text(text),
        Value::Char(letter) => Key::Number(i64::from(*letter)),
        Value::Oid(oid) => Key::Number(i64::from(*oid)),
        Value::Bool(truth) => Key::Number(i64::from(*truth)),
        other => Key::Number(other.as_i64()?),
    })
}

/// Nothing is equal to NULL.
fn keys<'a>(values: impl Iterator<Item = &'a Value>) -> Option<HashSet<Key<'a>>> {
    values.filter(|value| !value.is_null()).map(key).collect()
}

/// The rows of each table, by its oid in the statement. `parts` are the places where the statement's parts read tables.
pub fn rows(parts: &[&[Scan]], tables: &[Whole<'_>], parameters: &[Value]) -> HashMap<u32, Vec<Vec<Value>>> {
    let mut read: Vec<Option<BTreeSet<usize>>> = tables.iter().map(|_| None).collect();
    for scans in parts {
        let places = Places { scans, tables, parameters };
        for (table, rows) in places.all() {
            read[table].get_or_insert_default().extend(rows);
        }
    }
    let rows = |((wanted, table), rows): (&Whole<'_>, Option<BTreeSet<usize>>)| {
        // A table that stands at no place is one that a function reads.
        (wanted.oid, table.values(wanted, rows.map(|rows| rows.into_iter().collect())))
    };
    tables.iter().zip(read).map(rows).collect()
}

/// The places where one part of a statement reads tables.
struct Places<'a> {
    scans: &'a [Scan],
    tables: &'a [Whole<'a>],
    parameters: &'a [Value],
}

impl<'a> Places<'a> {
    /// For each place of a system table its number among the tables, and the rows that count there.
    fn all(&self) -> Vec<(usize, Vec<usize>)> {
        let table = |scan: &Scan| self.tables.iter().position(|(wanted, _)| wanted.oid == scan.table);
        let places: Vec<Option<usize>> = self.scans.iter().map(table).collect();
        let mut done: Vec<Option<Vec<usize>>> = vec![None; places.len()];
        let size = |at: &usize| places[*at].map_or(0, |table| self.tables[table].1.rows().len());
        loop {
            let open: Vec<usize> =
                (0..places.len()).filter(|at| places[*at].is_some() && done[*at].is_none()).collect();
            // Whoever is read whole says most about the others when it is small.
            let Some(smallest) = open.iter().copied().min_by_key(size) else { break };
            let narrowed = open.iter().map(|at| (*at, self.conditions(*at, &places, &done)));
            let (at, conditions) =
                narrowed.into_iter().find(|(_, conditions)| !conditions.is_empty()).unwrap_or((smallest, Vec::new()));
            let Some(table) = places[at] else { break };
            let all = self.tables[table].1.rows();
            let counts = |row: &usize| {
                conditions
                    .iter()
                    .all(|(column, values)| key(&all[*row][*column]).is_some_and(|key| values.contains(&key)))
            };
            let rows = (0..all.len()).filter(counts).collect();
            drop(conditions);
            done[at] = Some(rows);
        }
        places.into_iter().zip(done).filter_map(|(table, rows)| Some((table?, rows?))).collect()
    }

    /// Columns of a place with the values of which they must have one, as far as it is known.
    fn conditions(
        &self,
        at: usize,
        places: &[Option<usize>],
        done: &[Option<Vec<usize>>],
    ) -> Vec<(usize, HashSet<Key<'a>>)> {
        let condition = |(column, source): &'a (usize, Source)| {
            let values = match source {
                Source::Values(_, values) => keys(values.iter())?,
                Source::Parameter(number) => match self.parameters.get(*number)? {
                    Value::Array(array) => keys(array.values.iter().flatten())?,
                    value => keys(std::iter::once(value))?,
                },
                Source::Computed(_) | Source::Recursion { .. } => return None,
                Source::Column { scan, column } => {
                    let (table, rows) = (places[*scan]?, done[*scan].as_ref()?);
                    let (column, all) = (self.column(table, *column)?, self.tables[table].1.rows());
                    keys(rows.iter().map(|row| &all[*row][column]))?
                }
            };
            Some((self.column(places[at]?, *column)?, values))
        };
        self.scans[at].equal.iter().filter_map(condition).collect()
    }

    /// The place of a column of the statement's table among those that there are.
    fn column(&self, table: usize, column: usize) -> Option<usize> {
        let (wanted, table) = &self.tables[table];
        table.place(&wanted.columns.get(column)?.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::{
        PG_CATALOG,
        table::{oid, text},
    };

    #[test]
    fn conditions_go_from_table_to_table() {
        let mut schemas = SystemTable::of(PG_CATALOG, "pg_namespace");
        let mut relations = SystemTable::of(PG_CATALOG, "pg_class");
        for (number, name) in [(1, "a"), (2, "b")] {
            schemas.push(&[("oid", oid(number)), ("nspname", text(name))]);
            for relation in 0..3 {
                relations.push(&[("oid", oid(number * 10 + relation)), ("relnamespace", oid(number))]);
            }
        }
        let wanted = |number: u32, table: &SystemTable| SystemColumns {
            oid: number,
            schema: PG_CATALOG.to_owned(),
            name: String::new(),
            columns: table.columns().iter().map(|(name, oid)| ((*name).to_owned(), *oid, true)).collect(),
        };
        let (first, second) = (wanted(1, &relations), wanted(2, &schemas));
        let scans = [
            Scan { table: 1, equal: vec![(2, Source::Column { scan: 1, column: 0 })], ..Scan::default() },
            Scan {
                table: 2,
                equal: vec![(1, Source::Values(19, vec![Value::Text("b".to_owned())]))],
                ..Scan::default()
            },
        ];
        let tables = [(&first, Arc::new(relations)), (&second, Arc::new(schemas))];
        let read = rows(&[&scans], &tables, &[]);
        let oids: Vec<&Value> = read[&1].iter().map(|row| &row[0]).collect();
        assert_eq!(oids, [&Value::Oid(20), &Value::Oid(21), &Value::Oid(22)]);
        assert_eq!(read[&2].len(), 1);
        assert_eq!(rows(&[&[]], &tables, &[])[&1].len(), 6, "all, where nothing is known");
    }
}
