//! Runs the sqllogictest files of `tests/slt`. To add a query, write `query T` above it and run with
//! `UPDATE_GOLDENFILES=1`, which fills in the result.

use std::{path::Path, time::Duration};

use sqllogictest::{
    AsyncDB, DBOutput, DefaultColumnType, Runner, default_column_validator, default_normalizer, default_validator,
};
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::{engine::Database, variant};

/// Runs all records of `file`, continuing after failures, and returns the answers that differ.
pub async fn run(database: &Database<'_>, file: &Path) -> Vec<String> {
    let engine = database.engine().name();
    let mut runner = Runner::new(|| async { Ok(Server { client: database.connect(0).await, engine }) });
    runner.add_label(engine);
    // A record that tests a plan, not an answer, may say `skipif no-replicas`.
    runner.add_label(&std::env::var(variant::VARIABLE).unwrap_or_default());

    let mut differences = Vec::new();
    if database.engine().updates_files() {
        let updated =
            runner.update_test_file(file, " ", default_validator, default_normalizer, default_column_validator);
        updated.await.expect("the file can be written");
        return differences;
    }

    for record in sqllogictest::parse_file(file).expect("the file is sqllogictest's") {
        if let Err(error) = runner.run_async(record).await {
            differences.push(format!("{}: {}", error.location(), error.kind().display(false)));
        }
    }
    differences
}

struct Server {
    client: Client,
    engine: &'static str,
}

impl Server {
    async fn run_statement(&self, sql: &str) -> Result<DBOutput<DefaultColumnType>, ServerError> {
        let mut rows = Vec::new();
        let mut columns = None;
        let mut count = 0;
        for message in self.client.simple_query(sql).await.map_err(ServerError)? {
            match message {
                SimpleQueryMessage::RowDescription(description) => columns = Some(description.len()),
                SimpleQueryMessage::Row(row) => rows.push((0..row.len()).map(|at| format_value(row.get(at))).collect()),
                SimpleQueryMessage::CommandComplete(rows) => count = rows,
                _ => {}
            }
        }
        Ok(match columns {
            Some(columns) => DBOutput::Rows { types: vec![DefaultColumnType::Text; columns], rows },
            None => DBOutput::StatementComplete(count),
        })
    }
}

/// A server error, displayed as its SQLSTATE and message.
#[derive(Debug)]
struct ServerError(tokio_postgres::Error);

impl std::fmt::Display for ServerError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0.as_db_error() {
            Some(error) => write!(f, "{} {}", error.code().code(), error.message()),
            None => self.0.fmt(f),
        }
    }
}

impl std::error::Error for ServerError {}

fn format_value(value: Option<&str>) -> String {
    match value {
        None => "NULL".to_owned(),
        Some("") => "(empty)".to_owned(),
        Some(text) => text.to_owned(),
    }
}

#[async_trait::async_trait]
impl AsyncDB for Server {
    type Error = ServerError;
    type ColumnType = DefaultColumnType;

    async fn run(&mut self, sql: &str) -> Result<DBOutput<DefaultColumnType>, ServerError> {
        let first = self.run_statement(sql).await?;
        // Run a SELECT twice, so that the cached plan is tested too.
        if matches!(first, DBOutput::Rows { .. }) && sql.trim_start().to_ascii_uppercase().starts_with("SELECT") {
            return self.run_statement(sql).await;
        }
        Ok(first)
    }
    async fn shutdown(&mut self) {}
    fn engine_name(&self) -> &str {
        self.engine
    }
    async fn sleep(duration: Duration) {
        panic!("a file asks for a retry after {duration:?}: nothing in it may depend on time");
    }
    fn error_sql_state(error: &ServerError) -> Option<String> {
        error.0.code().map(|state| state.code().to_owned())
    }
}
