//! CREATE and REFRESH MATERIALIZED VIEW. Each runs in one transaction, and writes the view with ordinary DML.

use analyzer::ddl::{CreateTableAs, Refresh};
use catalog::{
    Table,
    descriptor::IndexDescriptor,
    error::{SqlError, SqlResult, SqlState},
    name::{RelationName, quoted},
};
use ddl::table::materialized::{self, Change};
use pg::{Value, aliases};
use syntax::Command;

use super::command::SchemaStatement;
use crate::{
    plan::QueryStatement,
    session::{
        Session,
        query::{
            create_as::{CreateAsOutcome, grant_owner_write_privileges, set_table_access_control},
            execute_arguments::Arguments,
        },
        state::RunningStatement,
    },
};

/// Runs CREATE MATERIALIZED VIEW.
pub(super) async fn create(session: &mut Session, create: &CreateTableAs, single: bool) -> SqlResult<RunningStatement> {
    session.ensure_open_transaction()?;
    let tag = match session.create_materialized_view(create).await? {
        CreateAsOutcome::Filled(count) => format!("SELECT {count}"),
        CreateAsOutcome::Nothing | CreateAsOutcome::Empty => "CREATE MATERIALIZED VIEW".to_owned(),
    };

    if single {
        session.commit().await?;
    }
    Ok(RunningStatement::new_completed(tag))
}

/// Runs REFRESH MATERIALIZED VIEW.
pub(super) async fn refresh(session: &mut Session, refresh: &Refresh, single: bool) -> SqlResult<RunningStatement> {
    session.ensure_open_transaction()?;
    if refresh.with_data {
        session.view().check_database_size()?;
    }
    session.refresh_materialized_view(&refresh.name, refresh.concurrently, refresh.with_data).await?;
    session.complete_command("REFRESH MATERIALIZED VIEW", single).await
}

impl Session {
    /// Creates a materialized view without rows and refreshes it, so that its query runs as in every later refresh.
    async fn create_materialized_view(&mut self, create: &CreateTableAs) -> SqlResult<CreateAsOutcome> {
        let (name, _) = self.view().resolve_new_relation_name(&create.table)?;
        let empty = CreateTableAs { with_data: false, ..create.clone() };
        let outcome = self.create_and_fill_table(&empty, &[], Arguments::default(), true).await?;
        if !create.with_data || matches!(outcome, CreateAsOutcome::Nothing) {
            return Ok(outcome);
        }

        // The owner may lack privileges on the new view, so grant them for the time of the fill.
        let original_protection = grant_owner_write_privileges(&mut self.transaction(), &name)?;
        let concurrently = false;
        let count = self.refresh_materialized_view(&name, concurrently, create.with_data).await?;
        set_table_access_control(&mut self.transaction(), original_protection)?;
        Ok(CreateAsOutcome::Filled(count))
    }

    /// Runs a statement, and returns its first value. An error does not end the transaction by itself.
    fn query_first_value(&mut self, sql: &str) -> SqlResult<Option<Value>> {
        // Analyse again if the catalog has changed while the query's tables were being locked.
        loop {
            let mut statement = QueryStatement::analyze(sql, &self.snapshot(), &[], &self.view().session_snapshot())?;
            let Some(query) = statement.queries.pop() else { return Ok(None) };
            if self.transaction().lock_query_tables(&query)? {
                let mut first = None;
                self.run_query(&query, Vec::new(), Default::default(), |executor, _| {
                    first = executor.row().next().cloned();
                    Ok(false)
                })?;
                self.transaction().return_unused_sequence_values()?;
                return Ok(first);
            }
        }
    }

    /// Deletes and inserts the rows in which a materialized view differs from `query`, for REFRESH CONCURRENTLY. As in
    /// PostgreSQL, two identical rows without NULLs fail with 21000 rather than as a unique violation.
    fn refresh_rows_concurrently(&mut self, view: &Table, key: &IndexDescriptor, query: &str) -> SqlResult<()> {
        let statement = difference_statement(view, key, query);
        let Some(Value::Text(row)) = self.query_first_value(&statement)? else { return Ok(()) };

        let message = format!(
            "new data for materialized view \"{}\" contains duplicate rows without any null columns",
            view.name
        );
        Err(SqlError::new(SqlState::CARDINALITY_VIOLATION, message).with_detail(format!("Row: {row}")))
    }

    /// Runs REFRESH MATERIALIZED VIEW. Returns the number of rows that it inserted, or 0 if `concurrently`.
    async fn refresh_materialized_view(
        &mut self,
        name: &RelationName,
        concurrently: bool,
        with_data: bool,
    ) -> SqlResult<u64> {
        // Lock the view before reading its definition, because its name may pass to another view during the wait.
        let open = Change::Open { name, anew: !concurrently };
        Box::pin(self.transaction().begin_schema_change(SchemaStatement::Materialized(&open))).await?;

        let snapshot = self.snapshot();
        let table = materialized::resolve(&snapshot, name).map_err(|error| match error.sqlstate {
            SqlState::WRONG_OBJECT_TYPE => SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, error.message.as_str()),
            _ => error,
        })?;
        let shown = RelationName::qualified(&table.schema, &table.name);

