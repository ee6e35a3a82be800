//! Bulk ingest: creates a table if asked to, and loads the client's batches with COPY FROM. It is all or nothing.

use arrow::datatypes::Schema;
use arrow_flight::sql::{CommandStatementIngest, TableExistsOption, TableNotExistOption};
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::Datum,
};
use futures::FutureExt;
use interchange::decode::{Target, column_definition, copy_lines};
use pg::quoted;

use super::{session::FlightSession, statement::Upload, status::violation};

/// The types of the columns of the table `$1`. Unlike a query on the table, it needs no privilege to read.
const COLUMN_TYPES: &str = "SELECT attname, atttypid FROM pg_catalog.pg_attribute \
                            WHERE attrelid = pg_catalog.to_regclass($1) AND attnum > 0";

/// Returns the quoted name of an ingest's table.
fn table_name(command: &CommandStatementIngest, database: &str) -> SqlResult<String> {
    if command.catalog.as_ref().is_some_and(|catalog| !catalog.is_empty() && catalog != database) {
        return Err(SqlError::unsupported("an ingest into another database"));
    }
    if let Some(option) = command.options.keys().next() {
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, format!("option \"{option}\" not recognized")));
    }
    let schema = command.schema.as_deref().filter(|schema| !schema.is_empty());
    match (schema, command.temporary) {
        (Some(_), true) => Err(violation("a temporary table has no schema")),
        (Some(schema), false) => Ok(format!("{}.{}", quoted(schema), quoted(&command.table))),
        (None, true) => Ok(format!("pg_temp.{}", quoted(&command.table))),
        (None, false) => Ok(quoted(&command.table)),
    }
}

impl FlightSession {
    /// Runs a bulk ingest, and returns the number of rows. Columns are matched by name.
    pub async fn ingest(&mut self, command: CommandStatementIngest, mut upload: Upload) -> SqlResult<i64> {
        self.check_transaction(command.transaction_id.as_deref())?;
        let table = table_name(&command, &self.sql.backend().database.name)?;
        let mut batch = upload.next(self).await?;
        let schema = upload.schema().filter(|schema| !schema.fields().is_empty()).cloned();
        let schema = schema.ok_or_else(|| violation("an ingest has no columns"))?;
        let is_new = self.define_table(&command, &table, &schema).await?;
        // A query by itself is its own transaction. The COPY after it then is too, which allows a faster load.
        let mut targets = vec![Target::of(pg::oid::TEXT); schema.fields().len()];
        for columns in self.run(COLUMN_TYPES, &[Some(&table)], !is_new).await? {
            for row in 0..columns.len() {
                if let (Datum::Text(name), Datum::Oid(oid)) = (columns.datum(row, 0)?, columns.datum(row, 1)?)
                    && let Some((at, _)) = schema.column_with_name(name.as_str())
                {
                    targets[at] = Target::of(oid);
                }
            }
        }
        let names = Vec::from_iter(schema.fields().iter().map(|field| quoted(field.name()))).join(", ");
        self.parse("", &format!("COPY {table} ({names}) FROM STDIN (ENCODING 'UTF8')")).await?;
        self.start("", Vec::new(), true).await?;
        self.sql.next().boxed().await?;
        while let Some(rows) = batch {
            if rows.schema_ref() != &schema {
                return Err(violation("the schema of an ingest has changed"));
            }
            for lines in copy_lines(&rows, &targets) {
                self.sql.copy_data(lines?).await?;
            }
            batch = upload.next(self).await?;
        }
        self.sql.copy_done().await?;
        Ok(self.next_rows().await?.err().unwrap_or(0))
    }

    /// Creates or replaces the table, if the command asks for that. Returns whether it did.
    async fn define_table(
        &mut self,
        command: &CommandStatementIngest,
        table: &str,
        schema: &Schema,
    ) -> SqlResult<bool> {
        let options = command.table_definition_options.unwrap_or_default();
        let found = self.run("SELECT 1 WHERE pg_catalog.to_regclass($1) IS NOT NULL", &[Some(table)], true).await?;
        match (!found.is_empty(), options.if_exists(), options.if_not_exist()) {
            (true, TableExistsOption::Append, _) => return Ok(false),
            (true, TableExistsOption::Replace, _) => drop(self.run(&format!("DROP TABLE {table}"), &[], false).await?),
            (true, ..) => {
                let message = format!("relation \"{}\" already exists", command.table);
                return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
            }
            (false, _, TableNotExistOption::Create) => {}
            (false, ..) => return Err(SqlError::undefined_table(&command.table)),
        }
        let mut columns = Vec::new();
        for field in schema.fields() {
            let constraint = if field.is_nullable() { "" } else { " NOT NULL" };
            columns.push(format!("{} {}{constraint}", quoted(field.name()), column_definition(field)?));
        }
        self.run(&format!("CREATE TABLE {table} ({})", columns.join(", ")), &[], false).await.map(|_| true)
    }
}
