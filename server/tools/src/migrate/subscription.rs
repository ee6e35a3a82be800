//! The migration's publication and slot at the source, and its subscription in the target. All have the same name.
//!
//! The publication names its tables one by one. With FOR ALL TABLES, PostgreSQL would refuse UPDATE and DELETE on every
//! table without a replica identity.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, bail, ensure};
use kv::{Clock, MonotonicClock};
use platform::clock::SystemClock;
use postgres_protocol::escape::escape_literal;

use super::{
    extensions,
    servers::{POLL_PAUSE, SourceDatabase, TargetDatabase, is_transient, query_texts},
    state::State,
    tables::{self, RelationName, Table},
};
use crate::postgres_client::{ConnectionString, is_plain_text_warning};

/// How long a disabled subscription may keep its slot before its WAL sender is terminated.
const RELEASE_PATIENCE: Duration = Duration::from_secs(5);
/// How long to wait for a slot to become free.
const SLOT_PATIENCE: Duration = Duration::from_secs(60);

/// The positions of the source's WAL and of the migration's slot, in bytes.
pub(super) struct WalPositions {
    pub flushed: u64,
    /// The target has committed all changes before this position.
    pub confirmed: u64,
}

/// What `flaredb.subscriptions` says about the subscription.
pub(super) struct Status {
    pub state: String,
    pub tables: i64,
    pub tables_copying: i64,
    /// The last error, with its detail and context.
    pub error: Option<String>,
}

/// Creates, watches and removes the objects that carry the changes.
pub(super) struct Subscription<'a> {
    source: &'a SourceDatabase,
    target: &'a TargetDatabase,
    name: String,
}

fn table_list<'a>(names: impl Iterator<Item = &'a RelationName>) -> String {
    Vec::from_iter(names.map(|name| format!("ONLY {}", name.quoted()))).join(", ")
}

impl<'a> Subscription<'a> {
    pub fn new(source: &'a SourceDatabase, target: &'a TargetDatabase, state: &State) -> Self {
        Subscription { source, target, name: state.name.clone() }
    }

    async fn exists(&self) -> anyhow::Result<bool> {
        let query = format!(
            "SELECT '' FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
             WHERE subname = '{}' AND datname = current_database()",
            self.name
        );
        Ok(!query_texts(&self.target.client, &query).await?.is_empty())
    }

    async fn alter(&self, action: &str) -> anyhow::Result<()> {
        Ok(self.target.client.batch_execute(&format!("ALTER SUBSCRIPTION {} {action}", self.name)).await?)
    }

    /// Adds tables to the publication, or drops them from it.
    async fn alter_publication(&self, verb: &str, tables: String) -> anyhow::Result<()> {
        if !tables.is_empty() {
            self.source.client.batch_execute(&format!("ALTER PUBLICATION {} {verb} TABLE {tables}", self.name)).await?;
        }
        Ok(())
    }