        let key = table.public_indexes().find(|index| index.unique).filter(|_| concurrently);
        if concurrently {
            if !with_data {
                let message = "CONCURRENTLY and WITH NO DATA options cannot be used together";
                return Err(SqlError::syntax(message));
            }
            if table.family.materialized == Some(false) {
                let message = "CONCURRENTLY cannot be used when the materialized view is not populated";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            if key.is_none() {
                let message =
                    format!("cannot refresh materialized view \"{}.{}\" concurrently", table.schema, table.name);
                let hint =
                    "Create a unique index with no WHERE clause on one or more columns of the materialized view.";
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint));
            }
        }

        let query = snapshot.query_of(table.id);
        let query = query.ok_or_else(|| SqlError::internal(format!("{shown} has lost its query")))?;
        // The materialized view's query is stored as a hidden view, so select from that. The marker is an SQL comment
        // that tells the analyser the hidden view's id.
        let query =
            format!("TABLE {} {}", aliases::marker(query.id), RelationName::qualified(&query.schema, &query.name));

        // A materialized view refuses writes, so open it for the fill. Without CONCURRENTLY it also starts out empty.
        self.run_schema_change(SchemaStatement::Materialized(&open), false).await?;
        let original_protection = grant_owner_write_privileges(&mut self.transaction(), &shown)?;

        self.audit_fill(&shown);

        // The query runs as the view's owner, whoever asks for the refresh.
        let scope = self.enter_maintenance_scope(snapshot.code_owner(&table))?;
        let filled = if let Some(key) = key {
            self.refresh_rows_concurrently(&table, key, &query).map(|()| 0)
        } else if with_data {
            self.fill_table(format!("INSERT INTO {shown} {query}"), Command::Rows(None), &[], Arguments::default())
                .await
        } else {
            Ok(0)
        };
        let allowed = self.leave_maintenance_scope(scope);

        // Errors are raised only now, after the session has got its own role back.
        let is_own = |error: &SqlError| !concurrently && error.object.table.as_deref() == Some(table.name.as_str());
        let count = filled.map_err(|error| if is_own(&error) { ddl::index::not_created(error) } else { error })?;
        allowed?;
        set_table_access_control(&mut self.transaction(), original_protection)?;

        // The view's query may have dropped the unique index that CONCURRENTLY requires.
        let has_key = |view: &Table| view.indexes.iter().any(|index| index.unique);
        if concurrently && has_key(&table) && !self.snapshot().by_id(table.id).is_some_and(has_key) {
            let message = format!("could not find suitable unique index on materialized view \"{}\"", table.name);
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }

        let change = if concurrently {
            Change::Restore(&table)
        } else {
            Change::Close { name: &shown, query: None, populated: with_data }
        };
        self.run_schema_change(SchemaStatement::Materialized(&change), false).await?;
        Ok(count)
    }
}

/// Returns the statement that makes the rows of `view` those of `query`, which it runs once. If `query` has two identical
/// rows without NULLs, the statement writes nothing and returns that row.
///
/// Rows are joined by their text, because some types have no equality. Their images decide, because different values
/// may print alike, such as the two instants of a repeated hour. An old row stays only if it has no NULL in the unique
/// index `key`, so that it stands for one new row.
///
/// The statement runs as the view's owner, so no name in it may depend on the search path.
fn difference_statement(view: &Table, key: &IndexDescriptor, query: &str) -> String {
    let name = RelationName::qualified(&view.schema, &view.name);
    let key_columns = key.columns.iter().map(|column| format!("new_row.{}", quoted(&view.columns[column.at].name)));
    let new_key = Vec::from_iter(key_columns).join(", ");

    // The cast gives both images the same types: a table stores a domain of `information_schema` as its base type.
    let is_same = format!(
        "ROW(old_row.*)::pg_catalog.text OPERATOR(pg_catalog.=) ROW(new_row.*)::pg_catalog.text \
         AND pg_catalog.record_image_eq(ROW(old_row.*), ROW(new_row.*)::{name}) AND ROW({new_key}) IS NOT NULL"
    );

    // Counting the deleted rows makes the DELETE end before the first row is inserted under one of their keys.
    format!(
        "WITH new_rows AS MATERIALIZED ({query}), \
         duplicate AS MATERIALIZED (SELECT ROW(new_row.*)::pg_catalog.text AS image FROM new_rows new_row \
             WHERE ROW(new_row.*) IS NOT NULL GROUP BY 1, {new_key} \
             HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 1 LIMIT 1), \
         deleted AS (DELETE FROM {name} old_row WHERE NOT EXISTS (TABLE duplicate) \
             AND NOT EXISTS (SELECT FROM new_rows new_row WHERE {is_same}) RETURNING 1), \
         inserted AS (INSERT INTO {name} SELECT * FROM new_rows new_row WHERE NOT EXISTS (TABLE duplicate) \
             AND (SELECT pg_catalog.count(*) FROM deleted) OPERATOR(pg_catalog.>=) 0 \
             AND NOT EXISTS (SELECT FROM {name} old_row WHERE {is_same}) RETURNING 1) \
         SELECT (TABLE duplicate), (SELECT pg_catalog.count(*) FROM deleted), \
             (SELECT pg_catalog.count(*) FROM inserted)"
    )
}
