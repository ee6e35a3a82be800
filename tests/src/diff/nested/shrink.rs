//! Shrinks a statement and the rows of its tables, while a backend still differs from the reference in the same way.

use std::collections::HashSet;

use anyhow::Result;

use super::{
    backends::{Backend, Sessions},
    generate::Statement,
    tables::Table,
};
use crate::diff::answer::{Answer, Class, compare};

/// The greatest number of smaller statements that are tried for one difference. The reference rejects most at once.
const MAX_TRIES: usize = 1500;

/// How the answer of one backend differs from that of the reference.
pub struct Difference {
    /// The backend whose answers count as right.
    pub reference: Backend,
    /// The backend that differs.
    pub backend: Backend,
    /// The way in which it differs.
    pub class: Class,
}

/// Returns how `answer` differs from `expected`, if it does.
pub fn classify(statement: &Statement, expected: &Answer, answer: &Answer) -> Option<Class> {
    let line = statement.lines("").swap_remove(usize::from(statement.is_write));
    compare(&[line], std::slice::from_ref(expected), std::slice::from_ref(answer))
}

impl Difference {
    async fn is_shown_by(&self, sessions: &mut Sessions, statement: &Statement) -> bool {
        let expected = sessions.answer(self.reference, statement).await;
        if !matches!(expected, Answer::Rows(..)) {
            return false;
        }
        let answer = sessions.answer(self.backend, statement).await;
        classify(statement, &expected, &answer).as_ref() == Some(&self.class)
    }

    /// Returns the smallest statement found that still shows the difference.
    pub async fn shrink_statement(&self, sessions: &mut Sessions, mut statement: Statement) -> Statement {
        let mut tried_texts = HashSet::new();
        let mut first_cut = 0;

        // After a successful cut, go on with the cuts that remove less. The earlier cuts have just failed, and get
        // another try only when the list ends.
        loop {
            let mut cuts = Vec::from_iter(statement.tree.cuts().into_iter().enumerate());
            let start = first_cut.min(cuts.len());
            cuts.rotate_left(start);

            let mut smaller = None;
            for (at, cut) in cuts {
                let candidate = Statement { tree: statement.tree.cut(&cut), is_write: statement.is_write };
                if tried_texts.len() < MAX_TRIES
                    && tried_texts.insert(candidate.tree.sql(0))
                    && self.is_shown_by(sessions, &candidate).await
                {
                    first_cut = at / 2;
                    smaller = Some(candidate);
                    break;
                }
            }

            let Some(smaller) = smaller else { return statement };
            statement = smaller;
        }
    }

    /// Removes the rows of `tables` that the difference does not need. The servers are left with the remaining rows.
    pub async fn shrink_rows(
        &self,
        sessions: &mut Sessions,
        statement: &Statement,
        tables: &mut [Table],
    ) -> Result<()> {
        for table in tables {
            let mut width = table.rows.len();
            while width > 0 {
                for from in (0..table.rows.len()).step_by(width).rev() {
                    let mut smaller = table.clone();
                    smaller.rows.drain(from..(from + width).min(table.rows.len()));
                    sessions.fill(std::slice::from_ref(&smaller)).await?;
                    if self.is_shown_by(sessions, statement).await {
                        *table = smaller;
                    }
                }
                width /= 2;
            }
            sessions.fill(std::slice::from_ref(&*table)).await?;
        }
        Ok(())
    }
}
