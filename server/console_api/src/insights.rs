//! The console API's handlers for the findings and the history of waits, and the task that records that history.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::{extract::State, http::Uri};
use catalog::{CatalogSnapshot, store::wait_history::RETENTION, user_types};
use diagnosis::{
    events,
    findings::{Evidence, Finding},
    history::{self, CauseSeconds, Summary},
    record::Statement,
    recorder::{self, MachineReading},
};
use kv::{Clock, waits::WaitEvent};
use platform::{
    background::ProcessRunDelay,
    clock::{SystemClock, process_cpu_time},
};
use serde_json::{Value, json};
use sql_port::Phase;
use tokio::time::timeout;

use super::{
    login::LoggedInUser,
    reply::{ApiError, Reply, json, parameter},
};
use crate::Console;

/// The time limit for reading the history.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The most databases whose findings a superuser gets. They are the busiest.
const DATABASES_MAX: usize = 16;
/// The most bars of the chart, and the shortest time of one in milliseconds.
const STEPS_MAX: u64 = 180;
const STEP_MS_MIN: u64 = 2_000;
/// The number of statements, and of locks, that are listed.
const LISTED_MAX: usize = 20;
/// The pause between two looks for the gateway of a node that starts.
const START_POLL: Duration = Duration::from_secs(1);

/// Records this node's history of waits until the node drains.
pub(super) async fn record_waits(console: Arc<Console>) {
    let host = &console.host;
    let is_serving = || host.sql_listener.phase() == Phase::Serving;
    let mut run_delay = ProcessRunDelay::default();
    let mut read_machine = || MachineReading {
        cores: host.cpus,
        cpu: process_cpu_time(),
        core_wait: run_delay.read(),
        log_writes: host.node.store_handle().log_writes(),
        pings: host.node.links().into_iter().filter_map(|link| Some((link.peer.0, link.latency?))).collect(),
    };

    while is_serving() {
        match host.sql_listener.gateway() {
            Some(gateway) => recorder::run(gateway, &mut read_machine, &is_serving).await,
            None => SystemClock.sleep(START_POLL).await,
        }
    }
}

async fn in_time(reply: impl Future<Output = Reply>) -> Reply {
    timeout(READ_TIMEOUT, reply)
        .await
        .map_err(|_| ApiError::unavailable("the history of waits was not read in time"))?
}

/// `GET /api/findings`: returns the findings about the nodes, and about the databases that the viewer may look into.
pub(super) async fn get_findings(State(_): State<Arc<Console>>, viewer: LoggedInUser) -> Reply {
    in_time(async {
        let gateway = viewer.sql_node.gateway();
        let cluster = gateway.known_catalog();
        let evidence = Evidence::read(gateway.client(), gateway.now_us()).await?;
        let mut findings = Vec::from_iter(evidence.of_nodes().into_iter().map(|finding| (finding, None)));

        let mut databases = evidence.databases();
        databases.retain(|database| cluster.database_by_id(*database).is_some());
        let in_use = databases.len();
        let own = cluster.database(&viewer.identity.database)?.id;
        databases.retain(|database| viewer.is_admin() || *database == own);
        databases.truncate(DATABASES_MAX);
        let unexamined = in_use - databases.len();
        if !databases.contains(&own) {
            databases.push(own);
        }

        for database in databases {
            let catalog = viewer.catalog_of(database).await?;
            let found =
                user_types::in_session(database, Box::pin(evidence.of_database(gateway.client(), &catalog))).await?;
            findings.extend(found.into_iter().map(|finding| (finding, database_name(&cluster, database))));
        }
        findings.sort_by_key(|(finding, _)| finding.kind);

        let findings = findings.iter().map(|(finding, database)| finding_json(&cluster, finding, database.as_deref()));
        let is_kept = history::is_kept(gateway.client());
        json(&json!({ "findings": Vec::from_iter(findings), "unexamined_databases": unexamined, "is_kept": is_kept }))
    })
    .await
}

fn database_name(cluster: &CatalogSnapshot, database: u32) -> Option<String> {
    cluster.database_by_id(database).map(|database| database.name.clone())
}

fn finding_json(cluster: &CatalogSnapshot, finding: &Finding, database: Option<&str>) -> Value {
    json!({
        "kind": finding.kind.name(),
        "database": database,
        "summary": finding.summary,
        "evidence": finding.evidence,
        "advice": finding.advice,
        "remedy": finding.remedy,
        "statement": finding.statement.as_ref().map(|statement| statement_json(cluster, statement)),
        "seen_ms": finding.seen_us / 1000,
    })
}

