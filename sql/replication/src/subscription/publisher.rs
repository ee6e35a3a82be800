//! The commands that a subscriber sends to its publisher, which is PostgreSQL 15 or later, or FlareDB.

use std::{collections::BTreeMap, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use catalog::error::{SqlError, SqlResult, SqlState, sql_bail};

use crate::Lsn;

/// How long a worker waits for the publisher to end the sender of the former worker.
const TERMINATION_WAIT_MS: u32 = 2000;
/// The least time that PostgreSQL gets to answer a request for a keepalive: its own `wal_receiver_timeout`.
const POSTGRES_REPLY_LIMIT: Duration = Duration::from_secs(60);
/// The same for FlareDB, which answers at once. Another node takes over the slot of one that is silent for this long.
const FLAREDB_REPLY_LIMIT: Duration = Duration::from_secs(4);
/// The oldest major version of PostgreSQL whose catalog has the column lists and row filters of publications.
const OLDEST_VERSION: u32 = 15;
/// The first major version of PostgreSQL that can publish generated columns.
const GENERATED_COLUMNS_VERSION: u32 = 18;
/// The settings under which the publisher writes each value in a form that any server reads back unchanged, and
/// no timeout cuts off a table's copy. `transaction_timeout` exists since PostgreSQL 17.
const SETTINGS: &str = "SELECT pg_catalog.set_config('search_path', '', false), \
    pg_catalog.set_config('datestyle', 'ISO', false), pg_catalog.set_config('intervalstyle', 'postgres', false), \
    pg_catalog.set_config('extra_float_digits', '3', false), pg_catalog.set_config('statement_timeout', '0', false), \
    pg_catalog.set_config('idle_in_transaction_session_timeout', '0', false), \
    pg_catalog.set_config('standard_conforming_strings', 'on', false), \
    (SELECT pg_catalog.set_config(name, '0', false) FROM pg_catalog.pg_settings WHERE name = 'transaction_timeout')";
/// The published tables `t`, each with its row `c` of `pg_class`.
const PUBLISHED_TABLES: &str = "pg_catalog.pg_publication_tables t \
    JOIN pg_catalog.pg_namespace n ON n.nspname = t.schemaname \
    JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename";

/// A row of a query's result. `None` stands for NULL.
pub type TextRow = Vec<Option<String>>;

/// Opens replication connections. The server implements it, since this crate has no sockets.
#[async_trait]
pub trait Connector: Send + Sync {
    /// Fails with 42601 unless `connection_string` has libpq's syntax.
    fn check(&self, connection_string: &str) -> SqlResult<()>;
    /// Logs in with `replication=database`. `application_name` applies unless the connection string has one. Fails
    /// with 08006. No error holds a password.
    async fn connect(&self, connection_string: &str, application_name: &str) -> SqlResult<Box<dyn Connection>>;
}

/// A replication connection. Its methods fail with the server's error, or with 08006 if the connection is lost.
#[async_trait]
pub trait Connection: Send {
    /// Returns the major version that the server has reported.
    fn server_version(&self) -> u32;
    /// Returns what the user must be told if the connection has fallen back to plain text.
    fn plain_text_warning(&self) -> Option<&str>;
    /// Returns the number of bytes that have arrived so far, including those of an incomplete message.
    fn received_bytes(&self) -> u64;
    /// Sends a Query message, and returns the rows of its answer. If the answer is a COPY, returns when that begins.
    async fn query(&mut self, sql: &str) -> SqlResult<Vec<TextRow>>;
    /// Waits for CopyData messages, and returns the contents of those that have arrived; `None` at the end of the COPY.
    /// Dropping the future loses no message.
    async fn receive(&mut self) -> SqlResult<Option<Vec<Bytes>>>;
    /// Sends a CopyData message.
    async fn send(&mut self, data: Bytes) -> SqlResult<()>;
}

/// A connection to a publisher.
pub struct Publisher {
    /// The logged-in connection, which runs one command or stream at a time.
    pub connection: Box<dyn Connection>,
}

/// A table's first copy, whose rows are arriving on the connection.
pub struct TableCopy {
    /// The names of the copied columns.
    pub columns: Vec<String>,
    /// The copy includes exactly the transactions that committed before this LSN.
    pub lsn: Lsn,
}

/// Quotes a name, as SQL and the replication commands both accept it.
pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn quote_literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Quotes each name, and separates them by commas.
pub fn list(names: &[String], quote: fn(&str) -> String) -> String {
    Vec::from_iter(names.iter().map(|name| quote(name))).join(",")
}

/// Returns a value of a row; an empty text for NULL.
fn field_text(row: &TextRow, at: usize) -> &str {
    row.get(at).and_then(Option::as_deref).unwrap_or_default()
}

/// Puts `description` before the message of the publisher's error.
fn publisher_error(description: String, error: SqlError) -> SqlError {
    let message = format!("{description}: {}", error.message);
    error.with_message(message)
}

impl Publisher {
    /// Connects for the subscription `name`. Fails with 08006, or with 0A000 if the server is too old.
    pub async fn connect(connector: Option<&dyn Connector>, connection_string: &str, name: &str) -> SqlResult<Self> {
        let connector =
            connector.ok_or_else(|| SqlError::unsupported("a connection to a publisher in this process"))?;
        let not_connected = |error| publisher_error("could not connect to the publisher".to_owned(), error);
        let mut connection = connector.connect(connection_string, name).await.map_err(not_connected)?;
        if connection.server_version() < OLDEST_VERSION {
            return Err(SqlError::unsupported(format!("a subscription to PostgreSQL {}", connection.server_version())));
        }
        connection.query(SETTINGS).await.map_err(not_connected)?;
        Ok(Publisher { connection })
    }

    async fn query(&mut self, sql: &str, description: &str) -> SqlResult<Vec<TextRow>> {
        self.connection.query(sql).await.map_err(|error| publisher_error(format!("could not {description}"), error))
    }

    /// Returns how long the publisher may leave a request for a keepalive unanswered before it counts as lost.
    pub async fn reply_limit(&mut self) -> SqlResult<Duration> {
        let rows = self.query("SELECT pg_catalog.version()", "receive the version of the publisher").await?;
        let is_flaredb = rows.iter().any(|row| field_text(row, 0).contains("FlareDB"));
        if is_flaredb {
            return Ok(FLAREDB_REPLY_LIMIT);
        }

        // While PostgreSQL passes over changes that are not published, it reads requests only after half of this
        // timeout, and never if there is none. It is not shortened, because a worker that applies a change is silent.
        let sql = "SELECT setting FROM pg_catalog.pg_settings WHERE name = 'wal_sender_timeout'";
        let rows = self.query(sql, "receive wal_sender_timeout of the publisher").await?;
        Ok(match rows.first().and_then(|row| field_text(row, 0).parse().ok()) {
            None => POSTGRES_REPLY_LIMIT,
            Some(0) => Duration::MAX,
            Some(milliseconds) => Duration::from_millis(milliseconds).max(POSTGRES_REPLY_LIMIT),
        })
    }

    /// Returns those of `publications` that do not exist.
    pub async fn missing_publications(&mut self, publications: &[String]) -> SqlResult<Vec<String>> {
        let sql = "SELECT pubname FROM pg_catalog.pg_publication";
        let rows = self.query(sql, "receive list of publications from the publisher").await?;
        Ok(publications
            .iter()
            .filter(|name| rows.iter().all(|row| field_text(row, 0) != name.as_str()))
            .cloned()
            .collect())
    }

    /// Returns the schema and the name of each table under whose name the publications send changes. A partition is
    /// left out if its changes come as those of an ancestor.
    pub async fn tables(&mut self, publications: &[String]) -> SqlResult<Vec<(String, String)>> {
        let description = "receive list of replicated tables from the publisher";
        let names = list(publications, quote_literal);
        let sql = format!(
            "SELECT DISTINCT c.oid, t.schemaname, t.tablename FROM {PUBLISHED_TABLES} WHERE t.pubname IN ({names})"
        );
        let tables = self.query(&sql, description).await?;

        let sql = "SELECT i.inhrelid, i.inhparent FROM pg_catalog.pg_inherits i \
            JOIN pg_catalog.pg_class c ON c.oid = i.inhrelid WHERE c.relispartition";
        let partitions = self.query(sql, description).await?;
        let parents = BTreeMap::from_iter(partitions.iter().map(|row| (field_text(row, 0), field_text(row, 1))));

        let listed = BTreeMap::from_iter(tables.iter().map(|row| (field_text(row, 0), row)));
        let has_listed_ancestor = |oid: &str| {
            let ancestors = std::iter::successors(parents.get(oid), |oid| parents.get(**oid));
            ancestors.take(parents.len()).any(|oid| listed.contains_key(*oid))
        };
        let own_tables = tables.iter().filter(|row| !has_listed_ancestor(field_text(row, 0)));
        Ok(own_tables.map(|row| (field_text(row, 1).to_owned(), field_text(row, 2).to_owned())).collect())
    }

    /// Creates the lasting slot of a subscription.
    pub async fn create_slot(&mut self, slot: &str) -> SqlResult<()> {
        let sql = format!("CREATE_REPLICATION_SLOT {} LOGICAL pgoutput (SNAPSHOT 'nothing')", identifier(slot));
        self.query(&sql, &format!("create replication slot \"{slot}\"")).await.map(drop)
    }

    /// Drops a slot, after waiting until no connection uses it.
    pub async fn drop_slot(&mut self, slot: &str) -> SqlResult<()> {
        let sql = format!("DROP_REPLICATION_SLOT {} WAIT", identifier(slot));
        self.query(&sql, &format!("drop replication slot \"{slot}\" on publisher")).await.map(drop)
    }

    /// Begins to copy the published rows and columns of a table, in the snapshot of the new temporary slot `slot`.
    pub async fn begin_copy(
        &mut self,
        slot: &str,
        schema: &str,
        name: &str,
        publications: &[String],
    ) -> SqlResult<TableCopy> {
        let description = format!("start initial contents copy for table \"{schema}.{name}\"");
        self.query("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ", &description).await?;
        let sql = format!("CREATE_REPLICATION_SLOT {} TEMPORARY LOGICAL pgoutput (SNAPSHOT 'use')", identifier(slot));
        let lsn: Lsn = self.query(&sql, &description).await?.first().map_or("", |row| field_text(row, 1)).parse()?;

        let sql = format!(
            "SELECT t.pubname, t.rowfilter, c.relkind, a.attname, a.attgenerated FROM {PUBLISHED_TABLES} \
             LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attname = ANY (t.attnames) \
             WHERE t.schemaname = {} AND t.tablename = {} AND t.pubname IN ({}) ORDER BY a.attnum",
            quote_literal(schema),
            quote_literal(name),
            list(publications, quote_literal)
        );
        let rows = self.query(&sql, &description).await?;

        let has_generated_columns = self.connection.server_version() >= GENERATED_COLUMNS_VERSION;
        let (sql, columns) = copy_statement(schema, name, &rows, has_generated_columns)?;
        self.query(&sql, &description).await?;
        Ok(TableCopy { columns, lsn })
    }

    /// Ends the transaction of a copy whose rows have all arrived, and drops its slot.
    pub async fn end_copy(&mut self, slot: &str) -> SqlResult<()> {
        self.query("COMMIT", "finish transaction on publisher").await?;
        self.drop_slot(slot).await
    }

    /// Ends the process `former_pid` if it still holds the slot, and returns the id of this connection's process. The
    /// publisher would wait for `wal_sender_timeout` if the former worker's node has vanished without closing its socket.
    pub async fn replace_sender(&mut self, slot: &str, former_pid: u32) -> SqlResult<u32> {
        let sql = format!(
            "SELECT pg_catalog.pg_terminate_backend(active_pid, {TERMINATION_WAIT_MS}) \
             FROM pg_catalog.pg_replication_slots WHERE slot_name = {} AND active_pid = {former_pid}",
            quote_literal(slot)
        );
        if let Err(error) = self.connection.query(&sql).await {
            tracing::info!(slot, former_pid, %error, "the former sender of a subscription was not terminated");
        }

        let rows = self.query("SELECT pg_catalog.pg_backend_pid()", "start WAL streaming").await?;
        Ok(rows.first().and_then(|row| field_text(row, 0).parse().ok()).unwrap_or(0))
    }

    /// Starts the stream of the transactions that commit at or after `start`.
    pub async fn start_stream(
        &mut self,
        slot: &str,
        start: Lsn,
        subscription: &catalog::object::properties::Subscription,
    ) -> SqlResult<()> {
        let slot = identifier(slot);
        let names = quote_literal(&list(&subscription.publications, identifier));
        let origin = if subscription.only_local { ", origin 'none'" } else { "" };
        let sql = format!(
            "START_REPLICATION SLOT {slot} LOGICAL {start} (proto_version '1', publication_names {names}{origin})"
        );
        self.query(&sql, "start WAL streaming").await.map(drop)
    }
}

/// Returns the COPY that reads the published part of a table, and the names of its columns. Each of `rows` has a
/// publication, its row filter, the table's kind, a column, and whether that column is generated.
fn copy_statement(
    schema: &str,
    name: &str,
    rows: &[TextRow],
    has_generated_columns: bool,
) -> SqlResult<(String, Vec<String>)> {
    let mut publications = BTreeMap::<&str, (&str, Vec<String>)>::new();
    for row in rows {
        let (_, columns) = publications.entry(field_text(row, 0)).or_insert((field_text(row, 1), Vec::new()));
        let is_sent = !field_text(row, 3).is_empty() && (has_generated_columns || field_text(row, 4).is_empty());
        if is_sent {
            columns.push(field_text(row, 3).to_owned());
        }
    }

    let Some((_, columns)) = publications.values().next() else {
        sql_bail!(UNDEFINED_OBJECT, "table \"{schema}.{name}\" not found on publisher");
    };
    if publications.values().any(|(_, other)| other != columns) {
        let message =
            format!("cannot use different column lists for table \"{schema}.{name}\" in different publications");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }

    let filters = Vec::from_iter(publications.values().map(|(filter, _)| *filter));
    let condition = if filters.contains(&"") { String::new() } else { format!(" WHERE ({})", filters.join(") OR (")) };
    let is_partitioned = rows.iter().any(|row| field_text(row, 2) == "p");
    let is_plain = !is_partitioned && !columns.is_empty() && rows.iter().all(|row| field_text(row, 4).is_empty());

    let table = format!("{}.{}", identifier(schema), identifier(name));
    let names = list(columns, identifier);
    let sql = if is_plain && condition.is_empty() {
        format!("COPY {table} ({names}) TO STDOUT")
    } else {
        let only = if is_partitioned { "" } else { "ONLY " };
        format!("COPY (SELECT {names} FROM {only}{table}{condition}) TO STDOUT")
    };
    Ok((sql, columns.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statement(rows: &[[&str; 5]], has_generated_columns: bool) -> SqlResult<String> {
        let rows = Vec::from_iter(rows.iter().map(|row| row.map(|text| Some(text.to_owned())).to_vec()));
        copy_statement("s", "t", &rows, has_generated_columns).map(|(sql, _)| sql)
    }

    /// A PostgreSQL with this `wal_sender_timeout`, in milliseconds.
    struct Postgres(&'static str);

    #[async_trait]
    impl Connection for Postgres {
        fn server_version(&self) -> u32 {
            18
        }
        fn plain_text_warning(&self) -> Option<&str> {
            None
        }
        fn received_bytes(&self) -> u64 {
            0
        }
        async fn query(&mut self, sql: &str) -> SqlResult<Vec<TextRow>> {
            let value = if sql.contains("wal_sender_timeout") { self.0 } else { "PostgreSQL 18.6" };
            Ok(vec![vec![Some(value.to_owned())]])
        }
        async fn receive(&mut self) -> SqlResult<Option<Vec<Bytes>>> {
            Ok(None)
        }
        async fn send(&mut self, _: Bytes) -> SqlResult<()> {
            Ok(())
        }
    }

    #[test]
    fn a_publisher_may_be_silent_for_as_long_as_its_timeout_lets_it() {
        let limit = |timeout| {
            let mut publisher = Publisher { connection: Box::new(Postgres(timeout)) };
            futures::FutureExt::now_or_never(publisher.reply_limit()).unwrap().unwrap()
        };
        assert_eq!(limit("1000"), Duration::from_secs(60));
        assert_eq!(limit("300000"), Duration::from_secs(300));
        assert_eq!(limit("0"), Duration::MAX);
    }

    #[test]
    fn a_row_is_copied_if_any_publication_includes_it() {
        let low = ["l", "a < 1", "r", "a", ""];
        let high = ["m", "a > 9", "r", "a", ""];
        let all = ["n", "", "r", "a", ""];
        let filtered = r#"COPY (SELECT "a" FROM ONLY "s"."t" WHERE (a < 1) OR (a > 9)) TO STDOUT"#;
        assert_eq!(statement(&[low, high], false).unwrap(), filtered);
        assert_eq!(statement(&[low, all], false).unwrap(), r#"COPY "s"."t" ("a") TO STDOUT"#);
        assert!(statement(&[low, ["m", "", "r", "b", ""]], false).is_err() && statement(&[], false).is_err());
    }

    #[test]
    fn generated_columns_are_copied_only_from_a_server_that_publishes_them() {
        let rows = [["p", "", "p", "a", ""], ["p", "", "p", "g", "s"]];
        assert_eq!(statement(&rows, false).unwrap(), r#"COPY (SELECT "a" FROM "s"."t") TO STDOUT"#);
        assert_eq!(statement(&rows, true).unwrap(), r#"COPY (SELECT "a","g" FROM "s"."t") TO STDOUT"#);
    }
}
