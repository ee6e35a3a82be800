//! A workload's connection, which runs one transaction at a time and determines its outcome.

use std::{collections::HashMap, pin::pin};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::SinkExt;
use isolation_checker::{Level, Operation, Outcome};
use parking_lot::Mutex;
use platform::clock::Tasks;
use tokio_postgres::{Client, Config, Error, NoTls, Row, Statement, types::ToSql};

/// A server that does not accept a connection within this time is skipped.
const CONNECT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// If a COMMIT or an autocommit statement fails with one of these SQLSTATEs or SQLSTATE classes, it certainly did not
/// commit. After any other error, the outcome is unknown.
const CERTAIN: &[&str] = &["0A", "22", "23", "25", "40001", "40P01", "42", "55"];

/// Parses `HOST:PORT` or a libpq connection string. The user and the database default to `postgres`.
pub(super) fn parse_dsn(dsn: &str) -> anyhow::Result<Config> {
    let mut config: Config = match dsn.rsplit_once(':') {
        Some((host, port)) if !dsn.contains("://") && !dsn.contains('=') => {
            let port = port.parse().with_context(|| format!("--dsn {dsn:?}: HOST:PORT is wanted"))?;
            let mut config = Config::new();
            config.host(host.trim_matches(['[', ']'])).port(port);
            config
        }
        _ => dsn.parse().with_context(|| format!("--dsn {dsn:?} is neither HOST:PORT nor a connection string"))?,
    };
    ensure!(!config.get_hosts().is_empty() || !config.get_hostaddrs().is_empty(), "--dsn {dsn:?} names no host");

    if config.get_user().is_none() {
        config.user("postgres");
    }
    if config.get_dbname().is_none() {
        config.dbname("postgres");
    }
    if let (None, Ok(password)) = (config.get_password(), std::env::var("PGPASSWORD")) {
        config.password(password);
    }

    config.connect_timeout(CONNECT_TIMEOUT).application_name("flaredb workload");
    Ok(config)
}

/// The parameters of a statement.
type Values<'a> = &'a [&'a (dyn ToSql + Sync)];

/// A connection with its prepared statements.
pub(super) struct Session {
    client: Client,
    statements: Mutex<HashMap<&'static str, Statement>>,
}

impl Session {
    pub(super) async fn connect(config: &Config, tasks: &Tasks) -> Result<Session, Error> {
        let (client, connection) = config.connect(NoTls).await?;
        tasks.run("connection of the workload", async move {
            // A connection error also fails the pending query, so it can be ignored here.
            let _ = connection.await;
        });
        Ok(Session { client, statements: Mutex::default() })
    }

    /// Sets the session's default isolation level, which also applies to autocommit statements.
    pub(super) async fn set_default_isolation(&self, level: Level) -> Result<(), Error> {
        let name = match level {
            Level::ReadCommitted => "READ COMMITTED",
            Level::RepeatableRead => "REPEATABLE READ",
            Level::Serializable | Level::Strict => "SERIALIZABLE",
        };
        self.batch_execute(&format!("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL {name}")).await
    }

    pub(super) async fn batch_execute(&self, sql: &str) -> Result<(), Error> {
        self.client.batch_execute(sql).await
    }

    pub(super) async fn query(&self, sql: &'static str, values: Values<'_>) -> Result<Vec<Row>, Error> {
        let cached = self.statements.lock().get(sql).cloned();
        let statement = match cached {
            Some(statement) => statement,
            None => {
                let statement = self.client.prepare(sql).await?;
                self.statements.lock().insert(sql, statement.clone());
                statement
            }
        };
        self.client.query(&statement, values).await
    }

    /// Runs a single-row query without caching its prepared statement.
    pub(super) async fn query_uncached(&self, sql: &str) -> Result<Row, Error> {
        self.client.query_one(sql, &[]).await
    }

    /// Returns whether the server is FlareDB, and so accepts FlareDB-specific statements.
    pub(super) async fn is_flaredb(&self) -> Result<bool, Error> {
        Ok(self.query_uncached("SELECT version()").await?.try_get::<_, &str>(0)?.contains("FlareDB"))
    }

    /// Loads lines in COPY text format (without newlines) in one statement. Returns the number of rows copied.
    pub(super) async fn copy_in(&self, table: &str, lines: impl Iterator<Item = String>) -> Result<u64, Error> {
        let mut sink = pin!(self.client.copy_in(&format!("COPY {table} FROM STDIN")).await?);
        for line in lines {
            sink.feed(Bytes::from(line + "\n")).await?;
        }
        sink.finish().await
    }

    pub(super) fn is_closed(&self) -> bool {
        self.client.is_closed()
    }
}

/// One transaction in progress, with the writes and reads that it has recorded for the history so far.
pub(super) struct TransactionAttempt<'a> {
    session: &'a Session,
    /// `Fail` until a COMMIT or an autocommit statement is sent, and then `Unknown` until the server confirms it.
    known_outcome: Outcome,
    pub(super) operations: Vec<Operation>,
}

