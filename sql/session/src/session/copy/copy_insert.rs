//! COPY FROM through the executor. The rows are spooled as they arrive, and one INSERT reads them all at the end. So,
//! as in PostgreSQL, statement triggers fire once, AFTER triggers see all rows, and rules do not apply.

use std::sync::Arc;

use analyzer::{Analyzer, CopyFrom};
use catalog::{
    Table,
    error::{SqlError, SqlResult, sql_error},
    types::{Datum, FormatSettings, values},
};
use copy_format::{CopyStatement, columns_of};
use executor::plan_cache::CachedQuery;
use parking_lot::Mutex;
use pg::{CallScope, Value};
use table::{expression::Expression, spill::RowStore};

use super::state::CopyInsert;
use crate::session::{Session, SessionView, audit::AuditAs, query::QueryOptions};

/// Compiles COPY's condition for testing rows as they arrive, so that `pg_stat_progress_copy` need not wait for the
/// INSERT. Returns `None` if the condition needs a default, or if evaluating it twice could have an effect.
fn compile_condition(condition: &str, table: &Table, copied: &[usize]) -> Option<Expression> {
    let compiled = Expression::check(condition, table).ok()?;
    let is_repeatable = !compiled.is_volatile() && !compiled.calls_users();
    let needs_default = compiled.columns().any(|at| !copied.contains(&at));
    (is_repeatable && !needs_default).then_some(compiled)
}

impl CopyInsert {
    /// Prepares the INSERT, so that errors in the WHERE clause are reported before any row is read.
    pub fn new(view: &SessionView<'_>, table: &Table, copy: &CopyStatement) -> SqlResult<Self> {
        let columns = columns_of(table, &copy.what.columns)?;
        let rows = RowStore::new(&view.transaction.spill);
        let compiled_condition =
            copy.what.condition.as_deref().and_then(|condition| compile_condition(condition, table, &columns));
        let mut insert = CopyInsert {
            table: Arc::clone(table),
            column_positions: columns,
            where_clause: copy.what.parsed_condition.clone(),
            rows,
            compiled_condition,
            accepted_rows: 0,
            excluded_rows: 0,
            has_default_by_column: copy.layout.default.as_ref().map(|_| Vec::new()),
            on_error_skipped_count: copy.layout.tolerance.map(|_| 0),
        };

        let has_rows = false;
        let (_, has_defaults) = insert.analyze_insert(view, has_rows)?;
        insert.has_default_by_column = insert.has_default_by_column.and(Some(has_defaults));
        Ok(insert)
    }

    /// Counts an input row as accepted or excluded, unless only the INSERT can tell which it is.
    pub fn count(&mut self, row: &[Datum], settings: &FormatSettings) {
        // Flags after the values mark the columns that take their default, which only the INSERT computes.
        let has_marker = row[self.column_positions.len()..].iter().any(|flag| matches!(flag, Datum::Bool(true)));
        let Some(condition) = self.compiled_condition.as_ref().filter(|_| !has_marker) else {
            self.accepted_rows += u64::from(self.where_clause.is_none());
            return;
        };

        let mut table_row = vec![Datum::Null; self.table.columns.len()];
        for (at, datum) in self.column_positions.iter().zip(row) {
            table_row[*at] = datum.clone();
        }
        match condition.eval(&table_row, settings) {
            Ok(Datum::Bool(true)) => self.accepted_rows += 1,
            Ok(_) => self.excluded_rows += 1,
            // The INSERT reports the error.
            Err(_) => {}
        }
    }

