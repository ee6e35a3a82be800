//! Runs a generated query through a view, so that its stored text is compared too.
//!
//! The view shows each row of the query as JSON, which has the names of the fields. A table may change between the
//! definition and the read, which makes FlareDB write the text again.

use super::{expression::StatementGenerator, script::Line};

/// The queries of views, around the generated `{query}`. `{table}` is a table of the schema.
const SHAPES: [&str; 5] = [
    "SELECT ROW(q.*)::text FROM ({query}) q",
    "SELECT row_to_json(q)::text FROM ({query}) q",
    "WITH w AS ({query}) SELECT row_to_json(w)::text, ROW(w.*)::text FROM w",
    "SELECT row_to_json(j)::text FROM ({table} k JOIN ({query}) q ON k.id = 1) j",
    "SELECT row_to_json(j)::text, ROW(j.*)::text FROM (({query}) q LEFT JOIN {table} k ON k.id = 1) j",
];

/// What may happen to a table after the definition.
const CHANGES: [&str; 3] = ["ADD added int4 DEFAULT 7", "RENAME id TO renamed", "RENAME TO q"];

/// How a query is put into a view.
#[derive(Clone, Debug)]
pub struct View {
    /// The view's query, with `{query}` in place of the generated one.
    shape: String,
    /// The statement that runs before the view is read.
    change: Option<String>,
}

impl View {
    /// Returns the requests that define the view and read it. They must be rolled back afterwards.
    pub fn lines(&self, query: &str) -> Vec<Line> {
        let create = format!("CREATE VIEW stored (shown) AS {}", self.shape.replace("{query}", query));
        let statements = [Some(create), self.change.clone(), Some("SELECT * FROM stored".to_owned())];
        statements.into_iter().flatten().map(Line::simple).collect()
    }
}

impl StatementGenerator<'_> {
    /// Chooses a view for a query.
    pub fn view(&mut self) -> View {
        let table = self.pick_table().name;
        let shape = self.pick(&SHAPES).replace("{table}", table);
        let change = self.pick(&CHANGES);
        View { shape, change: self.once_in(2).then(|| format!("ALTER TABLE {table} {change}")) }
    }
}