impl<'a> TransactionAttempt<'a> {
    pub(super) fn new(session: &'a Session) -> TransactionAttempt<'a> {
        TransactionAttempt { session, known_outcome: Outcome::Fail, operations: Vec::new() }
    }

    /// Begins a transaction block at the session's isolation level.
    pub(super) async fn begin(&mut self, read_only: bool) -> Result<(), Error> {
        let sql = if read_only { "BEGIN READ ONLY" } else { "BEGIN" };
        self.session.batch_execute(sql).await
    }

    /// Begins a read-only transaction block that reads from a single snapshot.
    pub(super) async fn begin_snapshot(&mut self) -> Result<(), Error> {
        self.session.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await
    }

    /// Runs a statement inside the open transaction block.
    pub(super) async fn query(&self, sql: &'static str, values: Values<'_>) -> Result<Vec<Row>, Error> {
        self.session.query(sql, values).await
    }

    /// Runs a statement in autocommit mode, as the whole transaction.
    pub(super) async fn run_autocommit(&mut self, sql: &'static str, values: Values<'_>) -> Result<Vec<Row>, Error> {
        self.known_outcome = Outcome::Unknown;
        let rows = self.session.query(sql, values).await?;
        self.known_outcome = Outcome::Ok;
        Ok(rows)
    }

    /// Runs a statement `alone`, in autocommit mode, or else inside the open transaction block.
    pub(super) async fn run(&mut self, alone: bool, sql: &'static str, values: Values<'_>) -> Result<Vec<Row>, Error> {
        if alone { self.run_autocommit(sql, values).await } else { self.query(sql, values).await }
    }

    pub(super) async fn commit(&mut self) -> Result<(), Error> {
        self.known_outcome = Outcome::Unknown;
        self.session.batch_execute("COMMIT").await?;
        self.known_outcome = Outcome::Ok;
        Ok(())
    }

    pub(super) async fn rollback(&mut self) -> Result<(), Error> {
        self.session.batch_execute("ROLLBACK").await
    }

    /// Returns the transaction's outcome, given the error that ended it. `error` is `None` after success or a timeout.
    pub(super) fn outcome(&self, error: Option<&Error>) -> Outcome {
        let certain = || {
            let code = error.and_then(Error::code).map_or("", |code| code.code());
            CERTAIN.iter().any(|beginning| code.starts_with(beginning))
        };
        match self.known_outcome {
            Outcome::Unknown if certain() => Outcome::Fail,
            known => known,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dsns_are_addresses_or_connection_strings() {
        for good in ["127.0.0.1:5433", "[::1]:5433", "postgresql://me@h:1/db", "host=h port=1"] {
            parse_dsn(good).unwrap_or_else(|e| panic!("{good}: {e}"));
        }
        for bad in ["", "h", "h:x", "host=h port=x", "user=me"] {
            assert!(parse_dsn(bad).is_err(), "{bad}");
        }
    }
}
