//! The first part of a program: types, tables with their rows, indexes, views and policies.

use super::{Effect, Feature, Generator, Relation, RelationKind, TABLES_MAX, TableId, Tree};

/// The number of rows in a large table. FlareDB plans differently above 1,000 rows and 1 MiB, and these 1 kB rows
/// exceed both.
const LARGE_ROWS: u32 = 1_100;

/// Adds one object to the schema.
type ObjectGenerator = fn(&mut Generator);

/// The clause of a collated column or index key. There is only one, so that two columns never conflict.
const COLLATE: &str = " COLLATE \"en-x-icu\"";

impl Generator {
    pub(super) fn create_schema_objects(&mut self) {
        if self.has_feature(Feature::Namesakes) {
            self.emit("CREATE SCHEMA app");
        }
        if self.has_feature(Feature::TimeZones) {
            self.emit(self.set_time_zone(""));
        }
        if self.has_feature(Feature::Sequences) {
            self.emit("CREATE SEQUENCE seq");
        }

        self.add_immutable_functions();
        if self.has_feature(Feature::Namesakes) && self.chance(70) {
            self.emit("SET search_path = app, public");
        }
        if self.has_feature(Feature::Triggers)
            || self.has_feature(Feature::VolatileFunctions)
            || self.has_feature(Feature::Routines)
        {
            self.emit("CREATE TABLE public.log (source text, detail text)");
        }

        let tables =
            if self.has_feature(Feature::ForeignKeys) { self.pick(&[2, 2, TABLES_MAX]) } else { self.pick(&[1, 2]) };
        for table in 0..tables {
            self.create_table(table);
        }
        if self.has_feature(Feature::VolatileFunctions) {
            self.add_volatile_functions();
        }

        let makers: [(Feature, ObjectGenerator); 6] = [
            (Feature::Indexes, |generator| generator.emit(generator.create_index())),
            (Feature::Views, Generator::create_view),
            (Feature::Views, Generator::write_through_rule),
            (Feature::Triggers, Generator::create_trigger),
            (Feature::Routines, Generator::create_routine),
            (Feature::Roles, Generator::enable_row_security),
        ];
        for (feature, make) in makers {
            for _ in 0..self.percent_if_enabled(feature, self.pick(&[1, 2, 2, 3])) {
                self.focus_table = self.pick(&self.relations).table;
                make(self);
            }
        }

        if self.has_feature(Feature::Roles) {
            self.emit("GRANT ALL ON ALL TABLES IN SCHEMA public TO alice, bob");
            self.emit(sql!(
                "GRANT ALL ON SCHEMA public{} TO alice, bob",
                self.maybe(self.percent_if_enabled(Feature::Namesakes, 100), || ", app")
            ));
        }
    }

