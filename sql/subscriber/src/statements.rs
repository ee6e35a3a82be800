//! The SQL by which remote rows are written to a local table. Pure logic, without I/O.
//!
//! Each statement reads the relation [`REMOTE_ROWS`]. Its first columns find the local row, and the others have the new
//! values. A table without a key needs two statements: one finds and locks the rows, and one writes them by `ctid`.

use analyzer::{Analyzer, REMOTE_ROWS};
use catalog::{CatalogSnapshot, error::SqlResult, name::quoted};
use pg::{
    SessionSnapshot, oid,
    tree::{self, Column},
};
use session::RemoteRowsStatement;

use super::{mapping::RelationMapping, schedule::Kind};

/// What a statement is for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    Write(Kind),
    /// Returns a row for each key that the table has.
    FindByKey,
    /// Takes a number before the old values. Locks the rows that print the same, and returns that number with each one's
    /// `tableoid` and `ctid`. So 1.0 is not taken for 1.00 while the table has both.
    FindIdentical,
    /// Like `FindIdentical`, for one row whose values are equal. Types without equality, such as `json`, still go by
    /// their text.
    FindEqual,
}

/// The text and the input columns of a statement that is being written.
struct Builder<'a> {
    catalog: &'a CatalogSnapshot,
    mapping: &'a RelationMapping,
    columns: Vec<Column>,
}

pub(crate) fn build(
    catalog: &CatalogSnapshot,
    mapping: &RelationMapping,
    purpose: &Purpose,
) -> SqlResult<RemoteRowsStatement> {
    let table = &mapping.table;
    let name = format!("{}.{}", quoted(&table.schema), quoted(&table.name));
    let only = if table.family.partitioned_by.is_some() { "" } else { "ONLY " };
    let mut builder = Builder { catalog, mapping, columns: Vec::new() };

    let sql = match purpose {
        Purpose::Write(Kind::Insert) => {
            let (names, values): (Vec<_>, Vec<_>) = builder.new_values(&[]).into_iter().unzip();
            let names = if names.is_empty() { String::new() } else { format!("({})", names.join(", ")) };
            format!(
                "INSERT INTO {name} {names} OVERRIDING SYSTEM VALUE SELECT {} FROM {REMOTE_ROWS}",
                values.join(", ")
            )
        }
        Purpose::Write(Kind::Update(unchanged)) => {
            let is_row = builder.is_row()?;
            let values = builder.new_values(unchanged);
            let assignments = Vec::from_iter(values.iter().map(|(name, value)| format!("{name} = {value}")));
            format!("UPDATE {only}{name} t SET {} FROM {REMOTE_ROWS} WHERE {is_row}", assignments.join(", "))
        }
        Purpose::Write(Kind::Delete) => {
            format!("DELETE FROM {only}{name} t USING {REMOTE_ROWS} WHERE {}", builder.is_row()?)
        }
        Purpose::FindByKey => format!("SELECT FROM {only}{name} t, {REMOTE_ROWS} WHERE {}", builder.is_row()?),
        Purpose::FindIdentical | Purpose::FindEqual => {
            let number = builder.input(tree::column("", oid::INT4, -1));
            let condition = match purpose {
                Purpose::FindEqual => format!("{} LIMIT 1", builder.is_equal()?),
                _ => builder.is_identical()?,
            };
            format!(
                "SELECT {number}, t.tableoid, t.ctid FROM {only}{name} t, {REMOTE_ROWS} WHERE {condition} FOR UPDATE OF t"
            )
        }
    };

    let finds_by_key = matches!(purpose, Purpose::Write(_) | Purpose::FindByKey);
    Ok(RemoteRowsStatement::new(&sql, builder.columns, finds_by_key))
}

fn same_text(local: &str, remote: &str) -> String {
    format!("ROW({local})::pg_catalog.text OPERATOR(pg_catalog.=) ROW({remote})::pg_catalog.text")
}

impl Builder<'_> {
    /// Adds a column to the remote rows, and returns a reference to it.
    fn input(&mut self, column: Column) -> String {
        let name = format!("c{}", self.columns.len());
        let reference = format!("{REMOTE_ROWS}.{name}");
        self.columns.push(Column { name, ..column });
        reference
    }

    /// Adds the remote column with this index. Returns the local column's name and a reference to the remote value.
    fn value(&mut self, index: usize) -> (String, String) {
        let column = &self.mapping.columns[index];
        // The value has the base type and no modifier, so its assignment checks the local column's domain and length.
        let value = self.input(Column { collation: column.collation, ..tree::column("", column.base_type, -1) });
        (quoted(&self.mapping.table.columns[column.position].name), value)
    }

    fn new_values(&mut self, unchanged: &[usize]) -> Vec<(String, String)> {
        let indexes = (0..self.mapping.columns.len()).filter(|index| !unchanged.contains(index));
        indexes.map(|index| self.value(index)).collect()
    }

    fn equality(&self, index: usize, name: &str, value: &str) -> String {
        let column = &self.mapping.table.columns[self.mapping.columns[index].position];
        self.catalog.equality_sql(&format!("t.{name}"), column.column_type.pg_type, value)
    }

    /// Returns the condition for the one row that has a key, or that an earlier statement has found.
    fn is_row(&mut self) -> SqlResult<String> {
        let lookup = self.mapping.lookup()?;
        if !lookup.is_unique {
            let table = self.input(tree::column("", oid::OID, -1));
            let ctid = self.input(tree::column("", oid::TID, -1));
            return Ok(format!("t.tableoid OPERATOR(pg_catalog.=) {table} AND t.ctid OPERATOR(pg_catalog.=) {ctid}"));
        }

        let mut comparisons = Vec::new();
        for index in &lookup.columns {
            let (name, value) = self.value(*index);
            comparisons.push(self.equality(*index, &name, &value));
        }
        Ok(comparisons.join(" AND "))
    }

    fn is_identical(&mut self) -> SqlResult<String> {
        let lookup = self.mapping.lookup()?;
        let (names, values): (Vec<_>, Vec<_>) = lookup.columns.iter().map(|index| self.value(*index)).unzip();
        let local = Vec::from_iter(names.iter().map(|name| format!("t.{name}")));
        Ok(same_text(&local.join(", "), &values.join(", ")))
    }

    fn is_equal(&mut self) -> SqlResult<String> {
        let catalog = self.catalog.shared();
        let session = SessionSnapshot::without_path();
        let analyzer = Analyzer::new(&catalog, &session);

        let mut comparisons = vec!["true".to_owned()];
        for index in &self.mapping.lookup()?.columns {
            let (name, value) = self.value(*index);
            if analyzer.sort_operators(self.mapping.columns[*index].base_type).equal == 0 {
                comparisons.push(same_text(&format!("t.{name}"), &value));
            } else {
                let are_null = format!("pg_catalog.num_nulls(t.{name}, {value}) OPERATOR(pg_catalog.=) 2");
                comparisons.push(format!("({} OR {are_null})", self.equality(*index, &name, &value)));
            }
        }
        Ok(comparisons.join(" AND "))
    }
}
