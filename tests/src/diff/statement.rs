//! Generates random test statements, and chooses how each is run: its wire protocol and its transaction block.

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::{
    expression::{Name, Scope, StatementGenerator},
    kind::Kind,
    schema::{Schema, Table},
    script::{BoundParameters, Line},
    tree::{Sort, Tree},
    view::View,
};

/// The maximum nesting depth of conditions.
const MAX_DEPTH: usize = 4;
/// One of so many queries also runs through a view, whose definition costs as much as several queries.
const VIEW_ODDS: usize = 3;

/// How a statement's literal values are sent to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The values are written into the SQL text of a simple query.
    Simple,
    /// The values are parameters of a prepared statement, in text format.
    Text,
    /// The values are parameters of a prepared statement, in binary format.
    Binary,
}

/// Whether a test statement runs in autocommit mode or inside a transaction block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// The statement runs in autocommit mode. The table that it changes is restored afterwards.
    Autocommit,
    /// The statement runs in a transaction block, after these other statements. The block is rolled back afterwards.
    Block(Vec<String>),
}

/// A test case: one statement, and how to run it. The tables that it runs on are described separately.
#[derive(Clone, Debug)]
pub struct Case {
    /// The statement under test, as a tree that can be shrunk.
    pub tree: Tree,
    /// The table that the statement modifies, if any. Its contents are compared too.
    pub writes: Option<&'static str>,
    /// Whether the literals are sent in the SQL text or as parameters.
    pub protocol: Protocol,
    /// Whether the statement runs in a transaction block.
    pub place: Place,
    /// Which literal values each execution of the statement uses. Every literal has two alternative values: 0 selects
    /// the first, and 1 the second. Later executions reuse the first execution's plan.
    pub runs: Vec<usize>,
    /// For COPY … FROM: the COPY … TO that supplies its data.
    pub source: Option<String>,
    /// The view through which the statement runs, if it is a query that does.
    pub view: Option<View>,
}

impl Case {
    /// Returns the SQL requests that run this test case. `tag` is a unique SQL comment that is added to the statement,
    /// so that it matches no cached plan of an earlier case.
    pub fn lines(&self, schema: &Schema, tag: &str) -> Vec<Line> {
        let mut lines = Vec::new();
        let table = self.writes.and_then(|name| schema.tables.iter().find(|table| table.name == name));
        // Only a rollback takes back the view and the change of its table.
        let own_block = Place::Block(Vec::new());
        let place = if self.view.is_some() && self.place == Place::Autocommit { &own_block } else { &self.place };
        for &values in &self.runs {
            lines.extend(self.source.iter().map(Line::simple));
            if let Place::Block(changes) = place {
                let begin = std::iter::once("BEGIN").chain(changes.iter().map(String::as_str));
                lines.push(Line::simple(begin.collect::<Vec<_>>().join("; ")));
            }

            match &self.view {
                Some(view) => lines.extend(view.lines(&self.tree.sql(values))),
                None => lines.push(self.statement(values, tag)),
            }
            lines.extend(table.map(|table| Line::simple(table.select())));
            match (place, table) {
                (Place::Block(_), _) => lines.push(Line::simple("ROLLBACK")),
                (Place::Autocommit, Some(table)) => lines.push(Line::simple(table.restore())),
                (Place::Autocommit, None) => {}
            }
        }
        lines
    }

    fn statement(&self, values: usize, tag: &str) -> Line {
        if self.protocol == Protocol::Simple {
            return Line::simple(self.tree.sql(values) + tag);
        }
        let (sql, parameters) = self.tree.with_parameters(values);
        let binary = self.protocol == Protocol::Binary;
        Line { sql: sql + tag, bound: Some(BoundParameters { binary, parameters }) }
    }
}

