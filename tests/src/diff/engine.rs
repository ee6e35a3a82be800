//! One of the servers under comparison. Runs scripts and records the answers.

use std::{collections::HashMap, error::Error, pin::pin, time::Duration};

use anyhow::{Context as _, Result};
use bytes::{Buf as _, Bytes};
use futures::{SinkExt, TryStreamExt};
use tokio::time::timeout;
use tokio_postgres::{Client, SimpleQueryMessage, Statement, types::Type};

use super::{
    answer::Answer,
    kind::Kind,
    script::{BoundParameters, Line},
    wire::{Cell, Encoder},
};
use crate::{cluster::connect, wait};

/// The client's timeout. It is longer than the servers' statement timeout (`servers::LIMIT`).
const PATIENCE: Duration = Duration::from_secs(30);

/// A connection to one of the two servers that are compared, PostgreSQL or FlareDB.
pub struct Engine {
    connection_string: String,
    client: Client,
    /// The output of the last COPY … TO, used as input for the next COPY … FROM.
    copy_output: Vec<u8>,
}

impl Engine {
    /// Connects; `connection` is a driver's connection string.
    pub async fn connect(connection: String) -> Result<Engine> {
        let client = connect(&connection).await?;
        Ok(Engine { connection_string: connection, client, copy_output: Vec::new() })
    }

    /// Runs statements that must succeed.
    pub async fn execute(&mut self, script: &str) -> Result<()> {
        self.client.batch_execute(script).await.with_context(|| format!("on {}:\n{script}", self.connection_string))
    }

    /// Runs the lines of a script, and returns one answer for each. If the connection is lost, reconnects and skips the
    /// remaining lines.
    pub async fn run(&mut self, lines: &[Line], encoder: &Encoder) -> Vec<Answer> {
        let mut answers = Vec::new();
        let mut prepared = HashMap::new();
        for line in lines {
            let attempt = async {
                match &line.bound {
                    None if line.sql.starts_with("COPY ") => self.run_copy(&line.sql).await,
                    None => self.run_simple(&line.sql).await,
                    Some(bound) => self.run_extended(&line.sql, bound, encoder, &mut prepared).await,
                }
            };
            let answer = timeout(PATIENCE, attempt).await;
            let answer = answer.unwrap_or_else(|_| Answer::Lost(format!("no answer within {PATIENCE:?}")));

            let lost = matches!(answer, Answer::Lost(_));
            answers.push(answer);
            if lost {
                self.client =
                    wait::until("the server takes connections", PATIENCE, || connect(&self.connection_string)).await;
                break;
            }
        }
        answers
    }

    /// Runs `sql` with the simple protocol and returns the last statement's answer.
    async fn run_simple(&self, sql: &str) -> Answer {
        let messages = match self.client.simple_query(sql).await {
            Ok(messages) => messages,
            Err(error) => return error_answer(&error),
        };

        let mut answer = Answer::Done(0);
        for message in messages {
            match (message, &mut answer) {
                (SimpleQueryMessage::RowDescription(columns), _) => {
                    answer = Answer::Rows(columns.iter().map(|column| column.name().to_owned()).collect(), vec![]);
                }
                (SimpleQueryMessage::Row(row), Answer::Rows(_, rows)) => {
                    rows.push((0..row.len()).map(|at| row.get(at).map(str::to_owned)).collect());
                }
                (SimpleQueryMessage::CommandComplete(rows), Answer::Done(count)) => *count = rows,
                _ => {}
            }
        }
        answer
    }

    /// Runs a COPY. The answer to COPY … TO is its text lines or, in binary format, each field in hexadecimal.
    async fn run_copy(&mut self, sql: &str) -> Answer {
        let run = async {
            if sql.contains(" FROM STDIN") {
                let mut sink = pin!(self.client.copy_in::<_, Bytes>(sql).await?);
                sink.send(self.copy_output.clone().into()).await?;
                return Ok(Answer::Done(sink.finish().await?));
            }

            let parts: Vec<Bytes> = self.client.copy_out(sql).await?.try_collect().await?;
            self.copy_output = parts.concat();
            let rows = if sql.contains("binary") {
                parse_binary_copy(&self.copy_output)
            } else {
                String::from_utf8_lossy(&self.copy_output).lines().map(|line| vec![Some(line.to_owned())]).collect()
            };
            Ok(Answer::Rows(vec![], rows))
        };
        run.await.unwrap_or_else(|error| error_answer(&error))
    }

    async fn run_extended(
        &self,
        sql: &str,
        bound: &BoundParameters,
        encoder: &Encoder,
        prepared: &mut HashMap<String, Statement>,
    ) -> Answer {
        if !prepared.contains_key(sql) {
            let declared = bound.parameters.iter().map_while(|parameter| parameter.kind);
            let types: Vec<Type> = declared.map_while(Kind::wire_type).collect();
            match self.client.prepare_typed(sql, &types).await {
                Ok(statement) => prepared.insert(sql.to_owned(), statement),
                Err(error) => return error_answer(&error),
            };
        }

        let statement = &prepared[sql];
        if statement.params().len() != bound.parameters.len() {
            return Answer::Lost(format!("the server knows {} parameters", statement.params().len()));
        }

        let mut values = Vec::new();
        for (parameter, wire_type) in bound.parameters.iter().zip(statement.params()) {
            values.push(encoder.bind(parameter, wire_type, bound.binary).await);
        }

        let fetched = async {
            let mut stream = pin!(self.client.query_raw(statement, values).await?);
            let mut rows = Vec::new();
            while let Some(row) = stream.try_next().await? {
                rows.push((0..row.len()).map(|at| row.get::<_, Option<Cell>>(at).map(|cell| cell.0)).collect());
            }
            Ok(match statement.columns() {
                [] => Answer::Done(stream.rows_affected().unwrap_or_default()),
                columns => Answer::Rows(columns.iter().map(|column| column.type_().name().to_owned()).collect(), rows),
            })
        };
        fetched.await.unwrap_or_else(|error| error_answer(&error))
    }
}

/// Parses binary COPY data: a header, then rows that each have a field count and length-prefixed fields.
fn parse_binary_copy(mut bytes: &[u8]) -> Vec<Vec<Option<String>>> {
    const HEADER: usize = 19;
    bytes.advance(HEADER);
    let mut rows = Vec::new();
    while let Ok(fields) = u16::try_from(bytes.get_i16()) {
        let field = |_| {
            let length = usize::try_from(bytes.get_i32()).ok()?;
            Some(bytes.copy_to_bytes(length).iter().map(|byte| format!("{byte:02x}")).collect())
        };
        rows.push((0..fields).map(field).collect());
    }
    rows
}

fn error_answer(error: &tokio_postgres::Error) -> Answer {
    match error.as_db_error() {
        Some(error) => Answer::Refused(error.code().code().to_owned(), error.message().to_owned()),
        None => {
            let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
            Answer::Lost(format!("{error}{cause}"))
        }
    }
}
