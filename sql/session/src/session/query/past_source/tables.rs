//! Tables of the past in a statement of the present.
//!
//! ```text
//!   open_past_tables    loads each time once, describes the tables, checks and logs the columns that the statement uses
//!   fetch_past          for a PastScan: SELECT columns FROM table WHERE keys, in the past, a batch at a time
//! ```
//!
//! The query of the past is an ordinary one of a transaction AS OF SYSTEM TIME. So it has that transaction's privileges,
//! policies, plans and replicas, and the statement gets only rows that it could have selected there.

use std::{collections::BTreeSet, sync::Arc};

use analyzer::PastInput;
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    types::PgType,
};
use executor::{backend::PastCursor, plan_cache::CachedQuery};
use gateway::thread;
use pg::{
    Catalog, ParsedStatement, Value,
    operators::Strategy,
    parse::past_clause::PastClause,
    quoted,
    tree::{self, Column, PastColumn, PastTable},
};
use planner::plan::{PastKey, PastScan, PastTest};
use syntax::{AsOfTime, Command, PastTime, as_of_scope};

use super::{moment::Moment, types::is_same_type};
use crate::session::{
    Session,
    audit::AuditAs,
    protocol::output::RowBuffer,
    query::running::{QueryOptions, RunningQuery},
    state::PreparedStatement,
    transaction::as_of::explain_missing_table,
};

/// The rows of a scan's first batch. Each further one may have twice as many, so that a LIMIT reads little in vain.
const FIRST_BATCH_ROWS: usize = 16;
/// The most rows of a batch. [`RowBuffer`] bounds its bytes.
const MAX_BATCH_ROWS: usize = 4096;

/// The [`PastTable::source`].
struct Source {
    moment: Arc<Moment>,
    /// The table as an item of FROM.
    from: String,
    /// Its columns, as they were.
    columns: Vec<Column>,
}

/// The [`PastCursor::state`].
struct Reading {
    query: Arc<CachedQuery>,
    /// `None` at the end of the rows.
    running: Option<RunningQuery>,
    batch_rows: usize,
}

fn source_of(table: &PastTable) -> SqlResult<&Source> {
    table.source.downcast_ref().ok_or_else(|| SqlError::internal("a table of the past has no source"))
}

/// Returns the query for the columns at these positions, and for the rows that `keys` select.
fn select_text(table: &PastTable, columns: impl Iterator<Item = usize>, keys: &[PastKey]) -> SqlResult<String> {
    let name = |at: usize| quoted(&table.columns[at].column.name);
    let mut sql = format!("SELECT {} FROM {}", Vec::from_iter(columns.map(name)).join(", "), source_of(table)?.from);

    let mut numbers = 1..;
    for (at, key) in keys.iter().enumerate() {
        let (operator, quantifier) = match key.test {
            PastTest::Compare(Strategy::Less) => ("<", ""),
            PastTest::Compare(Strategy::LessOrEqual) => ("<=", ""),
            PastTest::Compare(Strategy::Equal) | PastTest::OneOf => ("=", ""),
            PastTest::Compare(Strategy::GreaterOrEqual) => (">=", ""),
            PastTest::Compare(Strategy::Greater) => (">", ""),
            PastTest::Compare(Strategy::NotEqual) => ("<>", ""),
            PastTest::ElementOf => ("=", "ANY"),
        };
        let test =
            |number: usize| format!("{} OPERATOR(pg_catalog.{operator}) {quantifier}(${number})", name(key.column));
        let tests = Vec::from_iter(numbers.by_ref().take(key.values.len()).map(test));
        sql += &format!(" {} ({})", if at == 0 { "WHERE" } else { "AND" }, tests.join(" OR "));
    }
    Ok(sql)
}

/// Notes which of a table's `columns` begin its key or an index.
fn note_indexes(columns: &mut [PastColumn], table: &TableDescriptor) {
    for (column, (at, _)) in columns.iter_mut().zip(table.visible()) {
        let mut first_columns = table.indexes.iter().filter_map(|index| index.columns.first());
        column.is_indexed = table.key.first() == Some(&at) || first_columns.any(|first| first.at == at);
    }
}

/// Notes which `columns` are the primary key. GROUP BY relies on these being a whole key that holds at every moment, so
/// a deferrable one does not count.
fn note_primary_key(columns: &mut [PastColumn], table: &pg::catalog::Relation) {
    let Some(key) = table.primary_key().filter(|key| !key.is_deferrable) else { return };
    for (attnum, column) in (1_i16..).zip(columns) {
        column.is_in_primary_key = key.keys.iter().any(|part| part.column == attnum);
    }
}

