//! A minimal SQL driver for the simulator. It runs simple and prepared statements, and returns rows of integers.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlState},
    types::Format,
};
use gateway::{Gateway, config::Startup};
use proto::{
    KeyRange,
    keyspace::{SQL_KEYSPACE, table_range},
};
use session::SqlNode;
use session::{LocalSession, Step};

use crate::runtime::World;

/// The result of a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The command tag from CommandComplete.
    pub tag: String,
    /// The rows; workloads use columns of numbers only.
    pub rows: Vec<Vec<i64>>,
}

impl Answer {
    /// How many rows an UPDATE, INSERT or DELETE changed.
    pub fn changed(&self) -> u64 {
        self.tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or_default()
    }
}

/// A workload's SQL client for one node (gateway), with at most one connection per database. A clone gets its own.
pub struct SqlClient {
    sql_node: Arc<SqlNode>,
    client: kv::Client,
    world: World,
    /// By the name of the database.
    connections: BTreeMap<String, Box<Connection>>,
}

impl Clone for SqlClient {
    fn clone(&self) -> Self {
        SqlClient::new(self.sql_node.clone(), self.client.clone(), self.world.clone())
    }
}

impl SqlClient {
    /// A client that has not connected yet.
    pub fn new(sql_node: Arc<SqlNode>, client: kv::Client, world: World) -> Self {
        SqlClient { sql_node, client, world, connections: BTreeMap::new() }
    }

    /// Returns the simulation that the client runs in.
    pub fn world(&self) -> &World {
        &self.world
    }

    /// Returns the SQL layer (`Gateway`) of the node that this client connects to.
    pub fn gateway(&self) -> &Arc<Gateway> {
        self.sql_node.gateway()
    }

    /// Returns the key range of a table of the database `postgres`, as this client's node knows it.
    pub fn table_range(&self, name: &str) -> impl Future<Output = Result<KeyRange, SqlError>> + Send {
        let gateway = Arc::clone(self.gateway());
        async move {
            let catalog = gateway.database_catalog(catalog::database::FIRST).await?;
            Ok(table_range(SQL_KEYSPACE, catalog.resolve(None, name)?.storage_id))
        }
    }

    /// Returns the SQL service that the client connects to.
    pub fn sql_node(&self) -> &Arc<SqlNode> {
        &self.sql_node
    }

    /// Returns the kv client of the node that this SQL client connects to.
    pub fn kv(&self) -> &kv::Client {
        &self.client
    }

    /// Closes the sessions. The next use reconnects.
    pub fn hang_up(&mut self) {
        self.connections.clear();
    }

    /// Returns the connection to the database `postgres`, and connects first if there is none.
    pub fn connection(&mut self) -> Result<&mut Connection, SqlError> {
        self.connection_to("postgres")
    }

    /// Returns the connection to `database`, and connects first if there is none.
    pub fn connection_to(&mut self, database: &str) -> Result<&mut Connection, SqlError> {
        if !self.connections.contains_key(database) {
            let startup = Startup { user: "postgres".into(), database: database.into(), ..Startup::default() };
            let session = self.sql_node.connect_local(startup)?;
            let client = self.client.clone();
            let world = self.world.clone();
            let prepared = BTreeMap::new();
            let connection = Connection { session, client, world, prepared, had_warning: false };
            self.connections.insert(database.to_owned(), Box::new(connection));
        }
        Ok(self.connections.get_mut(database).expect("made just now"))
    }
}

/// A simulated SQL connection: the server's session, and client-side state such as the prepared statements.
pub struct Connection {
    session: LocalSession,
    client: kv::Client,
    world: World,
    /// Names of prepared statements by their text.
    prepared: BTreeMap<&'static str, String>,
    /// Whether the last statement returned a warning or a notice.
    had_warning: bool,
}

impl Connection {
    /// Returns the server-side session of this connection.
    pub fn session(&self) -> &LocalSession {
        &self.session
    }

    /// Returns the number of keys that currently exist in `range`.
    pub async fn left_in(&mut self, range: KeyRange) -> Result<usize, kv::Error> {
        let txn = self.client.begin().await?;
        let mut scan = txn.scan(kv::ScanOptions { range, ..Default::default() });
        let mut left = 0;
        while let Some(page) = scan.next_page().await? {
            left += page.rows.len();
        }
        Ok(left)
    }

    /// Runs `sql` with the simple query protocol.
    pub async fn query(&mut self, sql: &str) -> Result<Answer, SqlError> {
        self.had_warning = false;
        self.session.simple(sql).await?;
        self.read_results().await
    }

    /// Runs `sql` like [`Self::query`], and ignores its rows.
    pub async fn perform(&mut self, sql: &str) -> Result<(), SqlError> {
        self.session.simple(sql).await?;
        while self.session.next().await?.is_some() {}
        self.had_warning = !self.session.take_notices().is_empty();
        Ok(())
    }

    /// Runs a statement with Bind, Execute and Sync. It is prepared on first use.
    pub async fn run(&mut self, sql: &'static str, params: &[i64]) -> Result<Answer, SqlError> {
        self.had_warning = false;
        let answer = self.execute(sql, params).await;
        // Send Sync even after an error, because it is Sync that rolls back a failed implicit transaction.
        let synced = self.session.sync().await;
        let answer = answer?;
        synced.map(|()| answer)
    }

    async fn execute(&mut self, sql: &'static str, params: &[i64]) -> Result<Answer, SqlError> {
        let name = match self.prepared.get(sql) {
            Some(name) => name.clone(),
            None => {
                let name = format!("s{}", self.prepared.len());
                self.session.parse(&name, sql, &[]).await?;
                self.prepared.insert(sql, name.clone());
                name
            }
        };
        let params = params.iter().map(|param| Some(Bytes::from(param.to_string()))).collect();
        self.session.bind("", &name, &[Format::Text], params, &[Format::Binary]).await?;
        self.session.execute("", 0, true).await?;
        self.read_results().await
    }

    async fn read_results(&mut self) -> Result<Answer, SqlError> {
        let mut answer = Answer::default();
        while let Some(step) = self.session.next().await? {
            match step {
                Step::Rows(batch) => {
                    for row in 0..batch.len() {
                        let numbers = (0..batch.width()).map(|column| {
                            let datum = batch.datum(row, column)?;
                            datum.as_i64().ok_or_else(|| SqlError::internal("a workload asked for what is no number"))
                        });
                        answer.rows.push(numbers.collect::<Result<_, _>>()?);
                    }
                }
                Step::Done(tag) => answer.tag = tag,
                _ => {}
            }
        }

        self.had_warning = !self.session.take_notices().is_empty();
        Ok(answer)
    }

    /// Returns whether the last statement returned a warning or a notice.
    pub fn was_warned(&self) -> bool {
        self.had_warning
    }

    /// Runs COMMIT. Fails with 40001 if the server rolled the transaction back instead.
    pub async fn commit(&mut self) -> Result<(), SqlError> {
        let answer = self.query("COMMIT").await?;
        match answer.tag.as_str() {
            "COMMIT" => Ok(()),
            other => Err(SqlError::serialization(format!("COMMIT was answered with {other}"))),
        }
    }

    /// Ends a transaction in which a statement failed.
    pub async fn give_up(&mut self) {
        if let Err(error) = self.query("ROLLBACK").await {
            self.world.fail(format!("ROLLBACK was refused: {error}"));
        }
    }
}

/// Returns whether `error` means that the outcome of the commit is unknown.
pub(super) fn is_commit_unknown(error: &SqlError) -> bool {
    error.sqlstate == SqlState::TRANSACTION_RESOLUTION_UNKNOWN
}
