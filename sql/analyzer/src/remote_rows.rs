//! The statements by which a subscription writes the rows of its publisher.
//!
//! They are ordinary SQL over the relation [`REMOTE_ROWS`], whose rows the caller supplies as COPY FROM does. As in
//! PostgreSQL's apply worker, no rules apply, and an UPDATE may assign an identity column. The caller checks the
//! privileges on the table, and needs none on a schema. Functions still need EXECUTE.

use pg::tree::{Column, CteRef, Relation};

use crate::Analyzer;

/// The name under which a subscription's statement reads the publisher's rows.
pub const REMOTE_ROWS: &str = "remote";

impl Analyzer<'_> {
    /// Makes the statement one of a subscription, in which [`REMOTE_ROWS`] has these columns.
    #[must_use]
    pub fn with_remote_rows(mut self, columns: Vec<Column>) -> Self {
        self.remote_columns = Some(columns);
        self
    }

    pub(crate) fn is_of_subscription(&self) -> bool {
        self.remote_columns.is_some()
    }

    /// Returns the publisher's rows, if the unqualified `name` stands for them.
    pub(crate) fn remote_rows_named(&self, name: &str) -> Option<Relation> {
        if name != REMOTE_ROWS || self.source.stored.is_some() {
            return None;
        }

        let columns = self.remote_columns.clone()?;
        let origins = vec![None; columns.len()];
        let cte = Some(CteRef { name: pg::COPY_ROWS.to_owned(), origins, transition: true, ..CteRef::default() });
        Some(Relation { columns, cte, name: name.to_owned(), ..Relation::default() })
    }
}