/// Returns the tables of the past that a statement reads, each with the positions of the columns that it uses.
fn used_columns(statement: &PreparedStatement) -> Vec<(Arc<PastTable>, BTreeSet<usize>)> {
    let mut used = Vec::new();
    for query in statement.plan.queries() {
        tree::visit_queries(query.statement().query(), &mut |query| {
            for relation in &query.relations {
                let Some(table) = relation.past() else { continue };
                let selected = &relation.permissions.selected;
                let is_used = |at: &usize| selected.contains(&0) || selected.contains(&(*at as i16 + 1));
                let entry = (Arc::clone(table), (0..table.columns.len()).filter(is_used).collect());
                if !used.contains(&entry) {
                    used.push(entry);
                }
            }
        });
    }
    used
}

impl Session {
    /// Analyses a query or a write whose tables have AS OF SYSTEM TIME, and also returns these tables. The result holds
    /// their snapshots. With `is_planned` they get estimates, which needs the session's thread.
    pub(super) async fn analyze_with_past_tables(
        &mut self,
        parsed: ParsedStatement,
        declared: &[PgType],
        is_planned: bool,
    ) -> SqlResult<(PreparedStatement, PastInput)> {
        let sql = parsed.source().0.to_owned();

        let mut moments: Vec<(PastTime, Arc<Moment>)> = Vec::new();
        let mut tables = Vec::new();
        for clause in parsed.past_clauses() {
            let time = AsOfTime::of(clause, &parsed)?;
            let meaning = time.parse(&self.state.settings.format)?;
            let moment = match moments.iter().find(|(known, _)| *known == meaning) {
                Some((_, moment)) => Arc::clone(moment),
                None => Arc::new(self.open_moment(&time).await?),
            };
            moments.push((meaning, Arc::clone(&moment)));

            match self.within(&moment, |session| session.describe_past_table(clause, &sql, &moment, is_planned)) {
                Ok(table) => tables.push(Arc::new(table)),
                // The analyser says that the clause cannot stand there.
                Err(error)
                    if error.sqlstate == SqlState::UNDEFINED_TABLE
                        && as_of_scope::names_with_query(&parsed, clause) => {}
                Err(error) if error.sqlstate == SqlState::UNDEFINED_TABLE => {
                    let before = sql.get(..clause.table.location as usize).unwrap_or_default();
                    return Err(explain_missing_table(error).with_position(before.chars().count() as u32 + 1));
                }
                Err(error) => return Err(error),
            }
        }

        let input = PastInput::Tables(tables.into());
        let command = Command::OverPast(Arc::new(parsed), input.clone());
        Ok((self.preparer().analyze_and_plan_command(sql, command, declared.to_vec())?, input))
    }

    /// Like [`Self::analyze_with_past_tables`], for a statement that is about to run. Fails with 42501 if it uses a
    /// column whose past the role may not read, and with 42704 if its collation is gone. Logs the reads.
    pub(super) async fn open_past_tables(
        &mut self,
        parsed: ParsedStatement,
        declared: &[PgType],
    ) -> SqlResult<(PreparedStatement, PastInput)> {
        thread::enter().await?;
        let is_planned = true;
        let (statement, input) = self.analyze_with_past_tables(parsed, declared, is_planned).await?;

        for (table, columns) in used_columns(&statement) {
            let Source { moment, columns: old_columns, .. } = source_of(&table)?;
            let sql = select_text(&table, columns.iter().copied(), &[])?;
            self.within(moment, |session| {
                let query = moment.analyze(&sql, Vec::new(), |_| {})?;
                if session.is_audited() {
                    session.audit_query(&query, &AuditAs::Nested(statement.sql.clone()))?;
                }
                Ok(())
            })?;

            // Under another collation, a comparison would find other rows.
            for at in columns {
                moment.types.collation_successor(old_columns[at].collation)?;
            }
        }
        Ok((statement, input))
    }

