//! The subcommands `ctl cluster` and `ctl pd`.

use std::time::Duration;

use anyhow::{Context, bail};
use clap::Subcommand;
use kv::Clock;
use platform::{
    admin_api::{Cluster, ConfirmTimeRequest, GetClusterRequest, PurgeRequest, Store, StoreState, ms_of},
    channels::{is_secret_fault, is_tls_fault},
    clock::SystemClock,
};
use proto::Timestamp;
use raftstore::MonotonicClock;
use serde_json::json;

use super::{
    Client, EndpointOptions, LOOK_AGAIN_AFTER, WaitOptions, describe_status, message, operation::Change, parse_timeout,
    stop, utc_text,
};
use crate::output::{Output, render_fields};

/// The silence after which a store counts as absent. Stores send a heartbeat each second.
const HEARTBEAT_PATIENCE: Duration = Duration::from_secs(2);

#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Shows whether the cluster is ready, its numbers of stores and regions, and the PD leader.
    Status,
    /// Waits until every region has a leader and all its replicas, each replica is current, and the node at --endpoint
    /// serves SQL.
    WaitReady {
        /// The maximum time to wait.
        #[arg(long, value_name = "DURATION", default_value = "1min", value_parser = parse_timeout)]
        timeout: Duration,
        /// Waits only until the cluster serves: not for stores that are down, nor for replicas that lag or are missing.
        #[arg(long)]
        allow_absent: bool,
    },
    /// Stops all nodes at once, without asking whether they may stop.
    Stop {
        /// The maximum time to wait until they have closed their ports.
        #[arg(long, value_name = "DURATION", default_value = "1min", value_parser = parse_timeout)]
        timeout: Duration,
    },
    /// Confirms that the cluster's time is right after a jump of its clocks. Rows then expire by that time. This cannot
    /// be undone, so first compare the time in `cluster status` with a clock that you trust.
    ConfirmTime,
    /// Deletes the data of dropped and truncated tables now, to free the disks. This cannot be undone: no earlier time
    /// of any database can be read afterwards.
    Purge {
        /// The maximum time to wait. The purge continues after the timeout.
        #[arg(long, value_name = "DURATION", default_value = "5min", value_parser = parse_timeout)]
        timeout: Duration,
    },
    /// Ends a rolling upgrade: the cluster begins to use the new release's formats. This cannot be undone.
    FinalizeUpgrade {
        /// The maximum time to wait. The upgrade continues after the timeout.
        #[arg(long, value_name = "DURATION", default_value = "1min", value_parser = parse_timeout)]
        timeout: Duration,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum PdCommand {
    /// Shows the current PD leader.
    Leader,
}

pub(super) async fn run(
    client: &mut Client,
    remote: &EndpointOptions,
    verb: &ClusterCommand,
    output: Output,
) -> anyhow::Result<String> {
    match verb {
        ClusterCommand::Status => show_status(client, output).await,
        ClusterCommand::WaitReady { timeout, allow_absent } => {
            wait_ready(client, remote, *timeout, *allow_absent, output).await
        }
        ClusterCommand::Stop { timeout } => stop::stop_cluster(client, remote, *timeout, output).await,
        ClusterCommand::ConfirmTime => confirm_time(client, output).await,
        ClusterCommand::Purge { timeout } => purge(client, *timeout, output).await,
        ClusterCommand::FinalizeUpgrade { timeout } => finalize_upgrade(client, *timeout, output).await,
    }
}

async fn confirm_time(client: &mut Client, output: Output) -> anyhow::Result<String> {
    let response = client.confirm_time(ConfirmTimeRequest {}).await.map_err(describe_status)?.into_inner();
    let fields = [("time", json!(utc_text(response.time))), ("confirmed_jump_ms", json!(ms_of(response.jump)))];
    Ok(render_fields(fields, output))
}

/// How long a purge waits before it names what holds it up. Most transactions end sooner.
const HOLDER_PATIENCE: Duration = Duration::from_secs(2);

async fn purge(client: &mut Client, timeout: Duration, output: Output) -> anyhow::Result<String> {
    let started = SystemClock.now();
    let first = client.purge(PurgeRequest { until: 0 }).await.map_err(describe_status)?.into_inner();
    let progress = crate::progress::spinner("purging");
    let mut named_holders = Vec::new();
    loop {
        let waits_for = match client.purge(PurgeRequest { until: first.until }).await.map(tonic::Response::into_inner) {
            Ok(response) if response.remaining == 0 && response.holders.is_empty() => break,
            Ok(response) if response.holders.is_empty() => format!("{} objects are left", response.remaining),
            Ok(response) => {
                let is_patience_over = SystemClock.now().since(started) >= HOLDER_PATIENCE;
                for holder in response.holders.iter().filter(|_| is_patience_over) {
                    if !named_holders.contains(holder) {
                        progress.suspend(|| eprintln!("the purge waits for {holder}"));
                        named_holders.push(holder.clone());
                    }
                }
                if response.remaining == 0 && is_patience_over {
                    eprintln!("all dropped data is deleted, but old versions stay until then");
                    break;
                }
                format!("{} objects are kept for {}", response.remaining, response.holders.join(", "))
            }
            Err(status) => format!("{:#}", describe_status(status)),
        };
        if SystemClock.now().since(started) >= timeout {
            bail!("the purge has not ended after {} s: {waits_for}", timeout.as_secs_f64());
        }
        progress.set_message(waits_for);
        SystemClock.sleep(LOOK_AGAIN_AFTER).await;
    }

    let fields = [("purged_until", json!(Timestamp(first.until).to_string())), ("objects", json!(first.remaining))];
    Ok(render_fields(fields, output))
}

async fn finalize_upgrade(client: &mut Client, timeout: Duration, output: Output) -> anyhow::Result<String> {
    let patience = WaitOptions { no_wait: false, timeout };
    Change::FinalizeUpgrade.make(client, patience, "the new cluster version is not active").await?;

    Ok(render_fields([("cluster_version", json!(fetch_status(client).await?.version))], output))
}

async fn fetch_status(client: &mut Client) -> anyhow::Result<Cluster> {
    message(client.get_cluster(GetClusterRequest {}).await)
}

async fn show_status(client: &mut Client, output: Output) -> anyhow::Result<String> {
    let started = SystemClock.now();
    loop {
        let waited = SystemClock.now().since(started);
        let status = fetch_status(client).await?;
        let absent = absent_stores(&status, waited);
        let are_all_long_silent = absent == absent_stores(&status, waited + HEARTBEAT_PATIENCE);
        // A replica may seem to lag until its leader's next report.
        let is_clear = are_all_long_silent && (status.lagging_store_ids.is_empty() || !absent.is_empty());
        if is_clear || waited >= HEARTBEAT_PATIENCE {
            return Ok(render_status(&status, &absent, output));
        }
        SystemClock.sleep(LOOK_AGAIN_AFTER).await;
    }
}

/// Returns the status as one response shows it, without waiting for the next heartbeats.
pub(crate) fn render_last_status(status: &Cluster, output: Output) -> String {
    render_status(status, &absent_stores(status, HEARTBEAT_PATIENCE), output)
}

fn render_status(status: &Cluster, absent_stores: &[u64], output: Output) -> String {
    let fields = [
        ("cluster_id", json!(status.id)),
        ("ready", json!(status.ready && absent_stores.is_empty() && replication_gap(status).is_none())),
        ("serves_sql", json!(status.serves_sql)),
        ("stores", json!(status.stores.len())),
        ("absent_stores", json!(absent_stores)),
        ("regions", json!(status.region_count)),
        ("regions_without_leader", json!(status.regions_without_leader)),
        ("under_replicated_regions", json!(status.under_replicated_regions)),
        ("lagging_stores", json!(status.lagging_store_ids)),
        ("replicas_to_rebuild", json!(status.replicas_to_rebuild)),
        ("pd_leader_store", json!(status.pd.map(|pd| pd.store_id))),
        ("pd_term", json!(status.pd_term)),
        ("last_timestamp", json!(status.last_timestamp)),
        ("time", json!(utc_text(status.time))),
        ("unconfirmed_jump_ms", json!(ms_of(status.unconfirmed_jump))),
        ("gc_safe_point", json!(status.gc_safe_point)),
        ("cluster_version", json!(status.version)),
        ("encryption", json!(status.encryption)),
    ];
    render_fields(fields, output)
}

/// Returns the ids of the stores that have replicas, and have sent PD no heartbeat within `duration`.
///
/// PD cannot tell a store that has just lost its disk from one whose next heartbeat is not yet due. So only a heartbeat
/// that is younger than the command shows that the store is there.
fn absent_stores(cluster: &Cluster, duration: Duration) -> Vec<u64> {
    // A lone store is the one that has answered.
    if cluster.stores.len() == 1 {
        return Vec::new();
    }

    let is_absent = |store: &&Store| store.replica_count > 0 && Duration::from_millis(ms_of(store.silence)) >= duration;
    let stores = cluster.stores.iter().filter(is_absent);
    stores.filter(|store| store.state() != StoreState::Removed).map(|store| store.id).collect()
}

/// Returns what the regions lack of their replicas, if anything.
fn replication_gap(cluster: &Cluster) -> Option<String> {
    if cluster.under_replicated_regions > 0 {
        let count = cluster.under_replicated_regions;
        return Some(format!("{count} regions have too few replicas; see `flaredb ctl region list`"));
    }
    let lagging = &cluster.lagging_store_ids;
    (!lagging.is_empty()).then(|| format!("the stores {lagging:?} have replicas that are catching up"))
}

async fn wait_ready(
    client: &mut Client,
    remote: &EndpointOptions,
    patience: Duration,
    allows_absent: bool,
    output: Output,
) -> anyhow::Result<String> {
    let started = SystemClock.now();
    let progress = crate::progress::spinner("waiting for the cluster");

    let mut reason;
    loop {
        let waited = SystemClock.now().since(started);
        reason = match client.get_cluster(GetClusterRequest {}).await.map(tonic::Response::into_inner) {
            Ok(cluster) if cluster.ready && cluster.serves_sql => {
                let absent = absent_stores(&cluster, waited.min(HEARTBEAT_PATIENCE));
                let gap = replication_gap(&cluster);
                if allows_absent || (absent.is_empty() && gap.is_none()) {
                    let fields = [
                        ("ready", json!(true)),
                        ("regions", json!(cluster.region_count)),
                        ("stores", json!(cluster.stores.len())),
                    ];
                    return Ok(render_fields(fields, output));
                }

                // Also a shorter timeout leaves the stores time for their next heartbeats.
                if waited < HEARTBEAT_PATIENCE {
                    SystemClock.sleep(LOOK_AGAIN_AFTER).await;
                    continue;
                }
                gap.filter(|_| absent.is_empty()).unwrap_or_else(|| {
                    format!(
                        "the stores {absent:?} have replicas, and do not report. Start their nodes, or give them up \
                         with `flaredb ctl store remove`. With --allow-absent the command does not wait for them"
                    )
                })
            }
            Ok(cluster) if cluster.ready => "this node does not serve SQL yet".to_owned(),
            Ok(cluster) if cluster.replicas_to_rebuild > 0 => format!(
                "{} replicas of the replaced stores {:?} are not rebuilt yet, and {} regions have no leader; see \
                 `flaredb ctl operator list` and `flaredb ctl region list`",
                cluster.replicas_to_rebuild, cluster.replaced_store_ids, cluster.regions_without_leader
            ),
            Ok(cluster) if cluster.regions_without_leader == 0 => "PD waits for the reports of stores".to_owned(),
            Ok(cluster) => {
                format!("{} of {} regions have no leader", cluster.regions_without_leader, cluster.region_count)
            }
            Err(status)
                if status.code() == tonic::Code::PermissionDenied
                    || (status.code() == tonic::Code::Unimplemented && status.message().is_empty())
                    || is_tls_fault(&status)
                    || is_secret_fault(&status) =>
            {
                return Err(describe_status(status));
            }
            Err(status) => match describe_status(status) {
                error if remote.mistake(&error).await.is_some() => return Err(error),
                error => format!("{error:#}"),
            },
        };

        if SystemClock.now().since(started) >= patience {
            bail!("not ready after {} s: {reason}", patience.as_secs_f64());
        }
        progress.set_message(reason.clone());
        SystemClock.sleep(LOOK_AGAIN_AFTER).await;
    }
}

pub(super) async fn show_pd_leader(client: &mut Client, output: Output) -> anyhow::Result<String> {
    let s = fetch_status(client).await?;
    let peer = s.pd.context("no PD leader is known")?;
    let of_leader = s.stores.iter().find(|store| store.id == peer.store_id);
    let fields = [
        ("store", json!(peer.store_id)),
        ("peer", json!(peer.id)),
        ("term", json!(s.pd_term)),
        ("address", json!(of_leader.map(|store| store.address.as_str()))),
    ];
    Ok(render_fields(fields, output))
}
