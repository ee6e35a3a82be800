//! Generates random statements that write rows. The target table has the alias `x`. The argument `input` names a WITH
//! query with the columns `id` and `n`.

use super::{Effect, Feature, Generator, Relation, Tree};
use crate::diff::program::step::{Action, Step};

impl Generator {
    /// Generates a data-modifying statement that returns no rows.
    pub(super) fn write_statement(&self) -> Tree {
        choose!(self;
            10 => self.modify(&self.pick_relation(), None),
            3 if self.has_feature(Feature::Merge) => self.merge(),
            3 if self.has_feature(Feature::WritingWith) => self.data_modifying_cte(false),
        )
    }

    /// Generates a random query or data-modifying statement.
    pub(super) fn statement(&self) -> Tree {
        choose!(self;
            9 => self.write_statement(),
            3 => sql!(
                "{}{}", self.modify(&self.pick_relation(), None), sql!(" RETURNING {}", self.select_list()).or(""),
            ),
            5 => self.query(),
            3 if self.has_feature(Feature::Locking) => self.select(self.select_list(), 100),
            1 if self.has_feature(Feature::WritingWith) => self.data_modifying_cte(true),
            4 if !self.routines.is_empty() => self.routine_call(),
        )
    }

    fn modify(&self, target: &Relation, input: Option<&str>) -> Tree {
        choose!(self;
            4 => self.insert(target, input),
            5 => {
                let (rows, row) = self.target_rows("FROM", input);
                sql!("UPDATE {} x SET {}{}", self.name_with_only(target), self.assignments(row), rows)
                    .with(Effect::Writes(target.table))
            },
            2 => sql!("DELETE FROM {} x{}", self.name_with_only(target), self.target_rows("USING", input).0)
                .with(Effect::Writes(target.table)),
        )
    }

    /// Generates the join and WHERE clauses of an UPDATE or DELETE; `keyword` is FROM or USING. Also returns the table
    /// alias (`x.` or `j.`) whose columns the SET list may read.
    fn target_rows(&self, keyword: &str, input: Option<&str>) -> (Tree, &'static str) {
        let other = self.pick_relation();
        let column = self.pick(&["id", "id", "ref"]);
        let with = input.unwrap_or_default();
        choose!(self;
            10 => (sql!(" WHERE {}", self.condition("x.")), "x."),
            2 => (
                sql!(" {} {} j WHERE j.id = x.{} AND {}", keyword, self.read_source(&other), column, self.condition("j.")).or(""),
                if self.has_unique_id(&other) { "j." } else { "x." },
            ),
            2 if self.has_feature(Feature::Locking) => {
                let limit = sql!("{} LIMIT 1", self.total_order(&other));
                let lock = self.locking_clause(&other).or("");
                let query = sql!("SELECT x.id FROM {} x{}{}{}", self.read_source(&other), self.filter(), limit, lock);
                (sql!(" WHERE x.id = {}", sql!("({})", query).or("1")), "x.")
            },
            20 if input.is_some() => (sql!(" WHERE x.{} IN (SELECT id FROM {})", column, with).or(""), "x."),
            8 if input.is_some() => (sql!(" {} {} WHERE {}", keyword, with, self.condition("x.")).or(""), "x."),
        )
    }

