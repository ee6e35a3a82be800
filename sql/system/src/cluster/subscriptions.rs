//! The rows of the system views about subscriptions and replication origins.

use std::{sync::Arc, time::Duration};

use catalog::{
    CatalogSnapshot, Object,
    error::{SqlResult, SqlState},
    name::PG_CATALOG,
    subscription::origin_name,
    system_table::{SystemTable, int8, oid, text},
    types::Datum,
};
use gateway::liveness::{LivenessRule, is_alive};
use kv::{Client, Txn};
use replication::{
    Lsn,
    subscription::{
        origin::{self, Progress},
        state::{self, Failure, Report, TablePhase, TableState},
    },
};

use super::{replication::lsn_datum, rows::text_or_null, sessions::timestamp_datum};

/// The relations of `pg_catalog` that [`rows`] fills.
pub const NAMES: [&str; 6] = [
    "pg_replication_origin",
    "pg_replication_origin_status",
    "pg_stat_subscription",
    "pg_stat_subscription_stats",
    "pg_subscription",
    "pg_subscription_rel",
];
/// The age from which a measured lag is out of date, so that its age is added to it. A running worker reports sooner.
const STALE_AFTER: Duration = Duration::from_secs(10);

/// The state of a subscription, for the console and the metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionStatus {
    /// The subscription's name.
    pub name: String,
    /// The name of its database.
    pub database: String,
    /// False after DISABLE, or after an error with `disable_on_error`.
    pub enabled: bool,
    /// Whether a node runs its worker.
    pub is_running: bool,
    /// The number of tables whose first copy is not complete.
    pub tables_copying: u32,
    /// How far the tables are behind the publisher, by the two servers' clocks. `None` before the first stream.
    pub lag: Option<Duration>,
    /// The error that keeps the subscription or one of its tables from going on. It may hold the values of rows.
    pub error: Option<String>,
}

/// All that is stored about a subscription.
struct SubscriptionOverview<'a> {
    object: &'a Object,
    is_enabled: bool,
    report: Report,
    progress: Progress,
    /// The states of the tables that still exist.
    tables: Vec<TableState>,
}

impl<'a> SubscriptionOverview<'a> {
    /// Reads the subscriptions of one database at the snapshot of `txn`.
    async fn read_all(txn: &Txn, catalog: &'a CatalogSnapshot) -> SqlResult<Vec<SubscriptionOverview<'a>>> {
        let subscriptions = Vec::from_iter(catalog.subscriptions());
        let origins = if subscriptions.is_empty() { Vec::new() } else { origin::all(txn).await? };

        let mut overviews = Vec::new();
        for (object, subscription) in subscriptions {
            let mut report = state::report(txn, object.id).await?;
            let mut tables = state::tables(txn, object.id).await?;
            tables.retain(|state| catalog.by_id(state.table).is_some());

            let name = origin_name(object.id);
            let progress = match origins.iter().find(|origin| origin.name == name) {
                Some(origin) => origin.progress(txn).await?.unwrap_or_default(),
                None => {
                    report.failure = Some(Failure {
                        sqlstate: SqlState::UNDEFINED_OBJECT.0.to_owned(),
                        message: format!("replication origin \"{name}\" does not exist"),
                        detail: "The subscription was restored from a backup, or its origin was dropped.".to_owned(),
                        ..Failure::default()
                    });
                    Progress::default()
                }
            };

            overviews.push(SubscriptionOverview { object, is_enabled: subscription.enabled, report, progress, tables });
        }
        Ok(overviews)
    }

    /// Returns the process id of the worker, if it is running.
    async fn pid(&self, client: &Client) -> SqlResult<Option<u32>> {
        let worker = self.progress.holder.filter(|holder| holder.pid == self.report.activity.pid);
        let Some(worker) = worker else { return Ok(None) };
        Ok(is_alive(client, worker, LivenessRule::LeaseExpiry).await?.then_some(worker.pid))
    }

    fn tables_copying(&self) -> usize {
        self.tables.iter().filter(|state| state.awaits_copy()).count()
    }

    /// Returns the lag at the time of `txn`.
    fn lag(&self, client: &Client, txn: &Txn) -> Option<Duration> {
        let activity = &self.report.activity;
        if activity.measured_us == 0 {
            return None;
        }

        let lag = Duration::from_micros(activity.lag_us);
        let now_us = client.pd().clock_history().unix_ms(txn.start_ts()) * 1000;
        let age = Duration::from_micros(now_us.saturating_sub(activity.measured_us));
        let is_stale = age > STALE_AFTER || activity.pid == 0;
        Some(if is_stale { lag + age } else { lag })
    }

    fn state(&self, is_running: bool) -> &'static str {
        match &self.report.failure {
            _ if !self.is_enabled => "disabled",
            Some(failure) if failure.is_transient => "retrying",
            Some(_) => "failed",
            None if is_running && self.report.activity.copied_table != 0 => "copying",
            None if is_running && self.report.activity.sent_us != 0 => "streaming",
            None => "starting",
        }
    }
}