    /// Buffers one input row for the INSERT. Fails with 22P04 if it asks for a default that its column lacks, and with
    /// 53100 if the buffer spills to a full disk.
    pub fn push(&mut self, row: &[Datum]) -> SqlResult<()> {
        let typed = row.iter().zip(&self.column_positions);
        let typed = typed.map(|(datum, at)| values::value(datum, self.table.columns[*at].column_type));
        let mut stored_row = typed.collect::<SqlResult<Vec<_>>>()?;

        // With the option DEFAULT, a flag for each column follows the values. With ON_ERROR, the skip flag comes last.
        let flags = row[self.column_positions.len()..].iter().map(|flag| matches!(flag, Datum::Bool(true)));
        for ((is_marked, has_default), at) in
            flags.zip(self.has_default_by_column.iter().flatten()).zip(&self.column_positions)
        {
            if is_marked && !has_default {
                return Err(sql_error!(BAD_COPY_FILE_FORMAT, "unexpected default marker in COPY data")
                    .with_detail(format!("Column \"{}\" has no default value.", self.table.columns[*at].name)));
            }
            stored_row.push(Value::Bool(is_marked));
        }

        stored_row.extend(self.on_error_skipped_count.map(|_| Value::Bool(false)));
        self.rows.push(&stored_row)
    }

    /// Buffers a line that ON_ERROR skips.
    pub fn push_skipped(&mut self) -> SqlResult<()> {
        self.on_error_skipped_count = self.on_error_skipped_count.map(|count| count + 1);
        let mut stored_row =
            vec![Value::Null; self.column_positions.len() + self.has_default_by_column.as_ref().map_or(0, Vec::len)];
        stored_row.push(Value::Bool(true));
        self.rows.push(&stored_row)
    }

    /// Runs the INSERT, and returns the number of rows that it has stored.
    pub fn run(self, session: &mut Session) -> SqlResult<u64> {
        // Analyse again if the catalog changes during the wait for the table locks.
        let has_rows = true;
        let mut query = self.analyze_insert(&session.view(), has_rows)?.0;
        while !session.transaction().lock_query_tables(&query)? {
            query = self.analyze_insert(&session.view(), has_rows)?.0;
        }

        let received_rows = self.rows.len() as u64 - self.on_error_skipped_count.unwrap_or(0);
        let scope = CallScope::of_copy(Arc::new(Mutex::new(self.rows)));
        let options = QueryOptions { scope, audit_as: AuditAs::Logged, ..QueryOptions::default() };
        let count = session.start_query(&query, Vec::new(), options).and_then(|mut running| {
            running.fetch_rows(session, |_, _| Ok(true))?;
            // AFTER triggers see the final progress.
            let writes = &running.executor.state.writes;
            session.backend.set_copied_rows(writes.row_count, received_rows.saturating_sub(writes.input_rows));
            running.finish(session)
        });

        session.transaction().return_unused_sequence_values().and(count.map_err(SqlError::without_position))
    }

    /// Returns the INSERT, and with the option DEFAULT whether each copied column has a default.
    fn analyze_insert(&self, view: &SessionView<'_>, has_rows: bool) -> SqlResult<(Arc<CachedQuery>, Vec<bool>)> {
        let table = &self.table;
        let catalog = view.snapshot();
        let session_snapshot = view.session_snapshot();
        let number = |column: &usize| table.visible().take_while(|(at, _)| at != column).count() as i16 + 1;
        let copy = CopyFrom {
            table: table.id,
            columns: &Vec::from_iter(self.column_positions.iter().map(number)),
            condition: self.where_clause.as_ref().map(|(condition, _)| condition),
            has_default_flags: self.has_default_by_column.is_some(),
            has_skip_flag: self.on_error_skipped_count.is_some(),
            has_rows,
        };

        let text = self.where_clause.as_ref().map_or("COPY", |(_, text)| text);
        let analyzed = Analyzer::new(&catalog.shared(), &session_snapshot).copy_from(&copy);
        let (analysis, has_defaults) = analyzed.map_err(|error| SqlError::located(error, text))?;
        let statement = analysis.into_single()?;
        statement.check_privileges()?;
        Ok((CachedQuery::new(statement, text.into(), &catalog)?, has_defaults))
    }
}