/// Generates a test: either a single statement, or a SELECT, a DELETE and an UPDATE with the same condition. A query
/// may run once more, through a view. `position` numbers the tests of one seed. Each test depends only on `seed` and
/// `position`, so it can be replayed alone.
pub fn cases(schema: &Schema, seed: u64, position: u64) -> Vec<Case> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(position + 1);
    let mut generator = StatementGenerator { rng, schema, relations: 0 };

    let statements = match generator.below(21) {
        0..5 => generator.same_filter_statements(),
        5..10 => vec![(generator.random_query(), None)],
        10 => vec![generator.joined_write()],
        11 => vec![generator.insert()],
        12 => vec![generator.merge()],
        13 => return vec![generator.copy()],
        20 => vec![(generator.small_query(), None)],
        _ => vec![(generator.call(), None)],
    };

    let protocol = generator.pick(&[Protocol::Simple, Protocol::Simple, Protocol::Text, Protocol::Binary]);
    let changes = generator.preceding_writes();
    let mut cases = Vec::new();
    for (tree, writes) in statements {
        let place = match generator.below(10) {
            0..3 => Place::Block(changes.clone()),
            // Prefer a transaction block for writes, because restoring the rows after an autocommit takes longer than
            // ROLLBACK.
            3..9 if writes.is_some() => Place::Block(vec![]),
            _ => Place::Autocommit,
        };
        cases.push(Case { tree, writes, protocol, place, runs: vec![0, 1, 0], source: None, view: None });
    }

    if cases[0].tree.sort == Sort::Query && generator.once_in(VIEW_ODDS) {
        let view = Some(generator.view());
        cases.push(Case { view, protocol: Protocol::Simple, runs: vec![0], ..cases[0].clone() });
    }
    cases
}