/// Returns the rows of one of [`NAMES`]. `databases` has the catalog of the session's database, followed by those of
/// the other databases that have a subscription.
pub async fn rows(name: &str, databases: &[Arc<CatalogSnapshot>], txn: &Txn) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, name);
    match name {
        "pg_replication_origin" => {
            for origin in origin::all(txn).await? {
                rows.push(&[("roident", oid(origin.id)), ("roname", text(&origin.name))]);
            }
        }
        "pg_replication_origin_status" => return origin_status(txn).await,
        "pg_subscription" => {
            for catalog in databases {
                crate::objects::pg_subscription::add_rows(&mut rows, catalog)?;
            }
        }
        "pg_subscription_rel" => {
            if let Some(catalog) = databases.first() {
                for overview in &SubscriptionOverview::read_all(txn, catalog).await? {
                    add_table_rows(&mut rows, overview);
                }
            }
        }
        _ => {
            let newest = txn.client().begin().await?;
            for catalog in databases {
                for overview in SubscriptionOverview::read_all(&newest, catalog).await? {
                    if name == "pg_stat_subscription" {
                        let pid = overview.pid(txn.client()).await?;
                        add_worker_rows(&mut rows, &overview, pid);
                    } else {
                        add_error_count_row(&mut rows, &overview);
                    }
                }
            }
        }
    }
    Ok(rows)
}

/// Returns `pg_replication_origin_status`: the newest progress of the origins that `txn` sees.
pub async fn origin_status(txn: &Txn) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_replication_origin_status");
    let newest = txn.client().begin().await?;
    for origin in origin::all(txn).await? {
        let Some(progress) = origin.progress(&newest).await? else { continue };
        rows.push(&[
            ("local_id", oid(origin.id)),
            ("external_id", text(&origin.name)),
            ("remote_lsn", text(Lsn(progress.remote_lsn).to_string())),
            ("local_lsn", text(Lsn(progress.local_lsn).to_string())),
        ]);
    }
    Ok(rows)
}

fn add_table_rows(rows: &mut SystemTable, overview: &SubscriptionOverview<'_>) {
    for state in &overview.tables {
        let letter = match state.phase() {
            TablePhase::Waiting => "i",
            TablePhase::Copying => "d",
            TablePhase::Copied => "s",
            TablePhase::Ready => "r",
        };
        rows.push(&[
            ("srsubid", oid(overview.object.id)),
            ("srrelid", oid(state.table)),
            ("srsubstate", text(letter)),
            ("srsublsn", lsn_datum(state.copied_lsn)),
        ]);
    }
}

