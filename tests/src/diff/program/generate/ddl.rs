//! Changes of the schema and of settings in the middle of a program.

use super::{Effect, Feature, Generator, RelationKind, Tree};

impl Generator {
    /// Generates SET TIME ZONE. `scope` is `LOCAL ` or empty.
    pub(super) fn set_time_zone(&self, scope: &str) -> Tree {
        sql!("SET {}TIME ZONE '{}'", scope, self.pick(&["UTC", "Asia/Tokyo", "America/Chicago"]))
            .with(Effect::ChangesResolution)
    }

    /// Generates a SET of the time zone, role or search path, if the program has the matching feature.
    pub(super) fn set_statement(&self, in_block: bool) -> Option<Tree> {
        let scope = if in_block && self.chance(40) { "LOCAL " } else { "" };
        choose!(self;
            1 => None,
            9 if self.has_feature(Feature::TimeZones) => Some(self.set_time_zone(scope)),
            9 if self.has_feature(Feature::Roles) => Some(sql!("SET {}ROLE {}", scope, self.pick(&["alice", "bob", "alice", "NONE"]))),
            9 if self.has_feature(Feature::Namesakes) =>
                Some(sql!("SET {}search_path = {}", scope, self.pick(&["app, public", "app, public", "public, app", "public"]))),
        )
    }

    /// Generates statements that create a table, function or domain under a name that is already in use. Earlier
    /// definitions and statements may then resolve to the new object.
    pub(super) fn shadowing_object(&self) -> Vec<Tree> {
        let name = self.pick_table().name;
        let table = |schema: &str| {
            let copy = format!("{schema}.{name}");
            let prefix = if schema == "app" { "TABLE app." } else { "TEMP TABLE " };
            let mut statements = vec![sql!("CREATE {}{} (LIKE public.{} INCLUDING ALL)", prefix, &name, &name)];
            statements.push(self.initial_rows(&copy));
            if self.has_feature(Feature::Roles) {
                statements.push(sql!("GRANT ALL ON {} TO alice, bob", &copy));
            }
            statements
        };
        let function = |signature: &str, result: &str| {
            sql!("CREATE FUNCTION {} IMMUTABLE {}", signature, self.function_body(result))
        };

        let has_functions = self.has_feature(Feature::PureFunctions);
        choose!(self;
            6 => table("app"),
            1 => table("pg_temp"),
            1 => vec![function("public.upper(varchar) RETURNS text", "'bad'::text")],
            6 if has_functions => {
                let signature = self.pick(&["public.weight(int)", "app.weight(bigint)", "app.weight(int)"]);
                vec![function(&format!("{signature} RETURNS int"), self.pick(&["2", "$1::int * 9"]))]
            },
            3 if has_functions =>
                vec![function(self.pick(&["public.norm(varchar) RETURNS text", "app.norm(text) RETURNS text"]), "$1 || '!'")],
            2 if has_functions => vec![
                sql!("ALTER FUNCTION public.weight(bigint) RENAME TO weight{}", self.next_serial()),
                function("public.weight(bigint) RETURNS int", "$1::int * 5"),
            ],
            1 if self.has_feature(Feature::Domains) => vec![sql!("CREATE DOMAIN app.amount AS int CHECK (VALUE > 2)")],
        )
    }

    /// Generates statements that store the rows of a table as values in `other`, and change their type.
    fn row_type_column(&self, table: &str, other: &str) -> Vec<Tree> {
        vec![
            sql!("CREATE TABLE public.{} AS SELECT x AS was FROM public.{} x", other, table),
            sql!("ALTER TABLE public.{} ADD {} int", table, other),
            sql!("SELECT (was).id, (was).{} FROM public.{} ORDER BY 1", other, other),
            sql!("ALTER TABLE public.{} DROP {}", table, other),
            sql!("DROP TABLE public.{}", other),
        ]
    }

    /// Generates one schema change. If it would make most later statements fail, statements that undo or repair it
    /// follow.
    pub(super) fn schema_change(&self) -> Vec<Tree> {
        let table = self.pick_table();
        let name = &table.name;
        let other = format!("other{}", self.next_serial());
        choose!(self;
            10 => vec![sql!("ALTER TABLE {} {}", name, self.random_list(", ", 2, || self.alter_action()))],
            3 => vec![self.create_index()],
            1 => self.row_type_column(name, &other),
            1 => vec![sql!("REINDEX TABLE {}", name).with(Effect::Reindexes(table.table))],
            2 => vec![
                sql!("TRUNCATE {}{}", self.name_with_only(&table), self.maybe(60, || " CASCADE")).with(Effect::Rewrites),
                self.initial_rows(name),
            ],
            2 => [("u", &other[..]), ("n", "u"), (&other[..], "n")]
                .map(|(from, to)| sql!("ALTER TABLE {} RENAME {} TO {}", name, from, to)).to_vec(),
            2 => vec![
                sql!("ALTER TABLE {} RENAME TO {}", name, &other),
                sql!("CREATE TABLE public.{} (LIKE {} INCLUDING ALL)", name, &other),
                self.initial_rows(name),
            ],
            2 => vec![
                sql!("CREATE TABLE {} (LIKE {} INCLUDING ALL)", &other, name),
                sql!("DROP TABLE {}{}", name, self.maybe(30, || " CASCADE")),
                sql!("ALTER TABLE {} RENAME TO {}", &other, name),
            ],
            1 => vec![sql!("ALTER TABLE {} DROP s{}", name, self.maybe(30, || " CASCADE")), sql!("ALTER TABLE {} ADD s text", name)],
            1 => vec![sql!("CREATE {} {} AS {}", self.pick(&["TABLE", "MATERIALIZED VIEW"]), &other, self.select("x.*".into(), 0))],
            1 if self.has_feature(Feature::PureFunctions) => vec![sql!("DROP FUNCTION norm(text){}", self.maybe(30, || " CASCADE"))],
            1 => self.auxiliary_object(name, &other),
            2 if self.has_feature(Feature::Domains) => vec![sql!("ALTER DOMAIN amount SET DEFAULT {}", self.constant("n"))],
            3 if self.has_feature(Feature::ForeignKeys) => {
                let add = |key| sql!("ALTER TABLE {} ADD CONSTRAINT {}_ref {}", name, name, key);
                let drop = sql!("ALTER TABLE {} DROP CONSTRAINT IF EXISTS {}_ref", name, name);
                [drop].into_iter().chain(self.foreign_key(table.table).map(add)).collect()
            },
            2 if self.has_feature(Feature::Roles) => vec![self.create_policy(&table)],
            3 if self.has_feature(Feature::Roles) =>
                vec![sql!("REVOKE {} ON {} FROM alice", self.pick(&["SELECT", "INSERT", "UPDATE", "DELETE"]), self.pick_relation().name)],
            9 if !self.partition_bounds.is_empty() => self.reattach_partition(),
            6 if self.has_feature(Feature::Inheritance) && table.kind == RelationKind::Table =>
                vec![sql!("CREATE {}TABLE {} () INHERITS ({})", self.maybe(60, || "TEMP "), &other, name), self.initial_rows(&other)],
        )
    }