/// Every viewer has `pg_read_all_stats`, and so may see all statements.
fn statement_json(cluster: &CatalogSnapshot, statement: &Statement) -> Value {
    json!({
        "query": statement.text,
        // JavaScript's numbers have only 53 bits.
        "query_id": statement.query_id.to_string(),
        "role_oid": statement.role,
        "database_oid": statement.database,
        "role": cluster.roles().by_oid(statement.role).map(|role| &role.name),
        "datname": database_name(cluster, statement.database),
    })
}

/// `GET /api/waits?length_ms=N&end_ms=TIME`: sums the samples of a time. It ends now unless `end_ms` is given.
pub(super) async fn get_waits(State(console): State<Arc<Console>>, viewer: LoggedInUser, uri: Uri) -> Reply {
    let now_ms = console.now_ms();
    let length_ms = parameter(&uri, "length_ms").unwrap_or(u64::MAX).clamp(STEP_MS_MIN, RETENTION.as_millis() as u64);
    let step_ms = length_ms.div_ceil(STEPS_MAX * STEP_MS_MIN) * STEP_MS_MIN;
    let steps = length_ms.div_ceil(step_ms);
    let end_ms = parameter(&uri, "end_ms").unwrap_or(now_ms.next_multiple_of(step_ms));
    let end_ms = end_ms.clamp(steps * step_ms, now_ms + steps * step_ms);
    let start_ms = end_ms - steps * step_ms;

    in_time(async {
        let gateway = viewer.sql_node.gateway();
        let summary = Summary::read(gateway.client(), start_ms * 1000..end_ms * 1000, steps as usize).await?;
        json(&json!({
            "start_ms": start_ms,
            "step_ms": step_ms,
            "now_ms": now_ms,
            "is_kept": history::is_kept(gateway.client()),
            "steps": summary.steps,
            "stores": Vec::from_iter(summary.stores.iter().map(|(id, seconds)| json!({ "id": id, "seconds": seconds }))),
            "statements": top_statements(&gateway.known_catalog(), &summary),
            "locks": top_locks(&viewer, &summary).await?,
        }))
    })
    .await
}

/// Returns those of `all` that have the most seconds.
fn top<T>(all: impl Iterator<Item = T>, seconds: impl Fn(&T) -> f64) -> Vec<T> {
    let mut all = Vec::from_iter(all);
    all.sort_by(|one, other| seconds(other).total_cmp(&seconds(one)));
    all.truncate(LISTED_MAX);
    all
}

fn event_name(event: WaitEvent) -> String {
    let unnamed = if event == WaitEvent::None { "CPU" } else { "other" };
    events::names(event).map_or(unnamed.to_owned(), |(kind, event)| format!("{kind}: {event}"))
}

fn top_statements(cluster: &CatalogSnapshot, summary: &Summary) -> Vec<Value> {
    let total = |seconds: &CauseSeconds| seconds.iter().sum();
    Vec::from_iter(top(summary.statements.values(), |waits| total(&waits.seconds)).into_iter().map(|waits| {
        let events = top(waits.events.iter(), |(_, seconds)| **seconds).into_iter();
        json!({
            "statement": statement_json(cluster, &waits.statement),
            "seconds": waits.seconds,
            "events": Vec::from_iter(events.map(|(event, seconds)| (event_name(*event), seconds))),
        })
    }))
}

/// Tables and keys are named only in the databases that the viewer may look into.
async fn top_locks(viewer: &LoggedInUser, summary: &Summary) -> Result<Vec<Value>, ApiError> {
    let cluster = viewer.sql_node.gateway().known_catalog();
    let own = cluster.database(&viewer.identity.database)?.id;
    let mut catalogs = BTreeMap::new();
    let mut locks = Vec::new();
    for ((database, event, key), waits) in top(summary.locks.iter(), |(_, waits)| waits.seconds) {
        let may_look = (viewer.is_admin() || *database == own) && cluster.database_by_id(*database).is_some();
        if may_look && !catalogs.contains_key(database) {
            catalogs.insert(*database, viewer.catalog_of(*database).await?);
        }

        let catalog = catalogs.get(database);
        let object = user_types::in_session(*database, async { events::locked_object(catalog?, key) }).await;
        let blocker = waits.blocker.as_ref().map(|(blocker, statement)| {
            json!({ "pid": blocker.pid, "is_idle": blocker.is_idle, "statement": statement_json(&cluster, statement) })
        });
        locks.push(json!({
            "event": event_name(*event),
            "table": catalog.and_then(|catalog| events::locked_table(catalog, key)).map(|table| table.shown_name()),
            "key": object,
            "seconds": waits.seconds,
            "waiter": statement_json(&cluster, &waits.waiter),
            "blocker": blocker,
        }));
    }
    Ok(locks)
}