impl<'a> StatementGenerator<'a> {
    pub(super) fn pick_table(&mut self) -> &'a Table {
        let tables = &self.schema.tables;
        &tables[self.below(tables.len())]
    }

    /// Picks a table as the statement's only relation. Returns its name and its columns.
    fn pick_target(&mut self) -> (&'static str, Scope) {
        self.relations = 1;
        let table = self.pick_table();
        let name = |text: String, kind| Name { tree: Tree::text(Sort::Value, text), kind, aggregate: false };
        let plain = table.columns.iter().map(|column| name(column.name.to_owned(), column.kind));
        let qualified = table.columns.iter().map(|column| name(format!("{}.{}", table.name, column.name), column.kind));
        (table.name, plain.chain(qualified).collect())
    }

    /// Generates a query that sorts or aggregates a few rows. It selects them by a primary key range, or by an equality
    /// on an indexed column.
    fn small_query(&mut self) -> Tree {
        let table = self.pick_table();
        let indexed = table.columns.iter().find(|column| table.indexed.first() == Some(&column.name));
        let keys = match indexed.filter(|_| self.once_in(2)) {
            Some(column) => Tree::form(Sort::Value, &format!("{} = {{}}", column.name), [self.literal(column.kind)]),
            None => {
                let ends = [self.number_of(&["0", "1", "2", "3"]), self.number_of(&["2", "4", "9"])];
                Tree::form(Sort::Value, "id BETWEEN {} AND {}", ends)
            }
        };

        let [one, other] = [(); 2].map(|()| table.columns[self.below(table.columns.len())].name);
        let [first, second] = [(); 2].map(|()| self.pick(&["", " DESC", " NULLS FIRST", " DESC NULLS LAST"]));
        let aggregate = self.pick(&["count", "sum", "min", "max"]);
        let (list, order) = match self.below(4) {
            0 => (format!("count(*), {aggregate}({one})"), String::new()),
            1 => (format!("DISTINCT {one}, {other}"), format!(" ORDER BY {one}{first}, {other}{second}")),
            2 => (format!("{other} AS {one}, id"), format!(" ORDER BY {}.{one}{first}, id{second}", table.name)),
            _ => (other.to_owned(), format!(" ORDER BY {one}{first}, id{second}")),
        };

        let pages = self.pick(&["", "", " LIMIT 2", " OFFSET 1", " LIMIT 1 OFFSET 2", " LIMIT 0"]);
        Tree::form(Sort::Query, &format!("SELECT {list} FROM {} WHERE {{}}{order}{pages}", table.name), [keys])
    }

    /// Uses one condition in a SELECT, a DELETE and an UPDATE, which must all find the same rows.
    fn same_filter_statements(&mut self) -> Vec<(Tree, Option<&'static str>)> {
        let (table, scope) = self.pick_target();
        let depth = 1 + self.below(MAX_DEPTH);
        let mut condition = self.condition(&scope, depth);
        if self.once_in(5) {
            // Restrict the condition to a key or a range of keys.
            let operator = self.pick(&["=", "=", "<=", ">"]);
            let key = self.number_of(&["1", "2", "3", "4"]);
            condition = Tree::form(Sort::Value, &format!("{{}} AND id {operator} {{}}"), [condition, key]);
        }

        let filter = Tree::list("", 0, [Tree::form(Sort::Part, " WHERE {}", [condition])]);
        let order = Tree::list("", 0, [Tree::text(Sort::Order, " ORDER BY id")]);
        let select = Tree::form(Sort::Query, &format!("SELECT id FROM {table}{{}}{{}}"), [filter.clone(), order]);

        let returning = self.once_in(4).then(|| Tree::text(Sort::Part, " RETURNING id"));
        let returning = Tree::list("", 0, returning);
        let delete =
            Tree::form(Sort::Part, &format!("DELETE FROM {table}{{}}{{}}"), [filter.clone(), returning.clone()]);

        let update = Tree::form(
            Sort::Part,
            &format!("UPDATE {table} SET {{}}{{}}{{}}"),
            [self.assignments(&scope, table), filter, returning],
        );
        vec![(select, None), (delete, Some(table)), (update, Some(table))]
    }

    fn assignments(&mut self, scope: &Scope, table: &str) -> Tree {
        let columns = self.non_key_columns(table);
        let (name, kind) = self.pick(&columns);
        let value = self.value(kind, scope, 1);
        Tree::form(Sort::Part, &format!("{name} = {{}}"), [value])
    }

    /// Returns the table's columns other than `id`.
    fn non_key_columns(&self, table: &str) -> Vec<(&'static str, Kind)> {
        let table = self.schema.tables.iter().find(|candidate| candidate.name == table).expect("a table of the schema");
        table.columns[1..].iter().map(|column| (column.name, column.kind)).collect()
    }

    fn random_query(&mut self) -> Tree {
        let count = 1 + self.below(3);
        let scope = self.pick_target().1;
        self.relations = 0;
        let kinds: Vec<Kind> = (0..count).map(|_| self.kind(&scope)).collect();
        let depth = 1 + self.below(MAX_DEPTH);
        self.query(&kinds, &Scope::new(), depth)
    }

    /// Generates a write with a join: UPDATE … FROM, or DELETE … USING.
    fn joined_write(&mut self) -> (Tree, Option<&'static str>) {
        let (table, target_scope) = self.pick_target();
        let other = self.pick_table();
        let other_name = other.name;
        let key = format!("o.{}", other.columns[0].name);

        let mut scope: Scope = target_scope.into_iter().filter(|name| name.tree.sql(0).contains('.')).collect();
        let columns = self.non_key_columns(other_name);
        scope.extend(columns.into_iter().map(|(name, kind)| Name {
            tree: Tree::text(Sort::Value, format!("o.{name}")),
            kind,
            aggregate: false,
        }));

        let depth = self.below(3);
        let condition = self.condition(&scope, depth);
        // Join on a key, so that each target row matches at most one row. With several matches, the result is
        // unspecified.
        let filter = Tree::form(Sort::Part, &format!(" WHERE {key} = {table}.id AND ({{}})"), [condition]);

        let tree = if self.once_in(2) {
            Tree::form(Sort::Part, &format!("DELETE FROM {table} USING {other_name} o{{}}"), [filter])
        } else {
            let set = self.assignments(&scope, table);
            Tree::form(Sort::Part, &format!("UPDATE {table} SET {{}} FROM {other_name} o{{}}"), [set, filter])
        };
        (tree, Some(table))
    }

    /// Generates an INSERT … SELECT or, if the table has a primary key, possibly an INSERT … ON CONFLICT.
    fn insert(&mut self) -> (Tree, Option<&'static str>) {
        let (table, scope) = self.pick_target();
        let (name, kind) = {
            let columns = self.non_key_columns(table);
            self.pick(&columns)
        };

        let keyed = self.schema.tables.iter().any(|candidate| candidate.name == table && candidate.keyed);
        if !keyed || self.once_in(3) {
            let source = self.pick_table().name;
            let scope: Scope = self
                .non_key_columns(source)
                .into_iter()
                .map(|(name, kind)| Name { tree: Tree::text(Sort::Value, name), kind, aggregate: false })
                .collect();
            let value = self.value(kind, &scope, 1);
            let condition = self.condition(&scope, 2);
            let template = format!("INSERT INTO {table} (id, {name}) SELECT id + 100, {{}} FROM {source} WHERE {{}}");
            return (Tree::form(Sort::Part, &template, [value, condition]), Some(table));
        }

        let qualified: Scope = scope.into_iter().filter(|name| name.tree.sql(0).contains('.')).collect();
        let mut with_excluded = qualified.clone();
        with_excluded.push(Name { tree: Tree::text(Sort::Value, format!("excluded.{name}")), kind, aggregate: false });

        let key = self.number_of(&["1", "2", "3", "50"]);
        let value = self.literal(kind);
        let set = self.value(kind, &with_excluded, 2);
        let mut filter = None;
        if self.once_in(2) {
            let condition = self.condition(&with_excluded, 2);
            filter = Some(Tree::form(Sort::Part, " WHERE {}", [condition]));
        }

        let template = format!(
            "INSERT INTO {table} (id, {name}) VALUES ({{}}, {{}}) ON CONFLICT (id) DO UPDATE SET {name} = {{}}{{}}"
        );
        (Tree::form(Sort::Part, &template, [key, value, set, Tree::list("", 0, filter)]), Some(table))
    }

    /// Generates a MERGE in which each row has at most one join partner.
    fn merge(&mut self) -> (Tree, Option<&'static str>) {
        let (table, target_scope) = self.pick_target();
        let other = self.pick_table();

        let scope: Scope = target_scope.into_iter().filter(|name| name.tree.sql(0).contains('.')).collect();
        let name = |(name, kind): (&str, Kind)| Name {
            tree: Tree::text(Sort::Value, format!("o.{name}")),
            kind,
            aggregate: false,
        };
        let others: Scope = self.non_key_columns(other.name).into_iter().map(name).collect();
        let both: Scope = scope.into_iter().chain(others.clone()).collect();

        let condition = self.condition(&both, 1);
        let set = self.assignments(&both, table);
        let (column, kind) = self.pick(&self.non_key_columns(table));
        let value = self.value(kind, &others, 1);
        let clauses = [
            Tree::form(Sort::Part, " WHEN MATCHED AND {} THEN DELETE", [condition]),
            Tree::form(Sort::Part, " WHEN MATCHED THEN UPDATE SET {}", [set]),
            Tree::form(
                Sort::Part,
                &format!(" WHEN NOT MATCHED THEN INSERT (id, {column}) VALUES (o.id + 100, {{}})"),
                [value],
            ),
        ];

        let template = format!("MERGE INTO {table} USING {} o ON o.id = {table}.id{{}}", other.name);
        (Tree::form(Sort::Part, &template, [Tree::list("", 1, clauses)]), Some(table))
    }

    /// Generates a COPY of a query's result, or a COPY of a table out and back in.
    fn copy(&mut self) -> Case {
        const OPTIONS: [&str; 6] = [
            "(FORMAT text)",
            "(FORMAT csv, HEADER)",
            "(FORMAT csv, DELIMITER ';', NULL 'none', FORCE_QUOTE *)",
            "(FORMAT text, DELIMITER '|', NULL '')",
            "(FORMAT binary)",
            "(FORMAT binary)",
        ];

        let options = self.pick(&OPTIONS);
        let protocol = Protocol::Simple;
        let runs = vec![0];
        if self.once_in(2) {
            let query = self.random_query();
            let tree = Tree::form(Sort::Part, &format!("COPY ({{}}) TO STDOUT {options}"), [query]);
            return Case { tree, writes: None, protocol, place: Place::Autocommit, runs, source: None, view: None };
        }

        let table = self.pick_table().name;
        let tree = Tree::text(Sort::Part, format!("COPY {table} FROM STDIN {options}"));
        let place = Place::Block(vec![format!("DELETE FROM {table}")]);
        let source = Some(format!("COPY {table} TO STDOUT {options}"));
        Case { tree, writes: Some(table), protocol, place, runs, source, view: None }
    }

    /// Generates the writes that a transaction block makes before the statement.
    fn preceding_writes(&mut self) -> Vec<String> {
        let mut changes = Vec::new();
        let schema = self.schema;
        for table in &schema.tables {
            let row = 1 + self.below(5);
            changes.push(match self.below(4) {
                0 => format!("DELETE FROM {} WHERE id = {row}", table.name),
                1 => format!("INSERT INTO {} (id, a) VALUES ({}, {row})", table.name, row + 20),
                2 => format!("UPDATE {} SET a = NULL WHERE id = {row}", table.name),
                _ => format!("UPDATE {} SET a = {row} WHERE id < {row}", table.name),
            });
        }
        changes
    }
}
