//! The subcommands `ctl store may-stop` and `ctl cluster stop`.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, bail, ensure};
use kv::Clock;
use platform::{
    admin_api::{
        GetClusterRequest, MayStopRequest, MayStopResponse, StopNodeRequest, Store, StoreState,
        admin_client::AdminClient,
    },
    channels::Channels,
    clock::SystemClock,
};
use raftstore::MonotonicClock;
use serde_json::json;
use tonic::Code;

use super::{CALL_TIMEOUT, Client, LOOK_AGAIN_AFTER, describe_status, message};
use crate::{
    output::{Output, Table, render_fields},
    remote::EndpointOptions,
};

/// Asks whether a store may stop, and with `patience` repeats that until the answer is yes. A no is printed, and is an
/// error too.
pub(super) async fn may_stop(
    client: &mut Client,
    store_id: u64,
    reserve: bool,
    patience: Option<Duration>,
    output: Output,
) -> anyhow::Result<String> {
    let started = SystemClock.now();
    let progress = crate::progress::spinner("asking PD");
    loop {
        let answer = client.may_stop(MayStopRequest { store_id, reserve }).await.map(tonic::Response::into_inner);
        let may_wait = patience.is_some_and(|patience| SystemClock.now().since(started) < patience);

        let reason = match answer {
            Ok(answer) if answer.may_stop => return Ok(render_answer(&answer, output)),
            Ok(answer) if may_wait => answer.reason,
            Ok(answer) => {
                drop(progress);
                print!("{}", render_answer(&answer, output));
                bail!("store {store_id} may not stop: {}", answer.reason);
            }
            Err(status) if may_wait && may_pass(&status) => status.message().to_owned(),
            Err(status) => return Err(describe_status(status)),
        };
        progress.set_message(reason);
        SystemClock.sleep(LOOK_AGAIN_AFTER).await;
    }
}

/// Returns whether a call has failed because the node or PD is away.
fn may_pass(status: &tonic::Status) -> bool {
    let is_lasting = platform::channels::is_tls_fault(status) || platform::channels::is_secret_fault(status);
    !is_lasting && matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::Unknown)
}

fn render_answer(answer: &MayStopResponse, output: Output) -> String {
    let regions = Vec::from_iter(answer.obstacles.iter().map(|obstacle| obstacle.region_id));
    let voters = answer.obstacles.iter().flat_map(|obstacle| &obstacle.unfit_voters);
    let stores = BTreeSet::from_iter(voters.map(|voter| voter.store_id));

    let fields = [
        ("may_stop", json!(answer.may_stop)),
        ("reserved", json!(answer.reserved)),
        ("reason", json!(answer.reason)),
        ("stores", json!(stores)),
        ("regions", json!(regions)),
        ("blocking_regions", json!(answer.blocking_region_count)),
        ("unreplicated_regions", json!(answer.unreplicated_region_count)),
    ];
    render_fields(fields, output)
}

/// Tells each node to stop, and waits until it has. They are told directly and at once, because PD ends with the first
/// of them.
pub(super) async fn stop_cluster(
    client: &mut Client,
    remote: &EndpointOptions,
    timeout: Duration,
    output: Output,
) -> anyhow::Result<String> {
    let cluster = message(client.get_cluster(GetClusterRequest {}).await)?;
    let has_node = |store: &&Store| store.state() != StoreState::Removed && !store.address.is_empty();
    let stores = Vec::from_iter(cluster.stores.iter().filter(has_node));

    // Stopping only some nodes would leave the others without a quorum.
    let channels = remote.channels()?;
    let probes = futures::future::join_all(stores.iter().map(|store| probe(&channels, store))).await;
    for (store, probed) in stores.iter().zip(&probes) {
        if let Err(error) = probed
            && !is_absent(store)
        {
            bail!("no node was stopped, because store {} at {} cannot be told: {error:#}", store.id, store.address);
        }
    }

    let channels = &channels;
    let cluster_id = cluster.id.as_str();
    let stops = stores.iter().zip(probes).map(|(store, probed)| async move {
        match probed {
            Ok(()) => stop_node(channels, cluster_id, store, timeout).await.map(|()| "stopped"),
            Err(_) => Ok("absent"),
        }
    });
    let outcomes = futures::future::join_all(stops).await;

    let mut table = Table::new(&["store", "address", "outcome"]);
    let mut failures = Vec::new();
    for (store, outcome) in stores.iter().zip(outcomes) {
        match outcome {
            Ok(outcome) => table.row(vec![json!(store.id), json!(store.address), json!(outcome)]),
            Err(error) => failures.push(format!("store {} at {}: {error:#}", store.id, store.address)),
        }
    }
    ensure!(failures.is_empty(), "not all nodes have stopped: {}", failures.join("; "));
    Ok(table.render(output))
}

fn is_absent(store: &Store) -> bool {
    matches!(store.state(), StoreState::Disconnected | StoreState::Down)
}

fn connect(channels: &Channels, store: &Store) -> anyhow::Result<Client> {
    channels.open(&store.address, Some(CALL_TIMEOUT)).map(AdminClient::new).context("that is no address")
}

/// Succeeds if the store's node serves `StopNode`. It sends a request without a store, which such a node refuses.
async fn probe(channels: &Channels, store: &Store) -> anyhow::Result<()> {
    match connect(channels, store)?.stop_node(StopNodeRequest::default()).await {
        Err(status) if status.code() != Code::InvalidArgument => Err(describe_status(status)),
        _ => Ok(()),
    }
}

async fn stop_node(channels: &Channels, cluster_id: &str, store: &Store, timeout: Duration) -> anyhow::Result<()> {
    let request = StopNodeRequest { cluster_id: cluster_id.to_owned(), store_id: store.id };
    // The process may end before its answer is out.
    if let Err(status) = connect(channels, store)?.stop_node(request).await
        && !may_pass(&status)
    {
        return Err(describe_status(status));
    }

    let started = SystemClock.now();
    while probe(channels, store).await.is_ok() {
        ensure!(SystemClock.now().since(started) < timeout, "it still runs after {} s", timeout.as_secs_f64());
        SystemClock.sleep(LOOK_AGAIN_AFTER).await;
    }
    Ok(())
}
