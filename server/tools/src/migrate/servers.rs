//! The connections of a migration: to the source, to the cluster, and to the target database in it.

use std::{io, sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use kv::{Clock, MonotonicClock};
use parking_lot::Mutex;
use platform::clock::SystemClock;
use postgres_protocol::escape::escape_identifier;
use sha2::{Digest, Sha256};
use tokio_postgres::Client;

use super::{
    locale::Locale,
    password_file::add_password,
    settings::{self, InitialSetting},
};
use crate::postgres_client::ConnectionString;

/// The oldest major version of PostgreSQL that a subscription can follow.
const OLDEST_VERSION: u32 = 15;
/// The version of PostgreSQL that FlareDB reports from cluster version 4 on.
const OLDEST_FLAREDB_DIALECT: u32 = 18;
/// How long a run waits for the sessions of another one. Those of a killed run stay until their statements end.
const LOCK_PATIENCE: Duration = Duration::from_secs(20);
/// The pause between two looks at something that is about to change.
pub(super) const POLL_PAUSE: Duration = Duration::from_millis(200);
/// How long to wait for a server to accept a connection, in seconds, unless the connection string says.
const CONNECT_SECONDS: &str = "10";

/// Makes both servers print values alike, and switches off the limits that a role or database may set.
const SESSION_SETTINGS: &str = "
    SET search_path = ''; SET DateStyle = ISO; SET IntervalStyle = postgres; SET TimeZone = UTC;
    SET extra_float_digits = 3; SET bytea_output = hex; SET lc_monetary = 'C'; SET standard_conforming_strings = on;
    SET row_security = off; SET default_transaction_read_only = off; SET client_min_messages = notice;
    SET default_transaction_isolation = 'read committed'; SET array_nulls = on; SET xmloption = content;
    SET transform_null_equals = off; SET quote_all_identifiers = off; SET backslash_quote = safe_encoding;
    SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN ('statement_timeout', 'lock_timeout',
        'transaction_timeout', 'idle_session_timeout', 'idle_in_transaction_session_timeout')";

/// The settings of the source's sessions that others open: pg_dump and the subscription.
const SOURCE_OPTIONS: &str = "-c statement_timeout=0 -c row_security=off -c lc_monetary=C \
    -c standard_conforming_strings=on -c array_nulls=on -c quote_all_identifiers=off";

/// libpq's environment variables, and the options whose defaults they set.
const ENVIRONMENT: [(&str, &str); 13] = [
    ("PGHOST", "host"),
    ("PGHOSTADDR", "hostaddr"),
    ("PGPORT", "port"),
    ("PGUSER", "user"),
    ("PGPASSWORD", "password"),
    ("PGPASSFILE", "passfile"),
    ("PGDATABASE", "dbname"),
    ("PGOPTIONS", "options"),
    ("PGSERVICE", "service"),
    ("PGAPPNAME", "application_name"),
    ("PGCONNECT_TIMEOUT", "connect_timeout"),
    ("PGTARGETSESSIONATTRS", "target_session_attrs"),
    ("PGLOADBALANCEHOSTS", "load_balance_hosts"),
];

/// Returns whether an error is that of a lost connection or of a failover, after which another attempt may succeed.
pub(super) fn is_transient(error: &anyhow::Error) -> bool {
    error.chain().filter_map(|cause| cause.downcast_ref::<tokio_postgres::Error>()).any(|cause| {
        let has_class = |class: &str| cause.code().is_some_and(|code| code.code().starts_with(class));
        cause.is_closed() || ["08", "40", "57P"].into_iter().any(has_class)
    })
}

/// Returns whether an error says that no server listens at an address.
pub(super) fn is_unreachable(error: &anyhow::Error) -> bool {
    let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
    causes.any(|cause| matches!(cause.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::TimedOut))
}

/// Returns a short name for a text: 16 hexadecimal digits of its SHA-256.
pub(super) fn digest(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..8])
}

