//! Generates the random queries of a test program. Their main relation has the alias `x`.

use super::{Effect, Feature, Generator, Relation, RelationKind, Tree};

impl Generator {
    /// A relation's name, sometimes qualified with its schema.
    pub(super) fn relation_name(&self, relation: &Relation) -> Tree {
        let schema = self.maybe(self.percent_if_enabled(Feature::Namesakes, 8), || "public.");
        let name = sql!("{}{}", schema, &relation.name).with(Effect::Uses(relation.name.clone()));
        if relation.kind == RelationKind::Partition { name.with(Effect::NamesPartition) } else { name }
    }

    /// A relation's name, sometimes with ONLY.
    pub(super) fn name_with_only(&self, relation: &Relation) -> Tree {
        let percent =
            if relation.kind == RelationKind::Table { self.percent_if_enabled(Feature::Inheritance, 30) } else { 0 };
        sql!("{}{}", self.maybe(percent, || "ONLY "), self.relation_name(relation))
    }

    pub(super) fn read_source(&self, relation: &Relation) -> Tree {
        self.name_with_only(relation).with(Effect::Reads(relation.table))
    }

    /// Returns whether `id` is unique in the relation.
    pub(super) fn has_unique_id(&self, relation: &Relation) -> bool {
        relation.unique_columns.contains(&"id") && !self.has_feature(Feature::Inheritance)
    }

    pub(super) fn filter(&self) -> Tree {
        self.maybe(85, || sql!(" WHERE {}", self.condition("x.")))
    }

    /// An ORDER BY without ties between different rows.
    pub(super) fn total_order(&self, relation: &Relation) -> Tree {
        let rest = if self.has_unique_id(relation) {
            String::new()
        } else {
            format!(", x.{}", self.writable_columns()[1..].join(", x."))
        };
        sql!(" ORDER BY {}x.id{}{}", self.maybe(20, || "x.n, "), self.maybe(20, || " DESC"), rest)
    }

    pub(super) fn limit(&self, relation: &Relation) -> Tree {
        sql!("{} LIMIT {}", self.total_order(relation), self.random_between(1, 2))
    }

    pub(super) fn locking_clause(&self, relation: &Relation) -> Tree {
        let policy = choose!(self;
            5 => sql!(""),
            1 => sql!(" NOWAIT").or(""),
            3 => sql!(" SKIP LOCKED").with(Effect::SkipsLocked(relation.table)).or(""),
        );
        let mode = self.pick(&["UPDATE", "UPDATE", "NO KEY UPDATE", "SHARE", "KEY SHARE"]);
        sql!(" FOR {} OF x{}", mode, policy).with(Effect::Locks(relation.table))
    }

    /// A select list or RETURNING list.
    pub(super) fn select_list(&self) -> Tree {
        self.random_list(", ", 2, || {
            choose!(self;
                6 => "x.*".into(),
                4 => "x.id, x.n".into(),
                2 => sql!("{} AS i", self.integer_expression("x.")),
                1 => sql!("{} AS t", self.text_expression("x.")),
                1 => sql!("{} AS q", self.scalar_subquery("x.")),
                1 => sql!("{} AS e", self.xml_subquery("x.")),
                3 if self.has_feature(Feature::TimeZones) => "x.at::text AS local".into(),
                3 if self.has_feature(Feature::Json) => self.json_subquery("x."),
                1 if self.has_feature(Feature::Domains) && self.has_feature(Feature::PureFunctions) => "(make_pair(x.n)).b".into(),
                4 if self.has_feature(Feature::VolatileFunctions) => sql!("{} AS v", self.volatile_call("x.id".into())),
            )
        })
    }

    /// Generates a SELECT from one relation. `locking` is the probability, in percent, of a locking clause such as FOR
    /// UPDATE.
    pub(super) fn select(&self, outputs: Tree, locking: u32) -> Tree {
        let relation = self.pick_relation();
        let limit = self.maybe(30, || self.limit(&relation));
        let lock = self.maybe(locking, || self.locking_clause(&relation));
        sql!("SELECT {} FROM {} x{}{}{}", outputs, self.read_source(&relation), self.filter(), limit, lock)
    }

    pub(super) fn query(&self) -> Tree {
        let relation = self.pick_relation();
        let source = self.read_source(&relation);
        let locking = self.percent_if_enabled(Feature::Locking, 65);
        choose!(self;
            14 => self.select(self.select_list(), locking),
            3 => sql!(
                "SELECT x.id, x.n, j.id, j.s FROM {} x {}JOIN {} j ON j.id = x.{}{}{}",
                source, self.maybe(40, || "LEFT "), self.read_source(&self.pick_relation()), self.pick(&["id", "ref", "u"]),
                self.filter(), self.maybe(locking, || self.locking_clause(&relation)),
            ),
            3 => sql!(
                "SELECT x.n AS a, x.{} AS b, count(*), sum(x.id) FROM {} x{} GROUP BY {}",
                self.pick(&["n", "ref", "s"]), source, self.filter(), self.pick(&["a, b", "1, 2", "a, ROLLUP (b)", "CUBE (a, b)"]),
            ),
            1 => sql!("SELECT x.id, {} OVER (PARTITION BY x.ref ORDER BY x.id) FROM {} x", self.pick(&["rank()", "sum(x.n)"]), source),
            1 => sql!(
                "({}) {} ({})",
                self.select("x.id".into(), 0), self.pick(&["UNION", "EXCEPT", "INTERSECT ALL"]), self.select("x.ref".into(), 0),
            ),
            1 => self.invariant_query(source),
            2 if self.has_feature(Feature::VolatileFunctions) => sql!(
                "SELECT EXISTS (SELECT FROM {} x WHERE {} > 0)", source, sql!("note(1)").or("1"),
            ).with(Effect::FirstRowOnly),
        )
    }

    /// Generates a query that joins a non-deterministic WITH query to itself. Its result is deterministic only if the
    /// WITH query is evaluated once, which is what it tests.
    fn invariant_query(&self, source: Tree) -> Tree {
        let values = choose!(self;
            1 => sql!("SELECT DISTINCT x.id AS v FROM {} x LIMIT 2", source),
            1 => sql!("SELECT (random() * 3)::int AS v FROM {} x GROUP BY 1", source),
            1 => sql!("SELECT (SELECT gen_random_uuid()::text WHERE x.id = x.id) AS v FROM {} x WHERE x.id < 9", source),
        );
        sql!("WITH m AS MATERIALIZED ({}) SELECT count(*) = (SELECT count(*) FROM m) FROM m JOIN m o USING (v)", values)
    }
}