    /// Looks the table of a clause of `sql` up in the open transaction, which is that of `moment`.
    fn describe_past_table(
        &mut self,
        clause: &PastClause,
        sql: &str,
        moment: &Arc<Moment>,
        is_planned: bool,
    ) -> SqlResult<PastTable> {
        let written = &clause.table;
        let parts = [&written.catalogname, &written.schemaname, &written.relname].into_iter().flatten();
        let name = Vec::from_iter(parts.map(|part| quoted(part))).join(".");
        let from = if written.inh { name } else { format!("ONLY {name}") };

        let mut found = None;
        let query = moment.analyze(&format!("SELECT FROM {from}"), Vec::new(), |query| {
            found = query.relations.first().cloned();
        })?;
        let relation = found.ok_or_else(|| SqlError::internal("a table of the past was not analysed"))?;
        // The past takes no locks, but this refuses temporary tables.
        self.state.transaction.try_fast_path_lock(&query.locks, &moment.catalog, &self.catalog)?;
        let rows = if is_planned { self.plan_query(&query, &[])?.root.estimate.rows } else { 0.0 };

        let mut columns = Vec::from_iter(relation.columns.iter().map(|column| moment.types.table_column(column)));
        if let Some(table) = moment.catalog.by_id(relation.oid) {
            note_indexes(&mut columns, table);
        }

        let names: &dyn Catalog = &*moment.catalog;
        if let Some(table) = names.relation(relation.oid) {
            note_primary_key(&mut columns, &table);
        }

        let schema = names.relation(relation.oid).and_then(|table| names.schema(table.namespace));
        Ok(PastTable {
            location: written.location,
            schema: schema.map(|schema| schema.name.clone()).unwrap_or_default(),
            name: relation.name,
            time: sql[clause.time.clone()].to_owned(),
            columns,
            rows,
            source: Arc::new(Source { moment: Arc::clone(moment), from, columns: relation.columns }),
        })
    }

    /// See [`executor::backend::Backend::fetch_past`].
    pub(crate) fn fetch_past(&mut self, scan: &PastScan, cursor: &mut PastCursor) -> SqlResult<(usize, Vec<Value>)> {
        let Source { moment, columns: old_columns, .. } = source_of(&scan.table)?;
        let RowBuffer { count, mut values, .. } =
            self.within(moment, |session| session.next_batch_of_past(scan, moment, cursor))?;

        let present = self.snapshot();
        for (place, (_, at)) in scan.columns.iter().enumerate() {
            let PastColumn { column, is_text, .. } = &scan.table.columns[*at];
            if !is_same_type(column.ty, moment.types.present(), &present) {
                return Err(SqlError::unsupported("changing a type while a statement reads its values in the past"));
            }

            for value in values.iter_mut().skip(place).step_by(scan.columns.len()).filter(|_| *is_text) {
                let old_value = std::mem::replace(value, Value::Null);
                *value = moment.types.text_in_present(old_value, old_columns[*at].ty, column.ty)?;
            }
        }
        Ok((count, values))
    }

    /// Returns the next rows of `scan` in the open transaction, which is that of `moment`.
    fn next_batch_of_past(
        &mut self,
        scan: &PastScan,
        moment: &Moment,
        cursor: &mut PastCursor,
    ) -> SqlResult<RowBuffer> {
        if cursor.state.is_none() {
            let sql = select_text(&scan.table, scan.columns.iter().map(|(_, at)| *at), &scan.keys)?;
            let types = scan.keys.iter().flat_map(|key| &key.values).map(|value| value.expr().ty).collect();
            let query = moment.analyze(&sql, types, |_| {})?;
            cursor.state = Some(Box::new(Reading { query, running: None, batch_rows: 0 }));
        }
        let reading = cursor.state.as_mut().and_then(|state| state.downcast_mut::<Reading>());
        let reading = reading.ok_or_else(|| SqlError::internal("a scan of the past has another's state"))?;

        if let Some(parameters) = cursor.restart.take() {
            let options = QueryOptions { audit_as: AuditAs::Logged, ..QueryOptions::default() };
            reading.running = Some(self.start_query(&reading.query, parameters, options)?);
            reading.batch_rows = FIRST_BATCH_ROWS;
        }

        let mut batch = RowBuffer::default();
        let Some(running) = &mut reading.running else { return Ok(batch) };
        let is_exhausted = running.fetch_rows(self, |executor, _| {
            Ok(batch.push(executor.row().cloned()) && batch.count < reading.batch_rows)
        })?;
        if is_exhausted {
            reading.running = None;
        }
        reading.batch_rows = (2 * reading.batch_rows).min(MAX_BATCH_ROWS);
        Ok(batch)
    }
}