    async fn published_tables(&self) -> anyhow::Result<BTreeSet<RelationName>> {
        let condition = format!(
            "c.oid IN (SELECT prrelid FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid
                       WHERE pubname = '{}')",
            self.name
        );
        tables::relations(&self.source.client, &condition).await
    }

    /// Takes the tables that have lost their replica identity out of the publication, so that they can be updated.
    pub async fn withdraw_unfit_tables(&self) -> anyhow::Result<()> {
        let all = tables::source_tables(self.source).await?;
        let published = self.published_tables().await?;
        let unfit = all.iter().filter(|table| table.obstacle.is_some() && published.contains(&table.name));
        self.alter_publication("DROP", table_list(unfit.map(|table| &table.name))).await
    }

    /// Makes sure that an enabled subscription follows those of `tables` that can be published. The nodes reach the
    /// source by `connection`.
    pub async fn start(&self, tables: &[Table], connection: &ConnectionString) -> anyhow::Result<()> {
        let name = &self.name;
        let source = &self.source.client;
        let exists = self.exists().await?;
        if query_texts(source, &format!("SELECT '' FROM pg_publication WHERE pubname = '{name}'")).await?.is_empty() {
            ensure!(!exists, "the source has lost the publication {name}: start again with --restart");
            // A slot cannot read the WAL from before its publication.
            self.drop_slot().await?;
            source.batch_execute(&format!("CREATE PUBLICATION {name}")).await?;
        }

        let table_names = BTreeSet::from_iter(
            tables.iter().filter(|candidate| candidate.obstacle.is_none()).map(|table| table.name.clone()),
        );
        let published = self.published_tables().await?;
        self.alter_publication("DROP", table_list(published.difference(&table_names))).await?;
        // Each table gets a transaction of its own, so that the migration never holds one lock while it awaits another.
        for table in table_names.difference(&published) {
            self.alter_publication("ADD", table_list([table].into_iter())).await?;
        }

        let keywords = connection.to_keywords();
        let connection = escape_literal(&keywords);
        if !exists {
            return self.create(&connection).await;
        }

        self.positions().await?;
        let stored = format!("SELECT '' FROM pg_subscription WHERE subname = '{name}' AND subconninfo = $1");
        let is_new_connection = self.target.client.query(&stored, &[&keywords]).await?.is_empty();
        if is_new_connection {
            self.alter(&format!("CONNECTION {connection}")).await?;
        }
        self.enable().await?;

        let is_subscribed = format!(
            "c.oid IN (SELECT srrelid FROM pg_subscription_rel JOIN pg_subscription s ON s.oid = srsubid
                       WHERE subname = '{name}')"
        );
        // A refresh also tries the connection.
        if is_new_connection || tables::relations(&self.target.client, &is_subscribed).await? != table_names {
            self.run_connecting(&format!("ALTER SUBSCRIPTION {name} REFRESH PUBLICATION")).await?;
        }
        Ok(())
    }

    /// Runs a statement for which a node connects to the source, and passes on its warning about plain text.
    async fn run_connecting(&self, statement: &str) -> Result<(), tokio_postgres::Error> {
        self.target.take_notices();
        let outcome = self.target.client.batch_execute(statement).await;
        if let Some(warning) = self.target.take_notices().iter().find(|notice| is_plain_text_warning(notice)) {
            eprintln!("flaredb: warning: from the cluster's nodes, {warning}");
        }
        outcome
    }

    /// Creates the slot and the subscription. `connection` is an SQL literal.
    async fn create(&self, connection: &str) -> anyhow::Result<()> {
        let name = &self.name;
        self.drop_slot().await?;
        println!("Creating the slot {name}. That waits for the source's open transactions.");
        let slot = format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')");
        self.source.client.batch_execute(&slot).await.context("creating the replication slot")?;

        let create =
            format!("CREATE SUBSCRIPTION {name} CONNECTION {connection} PUBLICATION {name} WITH (create_slot = false)");
        let Err(error) = self.run_connecting(&create).await else { return Ok(()) };

        // A slot that nobody reads would fill the source's disk.
        if !self.exists().await? {
            self.remove().await?;
        }

        let error = anyhow::Error::new(error);
        let hint =
            if is_transient(&error) { " (if the nodes reach the source otherwise, use --nodes-from)" } else { "" };
        bail!("the subscription was not created{hint}: {error:#}")
    }

    pub async fn enable(&self) -> anyhow::Result<()> {
        self.alter("ENABLE").await
    }

    /// Stops the subscription, and waits until it has let go of the slot.
    pub async fn disable(&self) -> anyhow::Result<()> {
        self.alter("DISABLE").await?;
        self.await_free_slot().await
    }

    async fn await_free_slot(&self) -> anyhow::Result<()> {
        let slot = format!("FROM pg_replication_slots WHERE slot_name = '{}' AND active", self.name);
        let client = &self.source.client;
        let start = SystemClock.now();
        while !query_texts(client, &format!("SELECT '' {slot}")).await?.is_empty() {
            let waited = SystemClock.now().since(start);
            ensure!(waited < SLOT_PATIENCE, "the slot {} is still in use", self.name);
            if waited >= RELEASE_PATIENCE {
                client.batch_execute(&format!("SELECT pg_terminate_backend(active_pid) {slot}")).await?;
            }
            SystemClock.sleep(POLL_PAUSE).await;
        }
        Ok(())
    }

    async fn drop_slot(&self) -> anyhow::Result<()> {
        self.await_free_slot().await?;
        let slot = format!("FROM pg_replication_slots WHERE slot_name = '{}'", self.name);
        Ok(self.source.client.batch_execute(&format!("SELECT pg_drop_replication_slot(slot_name) {slot}")).await?)
    }

    /// Like [`Subscription::remove`], but leaves the source in charge: the jobs that were copied from it do not start.
    pub async fn abandon(&self) -> anyhow::Result<()> {
        if self.exists().await? {
            self.disable().await?;
            extensions::deactivate_cron_jobs(self.target).await?;
        }
        self.remove().await
    }

    /// Drops whatever exists of the subscription, the slot and the publication.
    pub async fn remove(&self) -> anyhow::Result<()> {
        if self.exists().await? {
            self.alter("DISABLE").await?;
            self.alter("SET (slot_name = NONE)").await?;
            self.target.client.batch_execute(&format!("DROP SUBSCRIPTION {}", self.name)).await?;
        }
        self.drop_slot().await?;
        Ok(self.source.client.batch_execute(&format!("DROP PUBLICATION IF EXISTS {}", self.name)).await?)
    }

    /// Fails if the slot is gone, or if the source has deleted WAL that it needs.
    pub async fn positions(&self) -> anyhow::Result<WalPositions> {
        let query = "SELECT (pg_current_wal_flush_lsn() - '0/0')::int8, (confirmed_flush_lsn - '0/0')::int8
                     FROM pg_replication_slots WHERE slot_name::text = $1 AND wal_status <> 'lost'";
        let Some(row) = self.source.client.query_opt(query, &[&self.name]).await? else {
            bail!("the source has lost the slot {}, or its WAL: start again with --restart", self.name);
        };
        let flushed: i64 = row.try_get(0)?;
        let confirmed: i64 = row.try_get(1)?;
        Ok(WalPositions { flushed: flushed.unsigned_abs(), confirmed: confirmed.unsigned_abs() })
    }

    pub async fn status(&self) -> anyhow::Result<Status> {
        let query =
            "SELECT state, tables, tables_copying, nullif(concat_ws(E'\\n  ', error, error_detail, error_context), '')
                     FROM flaredb.subscriptions WHERE name = $1";
        let row = self.target.client.query_opt(query, &[&self.name]).await?;
        let row =
            row.with_context(|| format!("the subscription {} was dropped: start again with --restart", self.name))?;
        let tables = row.try_get(1)?;
        let tables_copying = row.try_get(2)?;
        Ok(Status { state: row.try_get(0)?, tables, tables_copying, error: row.try_get(3)? })
    }

    /// Returns whether the source has changed a published table since the subscription was disabled.
    pub async fn has_unapplied_changes(&self) -> anyhow::Result<bool> {
        let query = format!(
            "SELECT '' FROM pg_logical_slot_peek_binary_changes('{0}', NULL, NULL, 'proto_version', '1',
                                                                'publication_names', '{0}')
             WHERE chr(get_byte(data, 0)) IN ('I', 'U', 'D', 'T') LIMIT 1",
            self.name
        );
        Ok(!query_texts(&self.source.client, &query).await?.is_empty())
    }
}
