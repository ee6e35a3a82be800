//! Sends the gRPC calls of backup and restore to a cluster's nodes. A call goes to the region's leader first, and is
//! retried on another node if it fails.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use anyhow::bail;
use bytes::Bytes;
use kv::{Clock, MonotonicClock};
use platform::{
    MESSAGE_BYTES_MAX,
    channels::{Channels, reason},
    clock::SystemClock,
    stubs::{admin_client::AdminClient, backup_client::BackupClient},
};
use proto::{
    KeyRange, Timestamp,
    clock_history::ClockHistory,
    store::EncryptionCounts,
    wire::{
        BackupSchedule, BackupScheduleState, ClusterStatusResponse, GetBackupScheduleRequest, RegionStatus,
        ScanRegionsRequest, SetBackupScheduleRequest, StoreState,
    },
};
use tonic::{Code, Response, Status, transport::Channel};

/// How long a failed call is retried. This is long enough for an election or a node restart, but ends before the
/// backup's snapshot loses its protection from garbage collection.
const PATIENCE: Duration = Duration::from_secs(90);
/// The pause before a failed call to a node is retried.
const PAUSE: Duration = Duration::from_millis(200);

/// The error of a call that may succeed when it is repeated later.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct UnavailableCluster(pub String);

struct Node {
    /// The node's store id, or 0 for the node given by `--endpoint`.
    store_id: u64,
    channel: Channel,
    /// The number of calls to this node that have failed since its last successful one.
    consecutive_failures: AtomicU32,
}

/// Connections to all nodes.
pub struct Nodes {
    /// The cluster's id.
    pub(crate) cluster_id: u64,
    /// How many of its stores are encrypted.
    encryption: EncryptionCounts,
    nodes: Vec<Node>,
}

