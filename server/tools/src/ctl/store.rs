//! The subcommand `ctl store`.

use clap::Subcommand;
use platform::admin_api::{GetStoreRequest, ListStoresRequest, Store, UndrainStoreRequest, ms_of};
use proto::units::format_size;
use serde_json::json;

use super::{Client, WaitOptions, message, operation::Change, region::requests_per_second};
use crate::output::{Output, Table};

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
    let (store_id, change, patience) = match *verb {
        StoreCommand::List => {
            let stores = message(client.list_stores(ListStoresRequest {}).await)?.stores;
            let table = if output == Output::Table { summary_table(&stores) } else { stores_table(&stores) };
            return Ok(table.render(output));
        }
        StoreCommand::Show { id } => return show(client, id, output).await,
        StoreCommand::Up { id } => {
            let store = message(client.undrain_store(UndrainStoreRequest { store_id: id }).await)?;
            return Ok(stores_table(&[store]).render_one(output));
        }
        StoreCommand::Drain { id, patience } => (id, Change::Drain(id), patience),
        StoreCommand::Remove { id, patience } => (id, Change::Remove(id), patience),
    };

    change.make(client, patience, &format!("store {store_id} is not known to be empty")).await?;
    show(client, store_id, output).await
}

async fn show(client: &mut Client, store_id: u64, output: Output) -> anyhow::Result<String> {
    let store = message(client.get_store(GetStoreRequest { store_id }).await)?;
    Ok(stores_table(&[store]).render_one(output))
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
fn summary_table(stores: &[Store]) -> Table {
    let mut table =
        Table::new(&["id", "address", "state", "regions", "leaders", "free", "cpu", "requests/s", "release", "labels"]);
    for store in stores {
        table.row(vec![
            json!(store.id),
            json!(store.address),
            json!(state_name(store)),
            json!(store.replica_count),
            json!(store.leader_count),
            json!(format_size(store.available_bytes)),
            json!(format!("{}%", store.cpu_percent)),
            json!(requests_per_second(store.load)),
            json!(store.release),
            json!(labels(store)),
        ]);
    }
    table
}

pub(crate) fn stores_table(stores: &[Store]) -> Table {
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
    for store in stores {
        table.row(vec![
            json!(store.id),
            json!(store.address),
            json!(state_name(store)),
            json!(store.replica_count),
            json!(store.leader_count),
            json!(ms_of(store.silence)),
            json!(store.sql_address),
            json!(store.http_address),
            json!(store.available_bytes),
            json!(labels(store)),
            json!(requests_per_second(store.load)),
            json!(store.cpu_percent),
            json!(store.slow_score),
            json!(store.clock_skew_ms),
            json!(store.snapshots_sent),
            json!(store.snapshots_received),
            json!(store.snapshots_running),
            json!(store.release),
        ]);
    }
    table
}
