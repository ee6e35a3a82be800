//! Shrinks a test statement and its tables as far as possible, while the two servers still disagree in the same way.

use std::collections::HashSet;

use anyhow::Result;

use super::{
    answer::{Answer, Class, compare},
    pair::ServerPair,
    schema::{Schema, Table},
    statement::{Case, Place, Protocol},
};

/// The maximum number of smaller statements tried for one difference. PostgreSQL rejects most of them at once.
const MAX_TRIES: usize = 600;

impl ServerPair {
    /// Returns whether the two servers still disagree on `case` in the way that `class` describes. FlareDB is not run
    /// if PostgreSQL's answer alone makes such a mismatch impossible.
    async fn still_disagree(&mut self, case: &Case, schema: &Schema, class: &Class) -> bool {
        let lines = self.lines(case, schema);
        let postgres = self.postgres.run(&lines, &self.encoder).await;
        let refused = postgres.iter().any(|answer| matches!(answer, Answer::Refused(..)));
        let excluded = match class {
            Class::Taken(_) | Class::State(..) => !refused,
            // An unexpected FlareDB error (`Broken`) is possible whatever PostgreSQL answers, so FlareDB must be run.
            Class::Broken(_) => false,
            _ => refused,
        };
        if excluded {
            return false;
        }
        let flaredb = self.flaredb.run(&lines, &self.encoder).await;
        compare(&lines, &postgres, &flaredb).as_ref() == Some(class)
    }

    /// Returns the smallest case found that still shows the difference.
    pub async fn shrink(&mut self, case: Case, schema: &Schema, class: &Class) -> Case {
        let case = self.simplify(case, schema, class).await;
        let case = self.shrink_tree(case, schema, class).await;
        // Try again to simplify how the case is run. The shrunk statement may no longer need the repeated executions,
        // the extended protocol or the transaction block.
        self.simplify(case, schema, class).await
    }

    /// Tries to reproduce the mismatch with fewer executions, a simpler wire protocol, and a smaller transaction block
    /// or none.
    async fn simplify(&mut self, mut case: Case, schema: &Schema, class: &Class) -> Case {
        for runs in [vec![0], vec![1], vec![0, 1], vec![1, 0]] {
            if runs.len() < case.runs.len() {
                self.try_simplify_case(&mut case, schema, class, |case| case.runs = runs).await;
            }
        }

        for protocol in [Protocol::Simple, Protocol::Text] {
            if case.protocol != Protocol::Simple && case.protocol != protocol {
                self.try_simplify_case(&mut case, schema, class, |case| case.protocol = protocol).await;
            }
        }

        let Place::Block(changes) = case.place.clone() else { return case };
        if !changes.is_empty() {
            self.try_simplify_case(&mut case, schema, class, |case| case.place = Place::Block(vec![])).await;
        }
        if case.writes.is_none() {
            self.try_simplify_case(&mut case, schema, class, |case| case.place = Place::Autocommit).await;
        }

        for at in (0..changes.len()).rev() {
            if let Place::Block(left) = &case.place
                && at < left.len()
            {
                let mut fewer = left.clone();
                fewer.remove(at);
                self.try_simplify_case(&mut case, schema, class, |case| case.place = Place::Block(fewer)).await;
            }
        }
        case
    }

    async fn try_simplify_case(
        &mut self,
        case: &mut Case,
        schema: &Schema,
        class: &Class,
        change: impl FnOnce(&mut Case),
    ) {
        let mut simpler = case.clone();
        change(&mut simpler);
        if self.still_disagree(&simpler, schema, class).await {
            *case = simpler;
        }
    }

    async fn shrink_tree(&mut self, mut case: Case, schema: &Schema, class: &Class) -> Case {
        let mut tried = HashSet::new();
        'smaller: loop {
            for cut in case.tree.cuts() {
                let smaller = Case { tree: case.tree.cut(&cut), ..case.clone() };
                if tried.len() == MAX_TRIES {
                    return case;
                }
                if tried.insert((smaller.tree.sql(0), smaller.tree.sql(1)))
                    && self.still_disagree(&smaller, schema, class).await
                {
                    case = smaller;
                    continue 'smaller;
                }
            }
            return case;
        }
    }

    /// Removes tables, columns, indexes and rows as long as the two servers still disagree on `case`. Returns the
    /// resulting schema, which is left in place on both servers.
    pub async fn shrink_tables(&mut self, case: &Case, schema: &Schema, class: &Class) -> Result<Schema> {
        let sql: String = case.lines(schema, "").into_iter().map(|line| line.sql).collect();
        let named = |name: &str| sql.split(|letter: char| !letter.is_ascii_alphanumeric()).any(|word| word == name);
        let mut smallest = schema.clone();
        smallest.tables.retain(|table| named(table.name));

        // Try without indexes and without the columns that the statement does not name. Most mismatches do not need
        // them.
        let bare = |table: &mut Table| {
            table.indexed.clear();
            for at in (1..table.columns.len()).rev() {
                if !named(table.columns[at].name) {
                    table.remove_column(at);
                }
            }
        };
        self.try_simplify_tables(&mut smallest, case, class, |tables| tables.iter_mut().for_each(bare)).await?;

        for at in 0..smallest.tables.len() {
            for index in (0..smallest.tables[at].indexed.len()).rev() {
                let change = |tables: &mut [Table]| drop(tables[at].indexed.drain(index..=index));
                self.try_simplify_tables(&mut smallest, case, class, change).await?;
            }

            let mut width = smallest.tables[at].rows.len();
            while width > 0 {
                for from in (0..smallest.tables[at].rows.len()).step_by(width).rev() {
                    let to = (from + width).min(smallest.tables[at].rows.len());
                    let change = |tables: &mut [Table]| drop(tables[at].rows.drain(from..to));
                    self.try_simplify_tables(&mut smallest, case, class, change).await?;
                }
                width /= 2;
            }
        }

        self.create(&smallest).await?;
        Ok(smallest)
    }

    async fn try_simplify_tables(
        &mut self,
        schema: &mut Schema,
        case: &Case,
        class: &Class,
        change: impl FnOnce(&mut [Table]),
    ) -> Result<()> {
        let mut smaller = schema.clone();
        change(&mut smaller.tables);
        self.create(&smaller).await?;
        if self.still_disagree(case, &smaller, class).await {
            *schema = smaller;
        }
        Ok(())
    }
}