/// Runs a query whose rows have one text each.
pub(super) async fn query_texts(client: &Client, query: &str) -> anyhow::Result<Vec<String>> {
    Ok(client.query(query, &[]).await?.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?)
}

/// Takes an advisory lock for the rest of the session, so that two runs never work on the same `subject`.
async fn take_advisory_lock(client: &Client, subject: &str) -> anyhow::Result<()> {
    const CAUSE: &str = "flaredb migrate is at work on this database, or a statement of an interrupted one still runs";

    let key = u64::from_str_radix(&digest(&format!("flaredb migrate {subject}")), 16)?.cast_signed();
    let try_lock =
        async || client.query_one("SELECT pg_try_advisory_lock($1::int8)", &[&key]).await?.try_get::<_, bool>(0);
    if try_lock().await? {
        return Ok(());
    }

    println!(
        "Another {CAUSE}. It goes on unless you stop it. Waiting up to {} s for its end.",
        LOCK_PATIENCE.as_secs()
    );
    let deadline = SystemClock.now() + LOCK_PATIENCE;
    while !try_lock().await? {
        ensure!(SystemClock.now() < deadline, "another {CAUSE}");
        SystemClock.sleep(POLL_PAUSE).await;
    }
    Ok(())
}

fn set_default(connection: &mut ConnectionString, keyword: &str, value: &str) {
    if connection.get(keyword).is_none() {
        connection.set(keyword, value);
    }
}

/// Fills the options that `is_wanted` selects from libpq's environment variables, and those of this command.
fn add_defaults(connection: &mut ConnectionString, is_wanted: impl Fn(&str) -> bool) {
    for (variable, keyword) in ENVIRONMENT.into_iter().filter(|(_, keyword)| is_wanted(keyword)) {
        set_default(connection, keyword, &std::env::var(variable).unwrap_or_default());
    }
    set_default(connection, "connect_timeout", CONNECT_SECONDS);
    set_default(connection, "fallback_application_name", "flaredb migrate");
}

/// Parses a connection string of the source, and fills in the defaults of the options that `is_wanted` selects.
fn source_connection(dsn: &str, is_wanted: impl Fn(&str) -> bool) -> anyhow::Result<ConnectionString> {
    let mut connection = ConnectionString::parse(dsn)?;
    add_defaults(&mut connection, is_wanted);
    connection.add_tls_variables();
    if connection.get("hostaddr").is_none() {
        set_default(&mut connection, "host", "localhost");
    }
    // Behind a fence the primary would look like a standby.
    if connection.get("target_session_attrs") == Some("read-write") {
        let options = format!("{} -c {}=off", connection.get("options").unwrap_or_default(), super::fence::READ_ONLY);
        connection.set("options", options.trim());
    }
    Ok(connection)
}

fn add_source_options(connection: &mut ConnectionString) {
    connection.set("options", format!("{} {SOURCE_OPTIONS}", connection.get("options").unwrap_or_default()).trim());
}

/// Returns what identifies a server, whatever its address.
async fn system_id(client: &Client) -> anyhow::Result<String> {
    Ok(query_texts(client, "SELECT system_identifier::text FROM pg_control_system()").await?.concat())
}

async fn is_flaredb(client: &Client) -> anyhow::Result<bool> {
    Ok(query_texts(client, "SELECT version()").await?.concat().contains("FlareDB"))
}

/// The database that is being moved.
pub(super) struct SourceDatabase {
    pub client: Client,
    /// The complete options of the connection, with the password.
    pub connection: ConnectionString,
    pub database: String,
    pub major_version: u32,
    pub is_flaredb: bool,
    /// The settings with which the session has begun.
    pub initial_settings: Vec<InitialSetting>,
    /// The server's system identifier.
    pub system_id: String,
    /// Identifies the database, whatever its name and address: the server's system identifier and the database's oid.
    pub id: String,
}