/// Adds a subscription's row of `pg_stat_subscription`, and another one for the table that its worker is copying.
fn add_worker_rows(rows: &mut SystemTable, overview: &SubscriptionOverview<'_>, pid: Option<u32>) {
    let activity = &overview.report.activity;
    let names = [("subid", oid(overview.object.id)), ("subname", text(&overview.object.name))];
    rows.push(&names);

    let Some(pid) = pid.map(|pid| Datum::Int4(pid.cast_signed())) else { return };
    let position =
        lsn_datum(if activity.sent_us == 0 { 0 } else { activity.position.max(overview.progress.remote_lsn) });
    rows.amend(&[
        ("worker_type", text("apply")),
        ("pid", pid.clone()),
        ("received_lsn", position.clone()),
        ("last_msg_send_time", timestamp_datum(activity.sent_us)),
        ("last_msg_receipt_time", timestamp_datum(activity.received_us)),
        ("latest_end_lsn", position),
        ("latest_end_time", timestamp_datum(activity.sent_us)),
    ]);

    if activity.copied_table != 0 {
        rows.push(&names);
        rows.amend(&[
            ("worker_type", text("table synchronization")),
            ("pid", pid),
            ("relid", oid(activity.copied_table)),
        ]);
    }
}

fn add_error_count_row(rows: &mut SystemTable, overview: &SubscriptionOverview<'_>) {
    rows.push(&[
        ("subid", oid(overview.object.id)),
        ("subname", text(&overview.object.name)),
        ("apply_error_count", int8(overview.report.apply_errors.cast_signed())),
        ("sync_error_count", int8(overview.report.copy_errors.cast_signed())),
        ("stats_reset", timestamp_datum(overview.report.reset_us)),
    ]);
}

/// Fills `flaredb.subscriptions`. An error's texts may hold rows, so only the subscription's owner sees them.
pub(crate) async fn add_subscription_rows(
    rows: &mut SystemTable,
    client: &Client,
    catalog: &CatalogSnapshot,
) -> SqlResult<()> {
    let txn = client.begin().await?;
    for overview in SubscriptionOverview::read_all(&txn, catalog).await? {
        let pid = overview.pid(client).await?;
        rows.push(&[
            ("name", text(&overview.object.name)),
            ("state", text(overview.state(pid.is_some()))),
            ("pid", pid.map_or(Datum::Null, |pid| Datum::Int4(pid.cast_signed()))),
            ("tables", int8(overview.tables.len() as i64)),
            ("tables_copying", int8(overview.tables_copying() as i64)),
            ("applied_lsn", lsn_datum(overview.report.activity.position.max(overview.progress.remote_lsn))),
            ("lag_ms", overview.lag(client, &txn).map_or(Datum::Null, |lag| int8(lag.as_millis() as i64))),
            ("missing_rows", int8(overview.report.missing_rows.cast_signed())),
        ]);

        let Some(failure) = &overview.report.failure else { continue };
        let may_read = catalog.acts_as(catalog.user(), catalog.subscription_owner(overview.object));
        let if_readable = |value: &str| text_or_null(if may_read { value } else { "<insufficient privilege>" });
        rows.amend(&[
            ("error_code", text(&failure.sqlstate)),
            ("error", if_readable(&failure.message)),
            ("error_detail", if_readable(&failure.detail)),
            ("error_context", if_readable(&failure.context)),
            ("error_lsn", lsn_datum(failure.lsn)),
            ("error_time", timestamp_datum(failure.time_us)),
        ]);
    }
    Ok(())
}

/// Returns the state of the subscriptions of all databases. Asks no store if there are none.
pub async fn status_of_all(gateway: &gateway::Gateway) -> SqlResult<Vec<SubscriptionStatus>> {
    let mut all = Vec::new();
    for database in replication::subscription::databases(&gateway.known_catalog()) {
        let catalog = gateway.database_catalog(database.id).await?;
        let client = gateway.client();
        let txn = client.begin().await?;
        for overview in SubscriptionOverview::read_all(&txn, &catalog).await? {
            let is_running = overview.pid(client).await?.is_some();
            all.push(SubscriptionStatus {
                name: overview.object.name.clone(),
                database: catalog.own_database().name,
                enabled: overview.is_enabled,
                is_running,
                tables_copying: overview.tables_copying() as u32,
                lag: overview.lag(client, &txn),
                error: overview.report.failure.as_ref().map(|failure| {
                    // The context names the table, and the LSN that SKIP needs.
                    let parts =
                        [&failure.message, &failure.detail, &failure.context].map(|part| part.trim_end_matches('.'));
                    Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(": ")
                }),
            });
        }
    }
    Ok(all)
}
