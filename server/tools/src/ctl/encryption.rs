//! The subcommand `ctl encryption`. Each store has keys of its own, so the stores are called one after the other.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use kv::Clock;
use platform::{
    admin_api::{Keys, KeysRequest, ListStoresRequest, Store, StoreState, encryption_client::EncryptionClient},
    channels::Channels,
    clock::SystemClock,
};
use proto::units::format_size;
use raftstore::MonotonicClock;
use serde_json::{Value, json};
use tonic::transport::Channel;

use super::{Client, describe_status, message, parse_timeout, utc_text};
use crate::{
    output::{Output, Table},
    remote::EndpointOptions,
};

/// The timeout of a call that compacts no table. It leaves a key command its full minute.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause after a step of a retirement that has freed nothing, because old files are still being read.
const RETIREMENT_PAUSE: Duration = Duration::from_secs(2);

/// Flags and verbs of `ctl encryption`.
#[derive(Args, Debug)]
pub(super) struct EncryptionOptions {
    /// Only this store [default: all stores]
    #[arg(long, value_name = "ID", global = true)]
    store: Option<u64>,
    #[command(subcommand)]
    verb: EncryptionCommand,
}

#[derive(Debug, Subcommand)]
enum EncryptionCommand {
    /// Lists each store's keys, with the bytes under each data key.
    Status,
    /// Has each node read its key file or run its key command again, and seal its data keys with the first key.
    RotateMasterKey,
    /// Adds a data key to each store, which encrypts all that it writes from then on.
    RotateDataKey,
    /// Writes all that is under older data keys again, and deletes those keys. It may be interrupted and repeated.
    RetireDataKeys {
        /// The time after which no further step begins on a store.
        #[arg(long, value_name = "DURATION", default_value = "1day", value_parser = parse_timeout)]
        timeout: Duration,
    },
}

pub(super) async fn run(
    client: &mut Client,
    remote: &EndpointOptions,
    options: &EncryptionOptions,
    output: Output,
) -> anyhow::Result<String> {
    let listed = message(client.list_stores(ListStoresRequest {}).await)?.stores;
    let is_chosen =
        |store: &Store| store.state() != StoreState::Removed && options.store.is_none_or(|id| id == store.id);
    let stores = Vec::from_iter(listed.into_iter().filter(is_chosen));
    ensure!(!stores.is_empty(), "there is no such store");

    // A store that fails does not keep the others from their turn.
    let channels = remote.channels()?;
    let mut table = Table::new(&["store", "master_key", "data_key", "state", "created_at", "file_bytes", "log_bytes"]);
    let mut failures = Vec::new();
    for store in &stores {
        match call_store(&channels, store, &options.verb).await {
            Ok(keys) => add_rows(&mut table, store.id, &keys),
            Err(error) => failures.push(format!("store {} at {}: {error:#}", store.id, store.address)),
        }
    }

    if !failures.is_empty() {
        print!("{}", table.render(output));
        bail!("{}", failures.join("; "));
    }
    Ok(table.render(output))
}

async fn call_store(channels: &Channels, store: &Store, verb: &EncryptionCommand) -> anyhow::Result<Keys> {
    let connect = |timeout| channels.open(&store.address, timeout).map(EncryptionClient::new).context("no address");
    let mut client = connect(Some(CALL_TIMEOUT))?;
    let response = match verb {
        EncryptionCommand::Status => client.list_keys(KeysRequest {}).await,
        EncryptionCommand::RotateMasterKey => client.rotate_master_key(KeysRequest {}).await,
        EncryptionCommand::RotateDataKey => client.rotate_data_key(KeysRequest {}).await,
        EncryptionCommand::RetireDataKeys { timeout } => {
            // A step may take as long as any compaction, so a short call first shows that the node answers.
            client.list_keys(KeysRequest {}).await.map_err(describe_status)?;
            return retire_data_keys(connect(None)?, store.id, *timeout).await;
        }
    };
    Ok(response.map_err(describe_status)?.into_inner())
}

async fn retire_data_keys(
    mut client: EncryptionClient<Channel>,
    store: u64,
    timeout: Duration,
) -> anyhow::Result<Keys> {
    let started = SystemClock.now();
    let progress = crate::progress::spinner(&format!("retiring the data keys of store {store}"));
    let mut last_old_bytes = u64::MAX;
    loop {
        let keys = client.retire_data_keys(KeysRequest {}).await.map_err(describe_status)?.into_inner();
        let [old_keys @ .., _current] = &keys.data_keys[..] else { bail!("the store reports no key") };
        if old_keys.is_empty() {
            return Ok(keys);
        }

        let old_bytes = old_keys.iter().map(|key| key.file_bytes + key.log_bytes).sum();
        let remainder = format!("{} are left under {} old keys", format_size(old_bytes), old_keys.len());
        ensure!(SystemClock.now().since(started) < timeout, "after {} s, {remainder}", timeout.as_secs_f64());
        progress.set_message(remainder);

        if old_bytes >= last_old_bytes {
            SystemClock.sleep(RETIREMENT_PAUSE).await;
        }
        last_old_bytes = old_bytes;
    }
}

fn add_rows(table: &mut Table, store: u64, keys: &Keys) {
    let Some(current) = keys.data_keys.last() else {
        let mut row = vec![json!(store), Value::Null, Value::Null, json!("not encrypted")];
        row.extend([Value::Null, Value::Null, Value::Null]);
        return table.row(row);
    };

    for key in &keys.data_keys {
        table.row(vec![
            json!(store),
            json!(keys.master_key),
            json!(key.id),
            json!(if key.id == current.id { "current" } else { "old" }),
            json!(utc_text(key.create_time)),
            json!(key.file_bytes),
            json!(key.log_bytes),
        ]);
    }
}