impl SourceDatabase {
    /// Connects to `database`, or else to the one that `dsn` names.
    pub async fn connect(dsn: &str, database: Option<&str>) -> anyhow::Result<SourceDatabase> {
        let mut connection = source_connection(dsn, |_| true).context("--from")?;
        if let Some(database) = database {
            connection.set("dbname", database);
        }
        add_password(&mut connection);
        let client = connection.connect().await.context("connecting to the source")?;

        let initial_settings = settings::read_initial(&client).await?;
        client.batch_execute(SESSION_SETTINGS).await?;
        let query = "SELECT current_setting('server_version_num')::int4, session_user::text, datname::text, oid::text
                     FROM pg_database WHERE datname = current_database()";
        let row = client.query_one(query, &[]).await?;
        let major_version = row.try_get::<_, i32>(0)?.unsigned_abs() / 10_000;
        ensure!(major_version >= OLDEST_VERSION, "the source must be PostgreSQL {OLDEST_VERSION} or later");

        let is_flaredb = is_flaredb(&client).await?;
        ensure!(
            !is_flaredb || major_version >= OLDEST_FLAREDB_DIALECT,
            "the source has a cluster version before 4: run `flaredb ctl cluster finalize-upgrade` there first"
        );

        let database: String = row.try_get(2)?;
        connection.set("user", row.try_get::<_, String>(1)?);
        connection.set("dbname", database.clone());
        add_source_options(&mut connection);

        let system_id = system_id(&client).await?;
        let id = format!("{system_id}/{}", row.try_get::<_, &str>(3)?);
        Ok(SourceDatabase { client, connection, database, major_version, is_flaredb, initial_settings, system_id, id })
    }

    /// Opens another session, which begins with the settings of this moment.
    pub async fn connect_again(&self, dsn: &str) -> anyhow::Result<SourceDatabase> {
        let source = SourceDatabase::connect(dsn, Some(&self.database)).await?;
        ensure!(source.id == self.id, "--from now leads to another database");
        Ok(source)
    }

    /// Returns how the cluster's nodes reach the source: by `dsn`, or else as this command does.
    pub fn connection_for_nodes(&self, dsn: Option<&str>) -> anyhow::Result<ConnectionString> {
        let Some(dsn) = dsn else { return Ok(self.connection.clone()) };
        // PGHOSTADDR would lead past the host that `dsn` names.
        let mut connection = source_connection(dsn, |keyword| keyword != "hostaddr").context("--nodes-from")?;
        connection.set("dbname", self.database.clone());
        set_default(&mut connection, "user", self.connection.get("user").unwrap_or_default());
        add_password(&mut connection);
        add_source_options(&mut connection);
        Ok(connection)
    }

    /// Waits for the statements that an earlier run of the migration `name` has left running at the source.
    pub async fn lock(&self, name: &str) -> anyhow::Result<()> {
        take_advisory_lock(&self.client, name).await
    }
}

/// A connection to one database of the cluster. Its writes fire no ordinary triggers, and check no foreign keys.
pub(super) struct TargetDatabase {
    pub client: Client,
    pub database: String,
    /// The messages of the notices that nobody has taken yet.
    notices: Arc<Mutex<Vec<String>>>,
}

impl TargetDatabase {
    /// The most notices that are kept between two calls of [`TargetDatabase::take_notices`].
    const MAX_NOTICES: usize = 100;

    /// Returns the messages of the notices since the last call.
    pub fn take_notices(&self) -> Vec<String> {
        std::mem::take(&mut *self.notices.lock())
    }

    /// Lets another connection of this run work on the database.
    pub async fn unlock(&self) -> anyhow::Result<()> {
        Ok(self.client.batch_execute("SELECT pg_advisory_unlock_all()").await?)
    }
}

/// A connection to the cluster's database `postgres`, from which other databases are created.
pub(super) struct ClusterConnection {
    pub client: Client,
    connection: ConnectionString,
    /// The name of the target database.
    pub database: String,
    pub system_id: String,
}