pub(crate) fn backup_client(channel: Channel) -> BackupClient<Channel> {
    BackupClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl Nodes {
    /// Builds the list of nodes to call: `endpoint` itself, plus every store in the cluster `status` that may
    /// answer. Keeping `endpoint` in the list lets the command work even if it cannot reach the stores' own addresses.
    /// Fails only if `endpoint` is malformed.
    pub fn new(channels: &Channels, endpoint: &str, status: &ClusterStatusResponse) -> anyhow::Result<Nodes> {
        let node =
            |store_id: u64, channel: Channel| Node { store_id, channel, consecutive_failures: AtomicU32::new(0) };
        let mut nodes = vec![node(0, channels.to(&endpoint.into())?)];

        for store in status.stores.iter().filter_map(|status| status.store.as_ref()) {
            // The address of a store that is gone may belong to another cluster by now.
            if matches!(store.state(), StoreState::Down | StoreState::Removed) {
                continue;
            }
            // A store that was wiped has lost its address to its successor.
            if let Ok(channel) = channels.to(&store.address.as_str().into()) {
                nodes.push(node(store.id, channel));
            }
        }

        let encryption = EncryptionCounts::of(status.stores.iter().filter_map(|status| status.store.as_ref()));
        Ok(Nodes { cluster_id: status.cluster_id, encryption, nodes })
    }

    /// Returns whether some store of the cluster is encrypted.
    pub fn has_encrypted_store(&self) -> bool {
        self.encryption.on > 0
    }

    /// Returns whether some store is encrypted, and none is known not to be.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.has_encrypted_store() && !self.encryption.is_mixed()
    }

    /// Replaces the cluster's backup schedule, or removes it.
    pub async fn set_schedule(&self, schedule: Option<BackupSchedule>) -> anyhow::Result<()> {
        let request = SetBackupScheduleRequest { schedule };
        self.call_with_retry(None, async |node| backup_client(node).set_backup_schedule(request.clone()).await)
            .await
            .map(drop)
    }

    /// Returns the cluster's backup schedule with its progress, if it has one.
    pub async fn schedule(&self) -> anyhow::Result<Option<BackupScheduleState>> {
        let request = GetBackupScheduleRequest {};
        Ok(self.call_with_retry(None, async |node| backup_client(node).get_backup_schedule(request).await).await?.state)
    }

    async fn cluster_status(&self) -> anyhow::Result<ClusterStatusResponse> {
        let request = proto::wire::ClusterStatusRequest {};
        self.call_with_retry(None, async |node| AdminClient::new(node).cluster_status(request).await).await
    }

    /// Asks PD for the active cluster version.
    pub async fn cluster_version(&self) -> anyhow::Result<u32> {
        Ok(self.cluster_status().await?.version.unwrap_or_default().active)
    }

    /// Asks PD for the last timestamp that it has issued, and for the clock history.
    pub async fn cluster_time(&self) -> anyhow::Result<(Timestamp, ClockHistory)> {
        let status = self.cluster_status().await?;
        Ok((Timestamp(status.last_timestamp), status.clock_history.unwrap_or_default().into()))
    }

    /// Returns a Backup client for every node. The node that the user named as the endpoint may appear twice.
    pub(crate) fn clients(&self) -> impl Iterator<Item = BackupClient<Channel>> {
        self.nodes.iter().map(|node| backup_client(node.channel.clone()))
    }

    /// Retries `call` until a node succeeds or fails permanently. Each attempt goes to the node with the fewest recent
    /// failures. On a tie, the node with the store id `near` is preferred.
    ///
    /// `call` must be idempotent: an attempt that has timed out or failed with UNKNOWN may have taken effect.
    pub(crate) async fn call_with_retry<T>(
        &self,
        near: Option<u64>,
        call: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> anyhow::Result<T> {
        self.call_within(PATIENCE, near, call).await
    }

    /// Like [`Self::call_with_retry`], for a call that may take up to `limit`.
    pub(crate) async fn call_within<T>(
        &self,
        limit: Duration,
        near: Option<u64>,
        call: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> anyhow::Result<T> {
        let deadline = SystemClock.now() + PATIENCE;
        loop {
            let best = self
                .nodes
                .iter()
                .min_by_key(|node| (node.consecutive_failures.load(Ordering::Relaxed), Some(node.store_id) != near));
            let node = best.expect("the endpoint is there");
            let status = match tokio::time::timeout(limit, call(node.channel.clone())).await {
                Ok(Ok(response)) => {
                    node.consecutive_failures.store(0, Ordering::Relaxed);
                    return Ok(response.into_inner());
                }
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("no answer"),
            };

            let is_permanent = matches!(
                status.code(),
                Code::FailedPrecondition
                    | Code::InvalidArgument
                    | Code::PermissionDenied
                    | Code::Unimplemented
                    | Code::OutOfRange
            );
            if is_permanent {
                bail!("{}", status.message());
            }
            if SystemClock.now() >= deadline {
                let message = format!("the cluster has not served for {} s: {}", PATIENCE.as_secs(), reason(&status));
                return Err(UnavailableCluster(message).into());
            }

            node.consecutive_failures.fetch_add(1, Ordering::Relaxed);
            SystemClock.sleep(PAUSE).await;
        }
    }

    /// Returns up to `limit` regions from `start` on, as PD knows them. A `limit` of 0 returns as many as fit one
    /// response.
    pub(crate) async fn regions(&self, start: &[u8], limit: u32) -> anyhow::Result<Vec<RegionStatus>> {
        let request = ScanRegionsRequest { range: Some((&KeyRange::new(start.to_vec(), Bytes::new())).into()), limit };
        let admin = |node: Channel| AdminClient::new(node).max_decoding_message_size(MESSAGE_BYTES_MAX);
        Ok(self.call_with_retry(None, async |node| admin(node).list_regions(request.clone()).await).await?.regions)
    }

    /// The store that leads the region of a key.
    pub(crate) async fn leader_of(&self, key: &[u8]) -> anyhow::Result<Option<u64>> {
        Ok(self.regions(key, 1).await?.first().and_then(|region| region.leader).map(|leader| leader.store_id))
    }
}

#[cfg(test)]
mod tests {
    use proto::wire::{Store, StoreStatus};

    use super::*;

    #[tokio::test]
    async fn stores_that_cannot_answer_are_left_out() {
        let status = |(id, address, state): (u64, &str, StoreState)| StoreStatus {
            store: Some(Store { id, address: address.to_owned(), state: state as i32, ..Store::default() }),
            ..StoreStatus::default()
        };
        let stores = [
            (1, "a:1", StoreState::Up),
            (2, "", StoreState::Up),
            (3, "c:1", StoreState::Down),
            (4, "d:1", StoreState::Removed),
            (5, "e:1", StoreState::Damaged),
        ];
        let cluster = ClusterStatusResponse { stores: stores.map(status).to_vec(), ..ClusterStatusResponse::default() };

        let nodes = Nodes::new(&Channels::default(), "a:1", &cluster).unwrap();
        assert_eq!(Vec::from_iter(nodes.nodes.iter().map(|node| node.store_id)), [0, 1, 5]);
    }
}
