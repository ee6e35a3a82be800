//! Fetches snapshots of the cluster's state from PD for the web console. All browsers connected to one node share these
//! snapshots, so PD's load does not grow with the number of viewers.

use std::{sync::Arc, time::Duration};

use kv::{Clock, Instant, MonotonicClock, Pd as _};
use platform::clock::SystemClock;
use proto::{
    KeyRange,
    wire::{OperatorStatus, OperatorsRequest},
};
use sql_port::Phase;
use tokio::{sync::MutexGuard, time::timeout};
use web_console::{COLUMN_MS, cluster::Snapshot, events::EventLog, heat_map::HeatMap};

use crate::Console;

/// The number of regions in one request to PD.
const PAGE_REGIONS: u32 = 1_000;
/// The timeout of one request to PD. After a timeout, the console shows the previous cluster snapshot together with the
/// error.
const PD_TIMEOUT: Duration = Duration::from_secs(2);

/// The latest snapshot of the cluster's stores and regions, with the event log and heat map built from all snapshots so
/// far.
#[derive(Default)]
pub(super) struct ClusterSnapshotState {
    pub latest: Arc<Snapshot>,
    /// Why the last attempt to fetch a snapshot failed.
    pub error: Option<String>,
    pub events: EventLog,
    pub heat_map: HeatMap,
    last_attempt: Option<Instant>,
    /// When `latest` was fetched.
    last_success: Option<Instant>,
}

impl ClusterSnapshotState {
    /// Returns the age of the latest snapshot in ms, if there has been one.
    pub fn age_ms(&self) -> Option<u64> {
        self.last_success.map(|time| SystemClock.now().since(time).as_millis() as u64)
    }
}

/// Locks and returns the cluster snapshot state. First fetches a new snapshot from PD if the latest one is too old.
pub(super) async fn lock_current(console: &Console) -> MutexGuard<'_, ClusterSnapshotState> {
    // Refresh 10 % early. Otherwise a page that polls at exactly the refresh interval would get a new snapshot only
    // every second time.
    refresh_if_stale(console, |snapshot| snapshot.refresh_ms() * 9 / 10).await
}

/// Keeps the heat map and the events up to date while no console is open.
pub(super) async fn run_refresh_loop(console: Arc<Console>) {
    loop {
        SystemClock.sleep(Duration::from_millis(COLUMN_MS - console.now_ms() % COLUMN_MS)).await;
        if console.host.sql_listener.phase() != Phase::Serving {
            return;
        }
        drop(refresh_if_stale(&console, |snapshot| snapshot.background_refresh_ms() - COLUMN_MS / 2).await);
    }
}

async fn refresh_if_stale(console: &Console, age_max_ms: fn(&Snapshot) -> u64) -> MutexGuard<'_, ClusterSnapshotState> {
    let mut state = console.snapshots.lock().await;
    let age_max = Duration::from_millis(age_max_ms(&state.latest));
    if state.last_attempt.is_some_and(|attempted| SystemClock.now().since(attempted) < age_max) {
        return state;
    }

    match fetch_snapshot(console).await {
        Ok((snapshot, _)) if snapshot.is_incomplete(&state.latest) => state.error = None,
        Ok((mut snapshot, operators)) => {
            snapshot.follow(&state.latest);
            state.last_success = Some(SystemClock.now());
            state.events.record(&snapshot, &operators);
            state.heat_map.record(&snapshot);
            state.latest = Arc::new(snapshot);
            state.error = None;
        }
        Err(reason) => state.error = Some(reason),
    }
    state.last_attempt = Some(SystemClock.now());
    state
}

async fn with_timeout<T>(call: impl Future<Output = Result<T, kv::PdError>>) -> Result<T, String> {
    timeout(PD_TIMEOUT, call).await.map_err(|_| "PD does not answer")?.map_err(|error| error.to_string())
}

async fn fetch_snapshot(console: &Console) -> Result<(Snapshot, Vec<OperatorStatus>), String> {
    let gateway = console.host.sql_listener.gateway().ok_or("this node has not found its cluster yet")?;
    let pd = console.host.node.pd_client();
    let status = with_timeout(pd.cluster_status()).await?;

    let mut regions = Vec::new();
    let mut rest = KeyRange::default();
    loop {
        let page = with_timeout(pd.regions(&rest, PAGE_REGIONS)).await?;
        let end = page.last().and_then(|last| Some(last.region.as_ref()?.range.as_ref()?.end_key.clone()));
        regions.extend(page);
        match end {
            Some(end) if end > rest.start => rest.start = end,
            _ => break,
        }
    }

    let mut operators =
        with_timeout(pd.operators(OperatorsRequest { id: 0, finished: true, region_id: 0 })).await?.operators;
    let cluster = gateway.known_catalog();
    operators.iter_mut().for_each(|operator| name_database(&mut operator.reason, &cluster));
    let tables = console.table_names.get(gateway).await;
    Ok((Snapshot::new(console.now_ms(), &status, regions, &tables), operators))
}

/// Replaces the oid in a reason of PD, which knows no names, with the name of its database.
fn name_database(reason: &mut String, cluster: &catalog::CatalogSnapshot) {
    let Some((before, rest)) = reason.split_once("database ") else { return };
    let (oid, after) = rest.split_at(rest.find(|next: char| !next.is_ascii_digit()).unwrap_or(rest.len()));
    if let Some(database) = oid.parse().ok().and_then(|oid| cluster.database_by_id(oid)) {
        *reason = format!("{before}database {}{}", database.name, after.trim_start_matches(" (by oid)"));
    }
}
