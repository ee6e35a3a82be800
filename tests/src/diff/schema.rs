//! Random tables with rows and indexes.

use std::fmt::Write;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::kind::{KINDS, Kind};

/// Names of the columns besides `id`. A name has one type in all tables of a schema, so that NATURAL and USING can join them.
const COLUMNS: [&str; 9] = ["a", "b", "c", "d", "e", "f", "g", "h", "k"];
/// The names of the generated tables. The first two have a primary key, the third has none.
const TABLES: [&str; 3] = ["t", "u", "v"];
/// The maximum number of rows in a generated table. A few are enough to show differences, and keep joins small.
const MAX_ROWS: usize = 7;

/// A column of a randomly generated table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// The column's name, without quotes.
    pub name: &'static str,
    /// The column's SQL type.
    pub kind: Kind,
}

/// A table with its rows. Its first column is `id`, which is unique and never NULL.
#[derive(Clone, Debug)]
pub struct Table {
    /// The table's name.
    pub name: &'static str,
    /// The columns, with `id` first.
    pub columns: Vec<Column>,
    /// The table's rows, with each value in text form; `None` is NULL.
    pub rows: Vec<Vec<Option<String>>>,
    /// The columns that have a secondary index.
    pub indexed: Vec<&'static str>,
    /// Whether `id` is the primary key.
    pub keyed: bool,
}

/// The random tables, with their rows, that are generated from one seed.
#[derive(Clone, Debug)]
pub struct Schema {
    /// The tables, in creation order.
    pub tables: Vec<Table>,
}

impl Schema {
    /// Generates two or three tables with random column types.
    pub fn random(rng: &mut ChaCha8Rng) -> Schema {
        // The first two columns are always an integer and a boolean, because some generated conditions need these
        // types.
        let kinds: Vec<Kind> = (0..COLUMNS.len())
            .map(|at| match at {
                0 => Kind::Int4,
                1 => Kind::Bool,
                _ => KINDS[rng.random_range(0..KINDS.len())],
            })
            .collect();
        let count = rng.random_range(2..=TABLES.len());
        let tables = TABLES[..count].iter().map(|name| random_table(name, &kinds, rng)).collect();
        Schema { tables }
    }

    /// Returns the statements that create and fill the tables.
    pub fn script(&self) -> String {
        self.tables.iter().map(Table::script).collect()
    }

    /// Returns the statements that drop the tables of any schema.
    pub fn drop_script() -> String {
        TABLES.map(|table| format!("DROP TABLE IF EXISTS {table};\n")).concat()
    }
}

fn random_table(name: &'static str, kinds: &[Kind], rng: &mut ChaCha8Rng) -> Table {
    let mut columns = vec![Column { name: "id", kind: Kind::Int4 }];
    for (&name, &kind) in COLUMNS.iter().zip(kinds) {
        if name == "a" || rng.random_ratio(3, 5) {
            columns.push(Column { name, kind });
        }
    }

    let count = rng.random_range(0..=MAX_ROWS);
    let mut rows = Vec::new();
    for id in 1..=count {
        let mut row = vec![Some(id.to_string())];
        for column in &columns[1..] {
            let values = column.kind.values();
            let value = values[rng.random_range(0..values.len())];
            row.push(rng.random_ratio(3, 4).then(|| value.to_owned()));
        }
        rows.push(row);
    }

    let indexed = columns[1..]
        .iter()
        .filter(|column| column.kind.has_order() && rng.random_ratio(1, 5))
        .map(|column| column.name)
        .collect();
    Table { name, columns, rows, indexed, keyed: name != TABLES[2] }
}

impl Table {
    /// Returns the statements that create and fill the table.
    pub fn script(&self) -> String {
        let mut columns = Vec::new();
        for column in &self.columns {
            let key = if column.name == "id" && self.keyed { " PRIMARY KEY" } else { "" };
            columns.push(format!("{} {}{key}", column.name, column.kind.column_type()));
        }
        let mut script = format!("CREATE TABLE {} ({});\n", self.name, columns.join(", "));
        script.push_str(&self.insert());
        for column in &self.indexed {
            writeln!(script, "CREATE INDEX ON {} ({column});", self.name).expect("a String takes everything");
        }
        script
    }

    /// Removes a column and its index.
    pub fn remove_column(&mut self, at: usize) {
        let column = self.columns.remove(at);
        for row in &mut self.rows {
            row.remove(at);
        }
        self.indexed.retain(|name| *name != column.name);
    }

    /// Returns the INSERT that fills the table, or an empty string if it has no rows.
    pub fn insert(&self) -> String {
        let tuple = |row: &Vec<Option<String>>| {
            let values: Vec<String> =
                row.iter().zip(&self.columns).map(|(value, column)| to_sql_literal(value, column.kind)).collect();
            format!("({})", values.join(", "))
        };
        if self.rows.is_empty() {
            String::new()
        } else {
            let rows: Vec<String> = self.rows.iter().map(tuple).collect();
            format!("INSERT INTO {} VALUES {};\n", self.name, rows.join(", "))
        }
    }

    /// Returns the statements that restore the table's original rows.
    pub fn restore(&self) -> String {
        format!("DELETE FROM {}; {}", self.name, self.insert().trim_end_matches(";\n"))
    }

    /// Returns the query that reads the whole table.
    pub fn select(&self) -> String {
        format!("SELECT * FROM {} ORDER BY id", self.name)
    }
}

fn to_sql_literal(value: &Option<String>, kind: Kind) -> String {
    match value {
        None => "NULL".to_owned(),
        Some(value) if kind.plain().contains(&value.as_str()) => value.clone(),
        Some(value) => format!("'{}'", value.replace('\'', "''")),
    }
}
