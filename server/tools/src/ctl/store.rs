//! The subcommand `ctl store`.

use std::time::Duration;

use clap::Subcommand;
use platform::admin_api::{GetStoreRequest, ListStoresRequest, Store, StoreState, UndrainStoreRequest, ms_of};
use proto::units::format_size;
use serde_json::json;

use super::{Client, WaitOptions, message, operation::Change, parse_timeout, region::requests_per_second, stop};
use crate::output::{Column, Output, Table};

#[derive(Debug, Subcommand)]
pub(super) enum StoreCommand {
    /// Lists the stores. `store show` and `--output json` have more fields.
    List {
        /// Also lists the stores that were removed.
        #[arg(long)]
        all: bool,
    },
    /// Shows one store.
    Show {
        /// The store's id.
        id: u64,
    },
    /// Tells whether each region keeps a quorum of current replicas if a store stops. Exits with 1 if not.
    MayStop {
        /// The store's id.
        id: u64,
        /// With a yes, reserves the stop for a minute or until the store is back, so that no other stop counts on it.
        #[arg(long)]
        reserve: bool,
        /// Asks until the answer is yes.
        #[arg(long)]
        wait: bool,
        /// The maximum time to wait.
        #[arg(long, value_name = "DURATION", default_value = "5min", value_parser = parse_timeout, requires = "wait")]
        timeout: Duration,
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
    let (store_id, change, patience) = match *verb {
        StoreCommand::List { all } => {
            let mut stores = message(client.list_stores(ListStoresRequest {}).await)?.stores;
            stores.retain(|store| all || store.state() != StoreState::Removed);
            let columns = if output == Output::Table { SUMMARY_COLUMNS } else { COLUMNS };
            return Ok(Table::of(&stores, columns).render(output));
        }
        StoreCommand::Show { id } => return show(client, id, output).await,
        StoreCommand::MayStop { id, reserve, wait, timeout } => {
            return stop::may_stop(client, id, reserve, wait.then_some(timeout), output).await;
        }
        StoreCommand::Up { id } => {
            let store = message(client.undrain_store(UndrainStoreRequest { store_id: id }).await)?;
            return Ok(Table::of(&[store], COLUMNS).render_one(output));
        }
        StoreCommand::Drain { id, patience } => (id, Change::Drain(id), patience),
        StoreCommand::Remove { id, patience } => (id, Change::Remove(id), patience),
    };

    change.make(client, patience, &format!("store {store_id} is not known to be empty")).await?;
    show(client, store_id, output).await
}

async fn show(client: &mut Client, store_id: u64, output: Output) -> anyhow::Result<String> {
    let store = message(client.get_store(GetStoreRequest { store_id }).await)?;
    Ok(Table::of(&[store], COLUMNS).render_one(output))
}

fn state_name(store: &Store) -> String {
    super::state_name(store.state().as_str_name(), "STORE_STATE_")
}

fn labels(store: &Store) -> Vec<String> {
    let mut labels: Vec<_> = store.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
    labels.sort_unstable();
    labels
}

/// The main fields of each store, few enough for a terminal.
const SUMMARY_COLUMNS: &[Column<Store>] = &[
    ("id", |store| json!(store.id)),
    ("address", |store| json!(store.address)),
    ("state", |store| json!(state_name(store))),
    ("regions", |store| json!(store.replica_count)),
    ("leaders", |store| json!(store.leader_count)),
    ("free", |store| json!(format_size(store.available_bytes))),
    ("cpu", |store| json!(format!("{}%", store.cpu_percent))),
    ("requests/s", |store| json!(requests_per_second(store.load))),
    ("release", |store| json!(store.release)),
    ("labels", |store| json!(labels(store))),
];

pub(crate) const COLUMNS: &[Column<Store>] = &[
    ("id", |store| json!(store.id)),
    ("address", |store| json!(store.address)),
    ("state", |store| json!(state_name(store))),
    ("draining", |store| json!(store.draining)),
    ("regions", |store| json!(store.replica_count)),
    ("leaders", |store| json!(store.leader_count)),
    ("silent_ms", |store| json!(ms_of(store.silence))),
    ("sql", |store| json!(store.sql_address)),
    ("http", |store| json!(store.http_address)),
    ("available_bytes", |store| json!(store.available_bytes)),
    ("labels", |store| json!(labels(store))),
    ("requests_per_s", |store| json!(requests_per_second(store.load))),
    ("cpu_percent", |store| json!(store.cpu_percent)),
    ("slow_score", |store| json!(store.slow_score)),
    ("clock_skew_ms", |store| json!(store.clock_skew_ms)),
    ("snapshots_sent", |store| json!(store.snapshots_sent)),
    ("snapshots_received", |store| json!(store.snapshots_received)),
    ("snapshots_running", |store| json!(store.snapshots_running)),
    ("release", |store| json!(store.release)),
];