    /// Generates statements that create a cast, a statistics object, a text search configuration or a large object, and
    /// use it on a table.
    fn auxiliary_object(&self, table: &str, other: &str) -> Vec<Tree> {
        choose!(self;
            1 => vec![sql!("CREATE STATISTICS public.{} ON id, n FROM {}", other, table)],
            1 => vec![
                sql!("CREATE TYPE public.{} AS (n int)", other),
                sql!("CREATE FUNCTION public.to_{}(int) RETURNS public.{} RETURN ROW($1)::public.{}", other, other, other),
                sql!("CREATE CAST (int AS public.{}) WITH FUNCTION public.to_{}(int) AS ASSIGNMENT", other, other),
                sql!("CREATE TABLE public.{}_rows AS SELECT x.n::int::public.{} AS pair FROM {} x", other, other, table),
                sql!("INSERT INTO public.{}_rows SELECT DISTINCT x.n::int FROM {} x", other, table),
                sql!("SELECT * FROM public.{}_rows ORDER BY 1", other),
            ],
            1 => vec![
                sql!("CREATE TEXT SEARCH CONFIGURATION public.{} (COPY = english)", other),
                sql!("CREATE INDEX ON {} (to_tsvector('public.{}', s))", table, other),
                sql!("DROP TEXT SEARCH CONFIGURATION public.{}{}", other, self.maybe(70, || " CASCADE")),
            ],
            1 => vec![sql!("SELECT lo_get(lo_from_bytea(0, int8send(x.id))) FROM {} x ORDER BY 1", table)],
        )
    }

    fn alter_action(&self) -> Tree {
        let column = self.pick(&self.writable_columns()[3..]);
        choose!(self;
            3 => sql!("ADD c{} {} DEFAULT {}", self.next_serial(), self.column_type(column), self.constant(column)),
            3 => sql!("ALTER {} SET DEFAULT {}", column, self.constant(column)),
            1 => sql!("ALTER {} DROP DEFAULT", column),
            1 => sql!("ALTER {} {} NOT NULL", column, self.pick(&["SET", "DROP"])),
            2 => sql!("ALTER n TYPE {}{}", self.pick(&["int", "smallint"]), self.maybe(60, || sql!(" USING {}", self.integer_expression(""))))
                .with(Effect::Rewrites),
            3 => sql!("ADD {}{}", self.check_constraint(), self.maybe(25, || " NOT VALID")),
            1 => sql!("DROP CONSTRAINT IF EXISTS valid"),
            1 => sql!("ADD UNIQUE (id, n)"),
            1 => sql!("ADD EXCLUDE USING gist (numrange(id, id + 1.5) WITH &&) WHERE (n = {}) DEFERRABLE", self.constant("n")),
            2 if self.has_feature(Feature::Triggers) => sql!("{} TRIGGER USER", self.pick(&["DISABLE", "ENABLE"])),
            2 if self.has_feature(Feature::Roles) => sql!(self.pick(&["OWNER TO alice", "FORCE ROW LEVEL SECURITY"])),
        )
    }

    /// Detaches a partition, changes it, and attaches it again.
    fn reattach_partition(&self) -> Vec<Tree> {
        let (parent, name, bound) = self.pick(&self.partition_bounds);
        let change = choose!(self;
            1 => sql!("ALTER TABLE {} DROP CONSTRAINT IF EXISTS valid, ADD CONSTRAINT valid {}", &name, self.check_constraint()),
            1 => sql!("INSERT INTO {} (id, ref, n) VALUES ({}, {}, 1)", &name, self.constant("id"), self.constant("ref")),
            1 => self.write_statement(),
        );
        let attach = sql!("ALTER TABLE {} ATTACH PARTITION {} {}", &parent, &name, bound);
        vec![
            sql!("ALTER TABLE {} DETACH PARTITION {}", &parent, &name).with(Effect::Detaches(name.to_string())),
            change,
            attach,
        ]
    }
}
