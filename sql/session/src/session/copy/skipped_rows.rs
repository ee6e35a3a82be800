//! The lines that COPY FROM skips under ON_ERROR ignore.

use catalog::error::{Severity, SqlError, SqlResult, SqlState};
use copy_format::options::{Tolerance, Verbosity};

/// The skipped lines of one COPY.
pub(super) struct SkippedRows {
    error_tolerance: Option<Tolerance>,
    count: u64,
    /// For each skipped line that has yet to use up its sequence values, the number of unstored rows before it.
    pub positions: Vec<usize>,
}

impl SkippedRows {
    pub fn new(tolerance: Option<Tolerance>) -> Self {
        SkippedRows { error_tolerance: tolerance, count: 0, positions: Vec::new() }
    }

    fn verbosity(&self) -> Verbosity {
        self.error_tolerance.map_or(Verbosity::Silent, |tolerance| tolerance.verbosity)
    }

    /// Counts a line that `error` has refused, and returns `notice` if each line is to be reported. Fails with 22P02
    /// beyond REJECT_LIMIT.
    pub fn add(&mut self, error: &SqlError, notice: String) -> SqlResult<Option<SqlError>> {
        self.count += 1;
        if let Some(limit) =
            self.error_tolerance.and_then(|tolerance| tolerance.limit).filter(|limit| self.count > *limit)
        {
            let message = format!("skipped more than REJECT_LIMIT ({limit}) rows due to data type incompatibility");
            return Err(SqlError::new(SqlState("22P02"), message).with_place(error.place.clone().unwrap_or_default()));
        }

        if self.verbosity() != Verbosity::Verbose {
            return Ok(None);
        }
        Ok(Some(SqlError::notice(Severity::Notice, SqlState::SUCCESS, notice)))
    }

    /// Returns the notice at the end of the COPY, if there is one.
    pub fn summary(&self) -> Option<SqlError> {
        if self.count == 0 || self.verbosity() == Verbosity::Silent {
            return None;
        }

        let subject = if self.count == 1 { "row was" } else { "rows were" };
        let message = format!("{} {subject} skipped due to data type incompatibility", self.count);
        Some(SqlError::notice(Severity::Notice, SqlState::SUCCESS, message))
    }

    /// Removes the values of the skipped lines from `values`, which were drawn for them and the rows together.
    pub fn without_skipped(&self, values: impl IntoIterator<Item = i64>) -> impl Iterator<Item = i64> {
        let mut skipped = self.positions.iter().enumerate().map(|(earlier, rows)| earlier + rows).peekable();
        values.into_iter().enumerate().filter(move |(at, _)| skipped.next_if_eq(at).is_none()).map(|(_, value)| value)
    }
}
