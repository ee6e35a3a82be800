//! The output formats of `ctl`: aligned columns for people, JSON for programs.

use clap::ValueEnum;
use serde_json::{Map, Value};

/// The values of the `--output` flag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Aligned columns with a header line.
    #[default]
    Table,
    /// JSON: an array with one object per row, or a single object for a single item.
    Json,
}

/// The name of a column, and the function that gives its value for an item.
pub type Column<T> = (&'static str, fn(&T) -> Value);

/// Renders the named values of one thing: as a JSON object, or as one line per value.
pub fn render_fields(fields: impl IntoIterator<Item = (&'static str, Value)>, output: Output) -> String {
    let (columns, values): (Vec<_>, Vec<_>) = fields.into_iter().unzip();
    Table { columns, rows: vec![values] }.render_one(output)
}

/// Rows with named columns.
pub struct Table {
    columns: Vec<&'static str>,
    rows: Vec<Vec<Value>>,
}

impl Table {
    /// Creates an empty table with these column names.
    pub fn new(columns: &[&'static str]) -> Self {
        Table { columns: columns.to_vec(), rows: Vec::new() }
    }
    /// Creates a table with one row per item.
    pub fn of<T>(items: &[T], columns: &[Column<T>]) -> Self {
        let rows = items.iter().map(|item| columns.iter().map(|(_, value)| value(item)).collect()).collect();
        Table { columns: columns.iter().map(|(name, _)| *name).collect(), rows }
    }
    /// Adds a row. Panics unless there is one value per column.
    pub fn row(&mut self, values: Vec<Value>) {
        assert_eq!(values.len(), self.columns.len(), "a value for each column");
        self.rows.push(values);
    }
    /// Renders the table in the given format. The text ends with a newline.
    pub fn render(&self, output: Output) -> String {
        match output {
            Output::Table => self.render_aligned(),
            Output::Json => {
                let objects: Vec<_> = self.rows.iter().map(|row| self.row_to_json(row)).collect();
                format!("{:#}\n", Value::Array(objects))
            }
        }
    }
    /// Renders a table of one row: as a single JSON object, or as one line per column.
    pub fn render_one(&self, output: Output) -> String {
        let row = self.rows.first().expect("a table about one thing has one row");
        match output {
            Output::Json => format!("{:#}\n", self.row_to_json(row)),
            Output::Table => {
                let width = self.columns.iter().map(|c| c.len()).max().unwrap_or(0);
                let line = |(c, v): (&&str, &Value)| format!("{c:width$}  {}\n", cell_text(v));
                self.columns.iter().zip(row).map(line).collect()
            }
        }
    }

    fn row_to_json(&self, row: &[Value]) -> Value {
        Value::Object(self.columns.iter().map(|c| c.to_string()).zip(row.iter().cloned()).collect::<Map<_, _>>())
    }
    fn render_aligned(&self) -> String {
        let head = self.columns.iter().map(|c| c.to_uppercase()).collect::<Vec<_>>();
        let lines: Vec<Vec<String>> =
            std::iter::once(head).chain(self.rows.iter().map(|row| row.iter().map(cell_text).collect())).collect();
        let width = |i: usize| lines.iter().map(|l| l[i].chars().count()).max().unwrap_or(0);
        let widths: Vec<_> = (0..self.columns.len()).map(width).collect();
        lines.iter().fold(String::new(), |mut out, line| {
            let cells: Vec<_> = line.iter().zip(&widths).map(|(cell, w)| format!("{cell:w$}")).collect();
            out.push_str(cells.join("  ").trim_end());
            out.push('\n');
            out
        })
    }
}

fn cell_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".into(),
        Value::Array(values) => values.iter().map(cell_text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_table_for_people_and_for_programs() {
        let mut table = Table::new(&["id", "peers"]);
        table.row(vec![json!(1), json!(["s1", "s2"])]);
        table.row(vec![json!(10), Value::Null]);
        assert_eq!(table.render(Output::Table), "ID  PEERS\n1   s1,s2\n10  -\n");
        let parsed: Value = serde_json::from_str(&table.render(Output::Json)).unwrap();
        assert_eq!(parsed, json!([{"id": 1, "peers": ["s1", "s2"]}, {"id": 10, "peers": null}]));
        assert_eq!(table.render_one(Output::Table), "id     1\npeers  s1,s2\n");
    }
}
