//! COPY FROM through the executor. The rows are spooled as they arrive, and one INSERT reads them all at the end. So,
//! as in PostgreSQL, statement triggers fire once, AFTER triggers see all rows, and rules do not apply.

use std::{borrow::Cow, sync::Arc};

use catalog::{
    CatalogSnapshot, Table, analyzer_catalog,
    error::{SqlError, SqlResult, SqlState},
    name::quoted,
    types::{Datum, FormatSettings, values},
};
use copy_format::columns_of;
use executor::plan_cache::CachedQuery;
use parking_lot::Mutex;
use pg::{
    CallScope, Statement, Value,
    tree::{Expr, ExprKind},
};
use syntax::CopyStatement;
use table::{expression::Expression, spill::RowStore};

use crate::session::{Session, SessionView, query::QueryOptions};

/// The alias of the copied rows in the INSERT.
const ALIAS: &str = "copied";

/// A COPY FROM that runs as one INSERT in the executor, with the rows that it has received so far.
pub(crate) struct CopyInsert {
    table: Table,
    /// The positions of the copied columns.
    columns: Vec<usize>,
    /// The condition of COPY's WHERE clause.
    condition: Option<String>,
    /// The number of characters before the condition in the statement.
    condition_at: usize,
    rows: RowStore,
    /// The condition, if [`compile_condition`] can compile it.
    compiled_condition: Option<Expression>,
    /// The number of received rows that are known to pass the condition.
    pub accepted_rows: u64,
    /// The number of received rows that are known to fail the condition.
    pub excluded_rows: u64,
    /// With the option DEFAULT, whether each copied column has a default.
    has_defaults: Option<Vec<bool>>,
    /// With ON_ERROR ignore, the number of skipped lines. They are among `rows`, because they use up sequence values.
    skipped_rows: Option<u64>,
}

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
        let (columns, rows) =
            (columns_of(table, &copy.what.columns)?, RowStore::new(&view.transaction.cumulative.spill));
        let (condition, condition_at) = (copy.what.condition.clone(), copy.what.condition_at);
        let preview = condition.as_deref().and_then(|condition| compile_condition(condition, table, &columns));
        let (table, accepted_rows, excluded_rows) = (Arc::clone(table), 0, 0);
        let mut insert = CopyInsert {
            table,
            columns,
            condition,
            condition_at,
            rows,
            compiled_condition: preview,
            accepted_rows,
            excluded_rows,
            has_defaults: copy.layout.default.as_ref().map(|_| Vec::new()),
            skipped_rows: copy.layout.tolerance.map(|_| 0),
        };
        let has_defaults = insert.defaults(view)?.iter().map(|(_, default)| default.is_some()).collect();
        insert.has_defaults = insert.has_defaults.and(Some(has_defaults));
        insert.analyze(view)?;
        insert.check_condition().map(|()| insert)
    }

    /// Fails with 42P10 if WHERE reads a generated column, which has no value yet.
    fn check_condition(&self) -> SqlResult<()> {
        let read = self.condition.as_deref().map(pg::binding::columns_of).unwrap_or_default();
        let reads_row = read.iter().any(|name| *name == self.table.name && self.table.position(name).is_none());
        let mut generated = self.table.columns.iter().filter(|column| column.generated.is_some());
        let Some(column) = generated.find(|column| reads_row || read.contains(&column.name)) else { return Ok(()) };
        Err(SqlError::new(SqlState("42P10"), "generated columns are not supported in COPY FROM WHERE conditions")
            .with_detail(format!("Column \"{}\" is a generated column.", column.name)))
    }

    /// Counts an input row as accepted or excluded, unless only the INSERT can tell which it is.
    pub fn count(&mut self, row: &[Datum], settings: &FormatSettings) {
        let has_marker = row[self.columns.len()..].iter().any(|flag| matches!(flag, Datum::Bool(true)));
        let Some(preview) = self.compiled_condition.as_ref().filter(|_| !has_marker) else {
            self.accepted_rows += u64::from(self.condition.is_none());
            return;
        };
        let mut whole = vec![Datum::Null; self.table.columns.len()];
        for (at, datum) in self.columns.iter().zip(row) {
            whole[*at] = datum.clone();
        }
        match preview.eval(&whole, settings) {
            Ok(Datum::Bool(true)) => self.accepted_rows += 1,
            Ok(_) => self.excluded_rows += 1,
            // The INSERT reports the error.
            Err(_) => {}
        }
    }

    /// Buffers one input row for the INSERT. Fails with 22P04 if it asks for a default that its column lacks, and with
    /// 53100 if the buffer spills to a full disk.
    pub fn push(&mut self, row: &[Datum]) -> SqlResult<()> {
        let typed = row.iter().zip(&self.columns);
        let typed = typed.map(|(datum, at)| values::value(datum, self.table.columns[*at].column_type));
        let mut stored = typed.collect::<SqlResult<Vec<_>>>()?;
        let flags = row[self.columns.len()..].iter().map(|flag| matches!(flag, Datum::Bool(true)));
        for ((is_marked, has_default), at) in flags.zip(self.has_defaults.iter().flatten()).zip(&self.columns) {
            if is_marked && !has_default {
                return Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, "unexpected default marker in COPY data")
                    .with_detail(format!("Column \"{}\" has no default value.", self.table.columns[*at].name)));
            }
            stored.push(Value::Bool(is_marked));
        }
        stored.extend(self.skipped_rows.map(|_| Value::Bool(false)));
        self.rows.push(&stored)
    }

    /// Buffers a line that ON_ERROR skips.
    pub fn push_skipped(&mut self) -> SqlResult<()> {
        self.skipped_rows = self.skipped_rows.map(|count| count + 1);
        let mut stored = vec![Value::Null; self.columns.len() + self.has_defaults.as_ref().map_or(0, Vec::len)];
        stored.push(Value::Bool(true));
        self.rows.push(&stored)
    }

    /// Runs the INSERT, and returns the number of rows that it has stored.
    pub fn run(self, session: &mut Session) -> SqlResult<u64> {
        let mut query = self.analyze(&session.view())?;
        while !session.transaction().lock_query(&query)? {
            query = self.analyze(&session.view())?;
        }
        let received_rows = self.rows.len() as u64 - self.skipped_rows.unwrap_or(0);
        let options =
            QueryOptions { scope: CallScope::of_copy(Arc::new(Mutex::new(self.rows))), ..QueryOptions::default() };
        let count = session.start_query(&query, Vec::new(), options).and_then(|mut running| {
            running.fetch_rows(session, |_, _| Ok(true))?;
            // AFTER triggers see the final progress.
            let writes = &running.executor.state.writes;
            session.backend.set_copied_rows(writes.row_count, received_rows.saturating_sub(writes.input_rows));
            running.finish(session)
        });
        session.transaction().return_unused_values().and(count.map_err(SqlError::without_position))
    }

    /// Returns the SQL of a one-row subquery with these columns.
    fn one_row_subquery(&self, columns: &[usize]) -> String {
        let targets = columns
            .iter()
            .zip(1..)
            .map(|(at, number)| format!("${number} AS {}", quoted(&self.table.columns[*at].name)));
        format!("(SELECT {})", Vec::from_iter(targets).join(", "))
    }

    /// Makes an error of the query `sql`, which ends with the condition, refer to the WHERE clause of COPY.
    fn locate_in_condition(&self, error: SqlError, sql: &str) -> SqlError {
        let before = sql.chars().count() - self.condition.as_ref().map_or(0, |condition| condition.chars().count());
        let message = error.message.replace("allowed in WHERE", "allowed in COPY FROM WHERE conditions");
        match error.position.and_then(|at| at.checked_sub(before as u32)) {
            Some(at) => error.with_message(message).with_position(at + self.condition_at as u32),
            None => error.with_message(message).without_position(),
        }
    }

    /// With the option DEFAULT, returns the position of each copied column among the visible ones, and its default.
    fn defaults(&self, view: &SessionView<'_>) -> SqlResult<Vec<(usize, Option<Expr>)>> {
        if self.has_defaults.is_none() {
            return Ok(Vec::new());
        }
        let sql = format!("INSERT INTO {}.{} DEFAULT VALUES", quoted(&self.table.schema), quoted(&self.table.name));
        let names = analyzer_catalog::of(&sql, &without_rules(&view.snapshot(), &self.table))?;
        let parsed = pg::parse(&sql)?.pop().ok_or_else(|| SqlError::internal("COPY has made no statement"))?;
        let statement = Statement::new(&parsed, names, &[], false, &view.session_snapshot())?;
        statement.check_privileges()?;
        let defaults = statement.into_column_defaults();
        let position = |column: &usize| self.table.visible().take_while(|(at, _)| at != column).count();
        Ok(self.columns.iter().map(position).map(|at| (at, defaults.get(at).cloned().flatten())).collect())
    }

    fn analyze(&self, view: &SessionView<'_>) -> SqlResult<Arc<CachedQuery>> {
        let (table, catalog, session_snapshot) = (&self.table, view.snapshot(), view.session_snapshot());
        let (schema, name, all) =
            (quoted(&table.schema), quoted(&table.name), Vec::from_iter(table.visible().map(|(at, _)| at)));
        let list = Vec::from_iter(self.columns.iter().map(|at| quoted(&table.columns[*at].name))).join(", ");
        let list = if list.is_empty() { list } else { format!("({list}) OVERRIDING SYSTEM VALUE") };
        let insert = format!(
            "INSERT INTO {schema}.{name} {list} SELECT * FROM {} AS {ALIAS}",
            self.one_row_subquery(&self.columns)
        );
        let filter = self
            .condition
            .as_ref()
            .map(|condition| format!("SELECT * FROM {} AS {name} WHERE {condition}", self.one_row_subquery(&all)));
        let names = analyzer_catalog::of(
            &format!("{insert}; {}", filter.as_deref().unwrap_or_default()),
            &without_rules(&catalog, table),
        )?;
        let analyze = |sql: &str, columns: &[usize]| {
            // For a domain column, give the parameter the domain's underlying type. The INSERT then casts it to the
            // domain, which checks the domain's constraints, also for NULL.
            let base_type = |at: &usize| pg::types::below_domains(table.columns[*at].column_type.pg_type.oid(), -1).0;
            let parsed = pg::parse(sql)?.pop().ok_or_else(|| SqlError::internal("COPY has made no statement"))?;
            let statement = Statement::new(
                &parsed,
                Arc::clone(&names),
                &Vec::from_iter(columns.iter().map(base_type)),
                false,
                &session_snapshot,
            )
            .map_err(|error| SqlError::located(error, sql))?;
            SqlResult::Ok(statement.check_privileges().map(|()| statement)?)
        };
        let analyze_filter = |sql: &str| {
            let statement: Statement = analyze(sql, &all)?;
            let is_subquery = |expr: &Expr| matches!(expr.kind, ExprKind::SubLink(_)).then_some(expr.location);
            let condition = statement.query().filter.as_ref();
            let Some(position) = condition.and_then(|condition| condition.find(0, &mut |expr, _| is_subquery(expr)))
            else {
                return Ok(statement);
            };
            let error =
                pg::Error::new(pg::SqlState::FEATURE_NOT_SUPPORTED, "cannot use subquery in COPY FROM WHERE condition");
            Err(SqlError::located(error.with_position(position), sql))
        };
        let filter = filter
            .map(|sql| analyze_filter(&sql).map_err(|error| self.locate_in_condition(error, &sql)))
            .transpose()?;
        let statement = analyze(&insert, &self.columns).map_err(SqlError::without_position)?;
        let statement = statement.with_copy_flags(&self.defaults(view)?, self.skipped_rows.is_some());
        CachedQuery::new(statement.into_copy(ALIAS, filter), insert.into(), &catalog)
    }
}

/// Returns the catalog without the table's rewrite rules (CREATE RULE), because rules do not apply to COPY.
fn without_rules<'a>(catalog: &'a CatalogSnapshot, table: &Table) -> Cow<'a, CatalogSnapshot> {
    let mut rest = Cow::Borrowed(catalog);
    for rule in catalog.users_of(table.id).filter(|user| user.kind == pg::ObjectKind::Rule && user.goes_with(table.id))
    {
        rest.to_mut().private = true;
        rest.to_mut().remove_object(rule.id);
    }
    rest
}
