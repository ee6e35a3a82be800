//! The subcommand `ctl store`.

use anyhow::{bail, ensure};
use clap::Subcommand;
use kv::Clock;
use platform::clock::SystemClock;
use proto::wire::{
    GetStoresRequest, Store, StoreChange, StoreChangeRequest, StoreChangeResponse, StoreState, StoreStatus,
};
use raftstore::MonotonicClock;
use serde_json::json;

use super::{Client, LOOK_AGAIN_AFTER, WaitOptions, describe_status};
use crate::output::{Output, Table, human_bytes};

#[derive(Debug, Subcommand)]
pub(super) enum StoreCommand {
    /// Lists all stores. `store show` and `--output json` have more fields.
    List,
    /// Shows one store.
    Show {
        /// The store's id.
        id: u64,
    },
    /// Moves all leaderships and replicas off a store; it stays a member, and can be used again with `up`.
    Drain {
        /// The store's id.
        id: u64,
        #[command(flatten)]
        patience: WaitOptions,
    },
    /// Cancels a drain, so that the store can receive replicas again.
    Up {
        /// The store's id.
        id: u64,
    },
    /// Drains a store and removes it from the cluster permanently. Its node can be stopped afterwards.
    Remove {
        /// The store's id.
        id: u64,
        #[command(flatten)]
        patience: WaitOptions,
    },
}

pub(super) async fn run(client: &mut Client, verb: &StoreCommand, output: Output) -> anyhow::Result<String> {
    let changed = match verb {
        StoreCommand::List => {
            let stores = client.list_stores(GetStoresRequest {}).await.map_err(describe_status)?.into_inner().stores;
            let table = if output == Output::Table { summary_table(&stores) } else { stores_table(&stores) };
            return Ok(table.render(output));
        }
        StoreCommand::Show { id } => {
            let mut stores =
                client.list_stores(GetStoresRequest {}).await.map_err(describe_status)?.into_inner().stores;
            stores.retain(|s| s.store.as_ref().is_some_and(|s| s.id == *id));
            ensure!(!stores.is_empty(), "no store {id}");
            return Ok(stores_table(&stores).render_one(output));
        }
        StoreCommand::Up { id } => change_store(client, *id, StoreChange::Up).await?,
        StoreCommand::Drain { id, patience } => drain(client, *id, *patience).await?,
        StoreCommand::Remove { id, patience } => {
            let drained = match state_of(client, *id).await? {
                StoreState::Removed => change_store(client, *id, StoreChange::None).await?,
                _ => drain(client, *id, *patience).await?,
            };
            match drained.replicas {
                0 => change_store(client, *id, StoreChange::Remove).await?,
                _ => drained,
            }
        }
    };

    let stores: Vec<_> = changed.store.into_iter().collect();
    ensure!(!stores.is_empty(), "PD's answer names no store");
    Ok(stores_table(&stores).render_one(output))
}

async fn change_store(client: &mut Client, store_id: u64, change: StoreChange) -> anyhow::Result<StoreChangeResponse> {
    let request = StoreChangeRequest { store_id, change: change as i32 };
    Ok(client.change_store(request).await.map_err(describe_status)?.into_inner())
}

async fn state_of(client: &mut Client, id: u64) -> anyhow::Result<StoreState> {
    let now = change_store(client, id, StoreChange::None).await?;
    let state = now.store.and_then(|s| s.store).map_or(0, |s| s.state);
    Ok(StoreState::try_from(state).unwrap_or(StoreState::Up))
}

async fn drain(client: &mut Client, id: u64, patience: WaitOptions) -> anyhow::Result<StoreChangeResponse> {
    let started = SystemClock.now();
    // An error of this first call is final, because it may be PD's refusal of the drain. Errors of later calls are
    // retried, because a change of the PD leader can cause them.
    let mut response = Ok(change_store(client, id, StoreChange::Drain).await?);

    let progress = crate::progress::spinner(&format!("draining store {id}"));
    loop {
        let left = match response {
            Ok(response) => match (response.replicas, response.store.as_ref().map_or(0, |s| s.leaders)) {
                (0, 0) => return Ok(response),
                _ if patience.no_wait => return Ok(response),
                (replicas, leaders) => format!("{replicas} replicas and {leaders} leaderships are left"),
            },
            Err(error) => format!("{error:#}"),
        };

        if SystemClock.now().since(started) >= patience.timeout {
            bail!("store {id} is not empty after {} s: {left}", patience.timeout.as_secs_f64());
        }

        progress.set_message(left);
        SystemClock.sleep(LOOK_AGAIN_AFTER).await;
        response = change_store(client, id, StoreChange::None).await;
    }
}

fn state_name(store: &Store) -> String {
    store.state().as_str_name().trim_start_matches("STORE_STATE_").to_lowercase()
}

fn labels(store: &Store) -> Vec<String> {
    let mut labels: Vec<_> = store.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
    labels.sort_unstable();
    labels
}

/// The main fields of each store, few enough for a terminal.
fn summary_table(stores: &[StoreStatus]) -> Table {
    let mut table =
        Table::new(&["id", "address", "state", "regions", "leaders", "free", "cpu", "requests/s", "release", "labels"]);
    for status in stores {
        let store = status.store.clone().unwrap_or_default();
        table.row(vec![
            json!(store.id),
            json!(store.address),
            json!(state_name(&store)),
            json!(status.regions),
            json!(status.leaders),
            json!(human_bytes(status.available_bytes)),
            json!(format!("{}%", status.cpu_percent)),
            json!(status.load.as_ref().map_or(0, |load| load.reads_per_s + load.writes_per_s)),
            json!(store.reported_build().release),
            json!(labels(&store)),
        ]);
    }
    table
}

pub(crate) fn stores_table(stores: &[StoreStatus]) -> Table {
    let mut table = Table::new(&[
        "id",
        "address",
        "state",
        "regions",
        "leaders",
        "silent_ms",
        "sql",
        "http",
        "available_bytes",
        "labels",
        "requests_per_s",
        "cpu_percent",
        "slow_score",
        "clock_skew_ms",
        "snapshots_sent",
        "snapshots_received",
        "snapshots_running",
        "release",
    ]);
    for status in stores {
        let store = status.store.clone().unwrap_or_default();
        let snapshots = status.snapshots.unwrap_or_default();
        table.row(vec![
            json!(store.id),
            json!(store.address),
            json!(state_name(&store)),
            json!(status.regions),
            json!(status.leaders),
            json!(status.silent_ms),
            json!(store.sql_address),
            json!(store.http_address),
            json!(status.available_bytes),
            json!(labels(&store)),
            json!(status.load.as_ref().map_or(0, |l| l.reads_per_s + l.writes_per_s)),
            json!(status.cpu_percent),
            json!(status.slow_score),
            json!(status.clock_skew_ms),
            json!(snapshots.sent),
            json!(snapshots.received),
            json!(snapshots.sending + snapshots.receiving),
            json!(store.reported_build().release),
        ]);
    }
    table
}