impl ClusterConnection {
    /// Connects to `HOST:PORT` or to a connection string, whose database defaults to `default_database`.
    pub async fn connect(dsn: &str, default_database: &str) -> anyhow::Result<ClusterConnection> {
        let is_address = !dsn.contains('=') && !dsn.contains("://");
        let dsn = if is_address { format!("postgresql://{dsn}") } else { dsn.to_owned() };
        let mut connection = ConnectionString::parse(&dsn).context("--to")?;

        add_defaults(&mut connection, |keyword| matches!(keyword, "password" | "passfile"));
        set_default(&mut connection, "user", "postgres");
        set_default(&mut connection, "port", "5433");
        set_default(&mut connection, "dbname", default_database);
        add_password(&mut connection);
        let database = connection.remove("dbname").unwrap_or_default();
        connection.set("dbname", "postgres");

        let client = connection.connect().await.context("connecting to the cluster")?;
        ensure!(is_flaredb(&client).await?, "--to does not name a FlareDB cluster");
        let is_superuser = query_texts(&client, "SELECT current_setting('is_superuser')").await? == ["on"];
        ensure!(is_superuser, "--to must name a superuser");

        client.batch_execute(SESSION_SETTINGS).await?;
        let system_id = system_id(&client).await?;
        Ok(ClusterConnection { client, connection, database, system_id })
    }

    /// Keeps other runs from migrating into the same database while this connection lasts.
    pub async fn lock(&self) -> anyhow::Result<()> {
        take_advisory_lock(&self.client, &format!("into {}", self.database)).await
    }

    /// Connects to a database of the cluster.
    pub async fn open(&self, database: &str) -> anyhow::Result<TargetDatabase> {
        self.open_locked(database, &format!("within {database}")).await
    }

    /// Connects to `postgres`, for the statements that concern no database.
    pub async fn open_for_whole_cluster(&self) -> anyhow::Result<TargetDatabase> {
        self.open_locked("postgres", "the whole cluster").await
    }

    async fn open_locked(&self, database: &str, subject: &str) -> anyhow::Result<TargetDatabase> {
        let mut connection = self.connection.clone();
        connection.set("dbname", database);

        let notices = Arc::<Mutex<Vec<String>>>::default();

        let received = Arc::clone(&notices);
        let keep = move |notice: tokio_postgres::error::DbError| {
            let mut received = received.lock();
            if received.len() < TargetDatabase::MAX_NOTICES {
                received.push(notice.message().to_owned());
            }
        };

        let client = connection.connect_with_notices(keep).await.context("connecting to the cluster")?;
        client.batch_execute(SESSION_SETTINGS).await?;
        client.batch_execute("SET session_replication_role = replica").await?;
        take_advisory_lock(&client, subject).await?;
        Ok(TargetDatabase { client, database: database.to_owned(), notices })
    }

    /// Connects to the target database, if it exists.
    pub async fn open_existing(&self) -> anyhow::Result<Option<TargetDatabase>> {
        match Locale::of(&self.client, &self.database).await? {
            Some(_) => self.open(&self.database).await.map(Some),
            None => Ok(None),
        }
    }

    /// Connects to the target database. Creates it with the source's locale if it does not exist.
    pub async fn open_or_create(&self, source: &SourceDatabase) -> anyhow::Result<TargetDatabase> {
        if let Some(target) = self.open_existing().await? {
            return Ok(target);
        }
        self.create(&self.database, &Locale::of_source(source).await?).await
    }

    /// Creates an empty database, and connects to it.
    pub async fn create(&self, database: &str, locale: &Locale) -> anyhow::Result<TargetDatabase> {
        let clause = &locale.clause;
        let create = format!("CREATE DATABASE {} TEMPLATE template0 {clause}", escape_identifier(database));
        self.client.batch_execute(&create).await.with_context(|| {
            format!(
                "creating a database with {clause}; to use another locale, create \"{}\" yourself and add \
                 --accept-locale",
                self.database
            )
        })?;
        self.open(database).await
    }
}
