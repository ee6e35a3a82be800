//! Bulk ingest: creates a table if asked to, and loads the client's batches with COPY FROM. It is all or nothing.

use arrow::datatypes::Schema;
use arrow_flight::sql::{CommandStatementIngest, TableExistsOption, TableNotExistOption};
use catalog::{
    error::{SqlError, SqlResult, sql_bail, sql_error},
    types::{Datum, text::MAX_NAME_BYTES},
};
use interchange::decode::{Target, column_definition, copy_lines};
use pg::quoted;

use super::{session::FlightSession, statement::Upload, status::violation};

/// The types of the columns of the table `$1`. Unlike a query on the table, it needs no privilege to read.
const COLUMN_TYPES: &str = "SELECT attname, atttypid FROM pg_catalog.pg_attribute \
                            WHERE attrelid = pg_catalog.to_regclass($1) AND attnum > 0";

/// Returns an identifier as the catalog stores it.
fn truncated(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_NAME_BYTES)]
}

impl FlightSession {
    /// Returns the qualified name of an ingest's table. The search path could find another table than it creates.
    async fn table_name(&mut self, command: &CommandStatementIngest) -> SqlResult<String> {
        let is_other = |catalog: &String| !catalog.is_empty() && *catalog != self.sql.backend().database.name;
        if command.catalog.as_ref().is_some_and(is_other) {
            return Err(SqlError::unsupported("an ingest into another database"));
        }
        if let Some(option) = command.options.keys().next() {
            sql_bail!(INVALID_PARAMETER_VALUE, "option \"{option}\" not recognized");
        }

        let schema = match (command.schema.as_deref().filter(|schema| !schema.is_empty()), command.temporary) {
            (Some(_), true) => return Err(violation("a temporary table has no schema")),
            (Some(schema), false) => schema.to_owned(),
            (None, true) => "pg_temp".to_owned(),
            (None, false) => self.current_schema().await?,
        };
        Ok(format!("{}.{}", quoted(&schema), quoted(&command.table)))
    }

    async fn current_schema(&mut self) -> SqlResult<String> {
        let batches = self.run("SELECT pg_catalog.current_schema()", &[], true).await?;
        match batches.first().map(|rows| rows.datum(0, 0)).transpose()? {
            Some(Datum::Text(name)) => Ok(name.as_str().to_owned()),
            _ => Err(sql_error!(INVALID_SCHEMA_NAME, "no schema has been selected to ingest into")),
        }
    }

    /// Runs a bulk ingest, and returns the number of rows. Columns are matched by name.
    pub async fn ingest(&mut self, command: CommandStatementIngest, mut upload: Upload) -> SqlResult<i64> {
        self.enter_transaction(command.transaction_id.as_deref()).await?;
        let table = self.table_name(&command).await?;
        let mut batch = upload.next(self).await?;
        let schema = upload.schema().filter(|schema| !schema.fields().is_empty()).cloned();
        let schema = schema.ok_or_else(|| violation("an ingest has no columns"))?;
        let is_new = self.define_table(&command, &table, &schema).await?;

        // A query by itself is its own transaction. The COPY after it then is too, which allows a faster load.
        let mut targets = vec![Target::of(pg::oid::TEXT); schema.fields().len()];
        let column_names = Vec::from_iter(schema.fields().iter().map(|field| truncated(field.name())));
        for columns in self.run(COLUMN_TYPES, &[Some(&table)], !is_new).await? {
            for row in 0..columns.len() {
                if let (Datum::Text(name), Datum::Oid(oid)) = (columns.datum(row, 0)?, columns.datum(row, 1)?)
                    && let Some(position) = column_names.iter().position(|candidate| *candidate == name.as_str())
                {
                    targets[position] = Target::of(oid);
                }
            }
        }

        let settings = self.sql.format_settings().clone();
        let names = Vec::from_iter(schema.fields().iter().map(|field| quoted(field.name()))).join(", ");
        self.parse("", &format!("COPY {table} ({names}) FROM STDIN (ENCODING 'UTF8')")).await?;
        self.start("", Vec::new(), true).await?;
        self.sql.next().await?;

        while let Some(rows) = batch {
            if rows.schema_ref() != &schema {
                return Err(violation("the schema of an ingest has changed"));
            }
            let mut chunks = copy_lines(&rows, &targets, &settings)?;
            while let Some(lines) = self.interruptibly(|| chunks.next().transpose())? {
                self.sql.copy_data(lines).await?;
            }
            drop(chunks);
            drop(rows);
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
        let matches = self.run("SELECT 1 WHERE pg_catalog.to_regclass($1) IS NOT NULL", &[Some(table)], true).await?;
        match (!matches.is_empty(), options.if_exists(), options.if_not_exist()) {
            (true, TableExistsOption::Append, _) => return Ok(false),
            (true, TableExistsOption::Replace, _) => drop(self.run(&format!("DROP TABLE {table}"), &[], false).await?),
            (true, ..) => sql_bail!(DUPLICATE_TABLE, "relation \"{}\" already exists", command.table),
            (false, _, TableNotExistOption::Create) => {}
            (false, ..) => return Err(SqlError::undefined_table(&command.table)),
        }

        let mut columns = Vec::new();
        for field in schema.fields() {
            let constraint = if field.is_nullable() { "" } else { " NOT NULL" };
            columns.push(format!("{} {}{constraint}", quoted(field.name()), column_definition(field)?));
        }
        self.run(&format!("CREATE TABLE {table} ({})", columns.join(", ")), &[], false).await?;
        Ok(true)
    }
}
