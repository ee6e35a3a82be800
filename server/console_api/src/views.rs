//! The console API's handlers for data from PD and the nodes: stores and regions, the heat map, the charts, and
//! warnings.

use std::{collections::VecDeque, sync::Arc};

use axum::{
    extract::State,
    http::{StatusCode, Uri},
};
use catalog::{CatalogSnapshot, user_types};
use serde::Serialize;
use serde_json::json;
use table::codec::key_text::{HIDDEN, shown_to_user, visible_part};
use web_console::{
    RETENTION_MS,
    attention::{self, Finding, Severity},
    chart,
    cluster::Snapshot,
    events::Event,
    history::Window,
};

use super::{
    login::LoggedInUser,
    queries,
    reply::{ApiError, Reply, json, parameter},
    sampler, snapshots,
};
use crate::{Console, replication_status};

/// The maximum number of charts in one request.
const CHARTS_MAX: usize = 8;
/// The maximum number of table names in the details of a region.
const REGION_TABLES_MAX: usize = 20;

#[derive(Serialize)]
struct ClusterReply<'a> {
    /// The cluster snapshot, or `None` if the browser already has the latest one.
    snapshot: Option<&'a Snapshot>,
    events: Option<&'a VecDeque<Event>>,
    error: Option<&'a str>,
    refresh_ms: u64,
    age_ms: Option<u64>,
}

/// `GET /api/cluster?known=AT_MS`: returns the stores, regions and events. They are omitted if `known` is the time of
/// the latest snapshot.
pub(super) async fn get_cluster(State(console): State<Arc<Console>>, _: LoggedInUser, uri: Uri) -> Reply {
    let state = snapshots::lock_current(&console).await;
    let is_new = parameter(&uri, "known") != Some(state.latest.at_ms);
    json(&ClusterReply {
        snapshot: is_new.then_some(&*state.latest),
        events: is_new.then(|| state.events.events()),
        error: state.error.as_deref(),
        refresh_ms: state.latest.refresh_ms(),
        age_ms: state.age_ms(),
    })
}

/// `GET /api/region?id=ID`: returns a region's start and end keys, its tables, and its placement violations.
pub(super) async fn get_region(State(console): State<Arc<Console>>, viewer: LoggedInUser, uri: Uri) -> Reply {
    let snapshot = snapshots::lock_current(&console).await.latest.clone();
    let id = parameter(&uri, "id");
    let region = snapshot.regions.iter().find(|region| Some(region.id) == id);
    let region = region.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, "no such region"))?;

    let tables = console.table_names.get(viewer.sql_node.gateway()).await;
    let mut boundaries = Vec::new();
    for key in [&region.range.start, &region.range.end] {
        let catalog = viewer.catalog_at(key).await?;
        boundaries.push(user_types::in_session(catalog.database_id(), async { format_boundary(&catalog, key) }).await);
    }

    json(&json!({
        "start": boundaries[0],
        "end": boundaries[1],
        "tables": Vec::from_iter(tables.within(&region.range).take(REGION_TABLES_MAX)),
        "violations": region.violations,
        "epoch": region.epoch,
        "pinned": region.held_ms == Some(u64::MAX),
        "held_ms": region.held_ms,
    }))
}

/// `GET /api/find-region?search=TEXT`: returns the id of the region with this id or this table.
pub(super) async fn find_region(State(console): State<Arc<Console>>, viewer: LoggedInUser, uri: Uri) -> Reply {
    let snapshot = snapshots::lock_current(&console).await.latest.clone();
    let tables = console.table_names.get(viewer.sql_node.gateway()).await;
    let region = snapshot.find_region(&parameter::<String>(&uri, "search").unwrap_or_default(), &tables);
    let region = region.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, "No region or table matches."))?;
    json(&json!({ "id": region.id }))
}

/// Formats a region boundary as `flaredb.regions` shows it, or in hexadecimal if the key belongs to no table of the
/// viewer's catalog.
fn format_boundary(catalog: &CatalogSnapshot, key: &[u8]) -> String {
    shown_to_user(catalog, key).unwrap_or_else(|| hex::encode(visible_part(catalog, None, key)))
}

/// `GET /api/heat_map`: returns the load on each region over the last hour.
pub(super) async fn get_heat_map(State(console): State<Arc<Console>>, _: LoggedInUser) -> Reply {
    let state = snapshots::lock_current(&console).await;
    json(&state.heat_map.grid(&state.latest))
}

/// `GET /api/charts?names=NAME,NAME&window_ms=N&width=PIXELS`: returns the named charts, rendered as SVG.
pub(super) async fn get_charts(State(console): State<Arc<Console>>, _: LoggedInUser, uri: Uri) -> Reply {
    let window = Window::new(
        sampler::collect_remote_samples(&console).await,
        parameter(&uri, "window_ms").unwrap_or(RETENTION_MS),
    );

    let names: String = parameter(&uri, "names").unwrap_or_default();
    let charts: Option<Vec<_>> = {
        let history = console.history.lock();
        names.split(',').take(CHARTS_MAX).map(|name| chart::chart(name, &history, window)).collect()
    };
    let mut charts = charts.ok_or_else(|| ApiError::bad_request("no such chart"))?;

    let width = parameter(&uri, "width").unwrap_or_default();
    for chart in &mut charts {
        chart.render(window, width).map_err(ApiError::unavailable)?;
    }
    json(&json!({ "window": window, "charts": charts }))
}

/// `GET /api/replication`: returns the replication slots, the subscriptions and the backup schedule. The error of a
/// subscription may hold rows, so only superusers see its text.
pub(super) async fn get_replication(viewer: LoggedInUser) -> Reply {
    let mut status = replication_status::fetch(viewer.sql_node.gateway()).await?;
    if !viewer.is_admin() {
        for error in status.subscriptions.iter_mut().flat_map(|subscription| &mut subscription.error) {
            *error = HIDDEN.to_owned();
        }
    }
    json(&status)
}

/// `GET /api/attention`: returns the cluster's current problems, the most urgent first.
pub(super) async fn get_problems(State(console): State<Arc<Console>>, viewer: LoggedInUser) -> Reply {
    let activity = match viewer.sql_node.gateway().lease_age() {
        Some(_) => queries::attention_counts(&console, &viewer).await.map_err(|error| error.message),
        None => Err("this node is cut off from PD".to_owned()),
    };
    // Where SQL does not answer, that is already a finding.
    let replication = match activity {
        Ok(_) => replication_status::fetch(viewer.sql_node.gateway()).await,
        Err(_) => Ok(Default::default()),
    };

    let state = snapshots::lock_current(&console).await;
    let mut findings = attention::findings(&state.latest, &console.history.lock(), activity);
    match replication {
        Ok(status) => findings.extend(status.findings()),
        Err(error) => {
            let text = format!("Slots, subscriptions and backups cannot be read: {}", error.message);
            findings.push(Finding { severity: Severity::Warning, text, page: "replication" });
        }
    }
    if state.error.is_some() {
        let text = "This node cannot reach PD: the cluster may have lost its quorum".to_owned();
        findings.insert(0, Finding { severity: Severity::Critical, text, page: "stores" });
    }
    json(&findings)
}