    fn some_columns(&self) -> Vec<&'static str> {
        self.writable_columns().into_iter().filter(|column| *column == "id" || self.chance(65)).collect()
    }

    fn insert(&self, target: &Relation, input: Option<&str>) -> Tree {
        let is_upsert = self.chance(self.percent_if_enabled(Feature::Upserts, 60));
        let columns = self.some_columns();
        let value = |column: &&str| match *column {
            "id" if self.chance(if is_upsert { 55 } else { 8 }) => self.likely_key(),
            "u" if is_upsert && self.chance(20) => self.likely_key(),
            _ => self.new_value(column),
        };
        let row = || sql!("({})", Tree::list(", ", columns.len(), columns.iter().map(value)));

        let offset = if is_upsert { self.random_between(0, 2) } else { self.next_serial() };
        let other = self.pick_relation();
        let rows = choose!(self;
            7 => sql!("({}) VALUES {}", columns.join(", "), self.random_list(", ", 3, row)),
            2 => sql!(
                "(id, ref, n, s) SELECT x.id + {}, x.ref, {}, x.s FROM {} x{}{}",
                offset, self.integer_expression("x."), self.read_source(&other), self.filter(), self.total_order(&other),
            ),
            1 => sql!("(id, n) SELECT i + {}, {} FROM generate_series(1, 3) i", offset, self.new_value("n")),
            14 if input.is_some() => sql!(
                "(id, {}) SELECT id + {}, id FROM {} ORDER BY id", self.pick(&["ref", "n"]), offset, input.unwrap_or_default(),
            ).or("(id) VALUES (1)"),
        );

        let conflict = if is_upsert { self.on_conflict(target).or("") } else { sql!("") };
        sql!("INSERT INTO {} AS x {}{}", self.relation_name(target), rows, conflict).with(Effect::Writes(target.table))
    }

    fn on_conflict(&self, target: &Relation) -> Tree {
        choose!(self;
            2 => sql!(if target.has_deferrable_key { "" } else { " ON CONFLICT DO NOTHING" }),
            1 if !target.unique_columns.is_empty() => sql!(" ON CONFLICT ({}) DO NOTHING", self.pick(&target.unique_columns)),
            4 if !target.unique_columns.is_empty() => sql!(
                " ON CONFLICT ({}) DO UPDATE SET {}{}",
                self.pick(&target.unique_columns), self.assignments(self.pick(&["x.", "excluded."])),
                self.maybe(25, || sql!(" WHERE {}", self.predicate("x."))),
            ),
        )
    }

    fn merge(&self) -> Tree {
        let target = self.pick_stored_relation();
        let guard = |row| sql!(" AND {}", self.predicate(row));
        let arms = [
            sql!("WHEN MATCHED{} THEN {}", guard("x."), self.pick(&["DELETE", "DELETE", "DO NOTHING"])),
            sql!("WHEN MATCHED{} THEN UPDATE SET {}", self.maybe(30, || guard("j.")), self.assignments("j.")),
            sql!(
                "WHEN NOT MATCHED{} THEN INSERT (id, ref, n) VALUES (j.id, j.ref, {})",
                self.maybe(30, || guard("j.")),
                self.new_value("n"),
            ),
        ];
        let left_out = self.random_between(0, 4) as usize;
        let arms = arms.into_iter().enumerate().filter(|(at, _)| *at != left_out).map(|(_, arm)| arm);

        let outputs = sql!("x.id + {} AS {}", self.random_between(0, 3), self.writable_columns().join(", x."));
        let source = sql!("SELECT {} FROM {} x{}", outputs, self.read_source(&self.pick_relation()), self.filter());
        sql!(
            "MERGE INTO {} x USING ({}) j ON x.id = j.id {}",
            self.name_with_only(&target),
            source,
            Tree::list(" ", 1, arms)
        )
        .with(Effect::Writes(target.table))
    }

    fn data_modifying_cte(&self, returns_rows: bool) -> Tree {
        let mut parts = Vec::new();
        let mut input = None;
        for name in &["w1", "w2"][..self.pick(&[1, 1, 1, 2])] {
            let target = self.pick(&self.relations);
            let part = sql!("{} RETURNING x.id, x.n", self.modify(&target, input));
            parts.push(sql!("{} AS ({})", name, part.or("SELECT 1 AS id, 1 AS n")));
            input = Some(*name);
        }
        let main = if returns_rows {
            sql!("SELECT w1.*, x.n FROM w1 LEFT JOIN {} x USING (id)", self.read_source(&self.pick_relation()))
        } else {
            self.modify(&self.pick_relation(), input)
        };
        sql!("{}{}", sql!("WITH {} ", Tree::list(", ", 1, parts)).or(""), main.or("SELECT 1"))
    }

    pub(super) fn copy(&self, session: char, target: &Relation) -> Step {
        let columns = self.some_columns();
        let field = |column: &&str| format!("\"{}\"", self.datum(column, self.chance(90)).replace('"', "\"\""));
        let lines =
            Vec::from_iter((0..self.random_between(1, 3)).map(|_| Vec::from_iter(columns.iter().map(field)).join(",")));
        let filter = self.maybe(10, || sql!(" WHERE id % 2 = 0"));
        let tree =
            sql!("COPY {} ({}) FROM STDIN (FORMAT csv){}", self.relation_name(target), columns.join(", "), filter);
        Step { session, action: Action::Copy(lines.join(";")), tree: tree.with(Effect::Writes(target.table)) }
    }
}