    pub(super) fn column_type(&self, column: &str) -> &'static str {
        match column {
            "s" => "text",
            "at" => "timestamptz",
            "doc" => "jsonb",
            "pair" => "pair",
            _ => "int",
        }
    }

    fn column_definition(&self, column: &str) -> Tree {
        let is_domain = column == "n" && self.chance(self.percent_if_enabled(Feature::Domains, 70));
        let type_name = if is_domain { sql!("amount").or("int") } else { self.column_type(column).into() };
        let default = self
            .maybe(if ["id", "u"].contains(&column) { 0 } else { 40 }, || sql!(" DEFAULT {}", self.constant(column)));
        let collation = self.maybe(if column == "s" { 25 } else { 0 }, || COLLATE);
        let not_null = self.maybe(if column == "n" { 8 } else { 0 }, || " NOT NULL");
        sql!("{} {}{}{}{}", column, type_name, collation, default, not_null)
    }

    /// Generates a CHECK constraint that the initial rows satisfy. A constraint that tests `current_user` always
    /// accepts the superuser, so that the final integrity check passes.
    pub(super) fn check_constraint(&self) -> Tree {
        let condition = choose!(self;
            3 => sql!("n BETWEEN 0 AND {}", self.random_between(5, 12)),
            2 => sql!("{} < {}", self.integer_expression(""), self.random_between(9, 40)),
            1 => sql!("lower({}) <> 'bad'", self.text_expression("")),
            4 if self.has_feature(Feature::PureFunctions) => sql!("weight(n) BETWEEN 0 AND {}", self.random_between(6, 12)),
            5 if self.has_feature(Feature::TimeZones) => sql!("at >= '2024-01-01'"),
            3 if self.has_feature(Feature::Roles) => sql!("current_user = 'postgres' OR {}", self.predicate("")),
        );
        sql!("CHECK ({})", condition)
    }

    fn deferral(&self) -> &'static str {
        self.pick(&[" DEFERRABLE", " DEFERRABLE INITIALLY DEFERRED"])
    }

    /// A foreign key to an earlier table or to the table itself, if one of them has a key.
    pub(super) fn foreign_key(&self, child: TableId) -> Option<Tree> {
        let last = if self.chance(15) { child } else { child.checked_sub(1)? };
        let is_parent =
            |relation: &&Relation| relation.table <= last && relation.name == format!("t{}", relation.table);
        let parents =
            Vec::from_iter(self.relations.iter().filter(is_parent).filter(|parent| !parent.unique_columns.is_empty()));
        let nearest = *parents.last()?;
        let parent = if self.chance(70) { nearest } else { self.pick(&parents) };
        let actions = ["CASCADE", "CASCADE", "CASCADE", "CASCADE", "SET NULL", "SET DEFAULT", "RESTRICT"];
        let action = |event| self.maybe(75, || format!(" ON {event} {}", self.pick(&actions)));
        let key = if self.chance(70) { parent.unique_columns[0] } else { self.pick(&parent.unique_columns) };
        let clauses = sql!("{}{}{}", action("DELETE"), action("UPDATE"), self.maybe(15, || self.deferral()));
        Some(sql!("FOREIGN KEY (ref) REFERENCES {} ({}){}", &parent.name, key, clauses))
    }

    fn create_table(&mut self, table: TableId) {
        let is_partitioned = self.chance(self.percent_if_enabled(Feature::Partitions, 65));
        let kind = if is_partitioned { RelationKind::PartitionedTable } else { RelationKind::Table };
        let mut relation =
            Relation { name: format!("t{table}"), table, kind, unique_columns: Vec::new(), has_deferrable_key: false };

        let mut elements =
            Vec::from_iter(self.writable_columns().into_iter().map(|column| self.column_definition(column)));
        if self.chance(12) {
            elements.push(sql!("g int GENERATED ALWAYS AS ({}) STORED", self.integer_expression("")));
        }
        let is_large = self.has_feature(Feature::LargeTable) && table == 0;
        if is_large {
            elements.push(sql!("pad text"));
        }

        for (column, constraint, percent) in
            [("id", "PRIMARY KEY", 88), ("u", "UNIQUE", if is_partitioned { 0 } else { 45 })]
        {
            if self.chance(percent) {
                let deferral = if self.chance(5) { self.deferral() } else { "" };
                if deferral.is_empty() {
                    relation.unique_columns.push(column);
                } else {
                    relation.has_deferrable_key = true;
                }
                elements.push(sql!("{} ({}){}", constraint, column, deferral));
            }
        }

        self.relations.push(relation.clone());
        if self.chance(45) {
            elements.push(sql!("CONSTRAINT valid {}", self.check_constraint()));
        }
        if self.has_feature(Feature::ForeignKeys) {
            elements.extend(self.foreign_key(table).map(|key| sql!("CONSTRAINT {}_ref {}", &relation.name, key)));
        }

        let definition = sql!("CREATE TABLE public.{} ({})", &relation.name, Tree::list(", ", 1, elements));
        if is_partitioned {
            self.create_partitions(&relation, definition)
        } else {
            self.emit(definition)
        }

        self.emit(self.initial_rows(&relation.name));
        if is_large {
            let rows =
                sql!("SELECT i, i, i % 5, 'a', repeat('x', 1000) FROM generate_series(1001, {}) i", 1000 + LARGE_ROWS);
            self.emit(sql!("INSERT INTO t0 (id, u, n, s, pad) {}", rows));
            self.emit("ANALYZE t0");
        }

        if !is_partitioned && self.chance(self.percent_if_enabled(Feature::Inheritance, 75)) {
            let name = format!("{}_child", relation.name);
            self.emit(sql!(
                "CREATE TABLE public.{} ({}) INHERITS ({})",
                &name,
                self.maybe(40, || "extra int DEFAULT 7"),
                &relation.name
            ));
            self.emit(self.initial_rows(&name));
            self.relations.push(Relation {
                name,
                table,
                kind: RelationKind::InheritanceChild,
                unique_columns: Vec::new(),
                has_deferrable_key: false,
            });
        }
    }

    fn create_partitions(&mut self, parent: &Relation, definition: Tree) {
        let (key, bounds) = choose!(self;
            3 => ("RANGE (id)", ["FOR VALUES FROM (MINVALUE) TO (3)", "FOR VALUES FROM (3) TO (5000)"]),
            2 => ("LIST (id)", ["FOR VALUES IN (1, 2, 11)", "DEFAULT"]),
            1 => ("HASH (id)", ["FOR VALUES WITH (MODULUS 2, REMAINDER 0)", "FOR VALUES WITH (MODULUS 2, REMAINDER 1)"]),
            9 if parent.unique_columns.is_empty() => ("LIST (n)", ["FOR VALUES IN (0, 1, NULL)", "DEFAULT"]),
            30 if parent.unique_columns.is_empty() && self.has_feature(Feature::TimeZones) =>
                ("RANGE (at)", ["FOR VALUES FROM ('2024-01-01') TO ('2024-01-02')", "DEFAULT"]),
        );
        self.emit(sql!("{} PARTITION BY {}", definition, key));
        for (at, bound) in bounds.into_iter().enumerate() {
            let name = format!("{}_p{at}", parent.name);
            self.emit(sql!("CREATE TABLE public.{} PARTITION OF {} {}", &name, &parent.name, bound));
            self.partition_bounds.push((parent.name.clone(), name.clone(), bound));
            self.relations.push(Relation { name, kind: RelationKind::Partition, ..parent.clone() });
        }
    }

    pub(super) fn initial_rows(&self, name: &str) -> Tree {
        let columns = self.writable_columns();
        let row = |id: u32| {
            let value =
                |column: &&str| if ["id", "u"].contains(column) { id.to_string() } else { self.literal(column, true) };
            sql!("({})", Vec::from_iter(columns.iter().map(value)).join(", "))
        };
        let mut rows = Vec::from_iter((1..=self.random_between(3, 5)).map(row));
        if self.chance(10) {
            rows.reverse();
        }
        sql!("INSERT INTO {} ({}) VALUES {}", name, columns.join(", "), Tree::list(", ", 1, rows))
    }

    pub(super) fn create_index(&self) -> Tree {
        let key = || {
            choose!(self;
                4 => sql!("{}{}", self.pick(&["n", "ref", "s", "u"]), self.maybe(20, || " DESC")),
                2 => sql!("({})", self.integer_expression("")),
                1 => sql!("({}){}", self.text_expression(""), self.maybe(30, || COLLATE)),
            )
        };
        let (unique, keys) = choose!(self;
            6 => (self.maybe(30, || "UNIQUE "), sql!("({})", self.random_list(", ", 2, key))),
            2 if self.has_feature(Feature::Json) => (sql!(""), sql!("USING gin (doc)")),
        );
        let predicate = self.maybe(40, || sql!(" WHERE {}", self.predicate("")));
        sql!("CREATE {}INDEX ON {} {}{}", unique, self.pick_stored_relation().name, keys, predicate)
    }

    /// Creates a view whose INSTEAD rule has a RETURNING list, and writes through it once. The view is then dropped,
    /// because MERGE, ON CONFLICT and writes in WITH cannot name it.
    fn write_through_rule(&mut self) {
        if !self.chance(30) {
            return;
        }

        let base = self.pick_table();
        let name = format!("r{}", self.next_serial());
        let (event, action, write) = match self.pick(&[0, 1]) {
            0 => {
                ("UPDATE", format!("UPDATE {} x SET n = new.n", base.name), format!("UPDATE {name} x SET n = x.n + 1"))
            }
            _ => ("DELETE", format!("DELETE FROM {} x", base.name), format!("DELETE FROM {name} x")),
        };
        // The rows that meet this condition are alike in the view, so the order of the join cannot matter.
        let condition = "x.id = old.id AND x.n = old.n";
        let rule = format!("CREATE RULE write AS ON {event} TO {name} DO INSTEAD {action} WHERE {condition}");

        let view = sql!("CREATE VIEW public.{} AS SELECT x.id, x.n FROM {} x", &name, &base.name);
        self.emit(view.with(Effect::Defines(name.clone())));
        self.emit(sql!("{} RETURNING x.id, x.n + 1", &rule).with(Effect::Uses(name.clone())));
        self.emit(
            sql!("{} WHERE x.id < {} RETURNING x.id, x.n", &write, self.pick(&["2", "5"]))
                .with(Effect::Uses(name.clone())),
        );
        self.emit(sql!("DROP VIEW {}", &name).with(Effect::Uses(name)));
    }

    fn create_view(&mut self) {
        let base = self.pick_relation();
        let name = format!("v{}", self.next_serial());
        let options =
            self.maybe(25, || sql!(" WITH ({})", self.pick(&[sql!("security_barrier"), sql!("security_invoker")])));
        let condition = if self.chance(65) { self.predicate("x.").or("true") } else { self.condition("x.") };
        let check = self.maybe(25, || sql!(" WITH {} CHECK OPTION", self.pick(&["LOCAL", "CASCADED"])));
        let query = sql!("SELECT x.* FROM {} x WHERE {}", self.name_with_only(&base), condition);
        self.emit(
            sql!("CREATE VIEW public.{}{} AS {}{}", &name, options, query, check).with(Effect::Defines(name.clone())),
        );
        self.relations.push(Relation { name, kind: RelationKind::View, ..base });
    }

    fn enable_row_security(&mut self) {
        let table = self.pick_table();
        self.emit(sql!("ALTER TABLE {} ENABLE ROW LEVEL SECURITY", &table.name));
        self.emit(self.create_policy(&table));
    }

    pub(super) fn create_policy(&self, table: &Relation) -> Tree {
        // A row security policy may query only the first table, `t0`, and that table's own policies query none.
        // Policies that refer to each other in a cycle would be an error.
        let condition = || {
            choose!(self;
            3 => self.predicate(""),
            2 => sql!("current_user = 'alice' OR {}", self.predicate("")),
            4 if table.table > 0 => sql!("ref IN (SELECT y.id FROM t0 y WHERE {})", self.predicate("y.")).with(Effect::Reads(0)),
        ).or("true")
        };

        let clauses = choose!(self;
            7 => sql!("USING ({}){}", condition(), self.maybe(50, || sql!(" WITH CHECK ({})", condition()))),
            2 => sql!("FOR {} USING ({})", self.pick(&["SELECT", "UPDATE", "DELETE"]), condition()),
            1 => sql!("AS RESTRICTIVE TO bob USING ({})", condition()),
        );
        sql!("CREATE POLICY policy{} ON {} {}", self.next_serial(), &table.name, clauses)
            .with(Effect::AttachesTo(table.table))
    }
}
