//! The nodes that can run tasks, and the leaders of a table's regions. Both come from PD, and are cached briefly.
//!
//! The `kv` client's own region cache is no help here: it learns of a new leader only by asking the old one, and the
//! gateway does not read the ranges that it gives away.

use std::{collections::HashMap, num::NonZeroUsize, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::{Either, select};
use kv::{Clock, Instant};
use lru::LruCache;
use parking_lot::Mutex;
use proto::{
    KeyRange, StoreId,
    wire::{StoreState, StoreStatus},
};
use table::spill::SpillSpace;
use url::Url;

/// A gRPC connection to another node.
pub type ExchangeChannel = datafusion_distributed::grpc::BoxCloneSyncChannel;

type Connector = Box<dyn Fn(&str) -> Option<ExchangeChannel> + Send + Sync>;

/// How long PD's answers are used.
const CACHED_FOR: Duration = Duration::from_secs(2);
/// How long a query waits for PD before it runs on the gateway alone.
const PD_TIMEOUT: Duration = Duration::from_secs(1);
/// A node gets no tasks if PD has not heard of it for this long.
const SILENCE_MS: u64 = 3_000;
/// The number of regions in one request to PD.
const REGIONS_PER_REQUEST: u32 = 1024;
/// The number of tables whose leaders are cached.
const CACHED_TABLES: NonZeroUsize = NonZeroUsize::new(1024).expect("not zero");

/// What the engine needs to work with the other nodes.
pub struct Cluster {
    /// This node's client of the stores and PD.
    pub client: kv::Client,
    /// The clock for timeouts.
    pub clock: Arc<dyn Clock>,
    /// This node's release. Plans have no stable format, so they go only to nodes of the same release.
    pub release: String,
    /// The memory and temporary files that other nodes' tasks share with this node's statements.
    pub space: SpillSpace,
    /// Opens a connection to a node's gRPC address (`host:port`); `None` if that is malformed.
    pub connect: Connector,
}

/// A node that can run tasks.
#[derive(Clone, Debug)]
pub struct Node {
    /// The node's store.
    pub store: StoreId,
    /// The node's gRPC address.
    pub address: String,
    /// The name by which `datafusion-distributed` knows the node.
    pub url: Url,
}

impl Node {
    /// Returns the URL of the node with this address; `None` if that is malformed.
    pub fn url_of(address: &str) -> Option<Url> {
        Url::parse(&format!("flaredb://{address}")).ok()
    }
}

/// The first key of each region of a table, ascending, with the region's leader.
pub type Leaders = Arc<[(Bytes, Option<StoreId>)]>;

/// A [`Cluster`] with its caches.
pub struct ClusterView {
    /// The cluster.
    pub cluster: Cluster,
    nodes: Mutex<Option<(Instant, Arc<[Node]>)>>,
    leaders: Mutex<LruCache<Bytes, (Instant, Leaders)>>,
    channels: Mutex<HashMap<Url, ExchangeChannel>>,
}

impl ClusterView {
    /// Creates a view with empty caches.
    pub fn new(cluster: Cluster) -> Self {
        let (nodes, channels) = Default::default();
        ClusterView { cluster, nodes, leaders: Mutex::new(LruCache::new(CACHED_TABLES)), channels }
    }

    /// Returns the result of `work`; `None` if it takes longer than `limit`.
    pub async fn within<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        match select(std::pin::pin!(work), self.cluster.clock.sleep(limit)).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        }
    }

    fn if_fresh<T: Clone>(&self, entry: Option<&(Instant, T)>) -> Option<T> {
        entry.filter(|(at, _)| self.cluster.clock.now().since(*at) < CACHED_FOR).map(|(_, value)| value.clone())
    }

    /// Returns the nodes that can run tasks, this one first. There are none if PD does not answer, or if this node is not
    /// one of them.
    pub async fn nodes(&self) -> Arc<[Node]> {
        if let Some(nodes) = self.if_fresh(self.nodes.lock().as_ref()) {
            return nodes;
        }
        let Cluster { client, release, .. } = &self.cluster;
        let stores = self.within(PD_TIMEOUT, client.pd().stores()).await.and_then(Result::ok).unwrap_or_default();
        let nodes = workers_among(stores, client.local_store(), release);
        self.channels.lock().retain(|url, _| nodes.iter().any(|node| node.url == *url));
        *self.nodes.lock() = Some((self.cluster.clock.now(), Arc::clone(&nodes)));
        nodes
    }

    /// Returns the leaders of the regions that overlap `table`, a table's whole key range; none if PD does not answer.
    pub async fn leaders(&self, table: &KeyRange) -> Leaders {
        if let Some(leaders) = self.if_fresh(self.leaders.lock().get(&table.start)) {
            return leaders;
        }
        let leaders =
            Leaders::from(self.within(PD_TIMEOUT, self.ask_for_leaders(table.clone())).await.unwrap_or_default());
        self.leaders.lock().put(table.start.clone(), (self.cluster.clock.now(), Arc::clone(&leaders)));
        leaders
    }

    async fn ask_for_leaders(&self, mut rest: KeyRange) -> Vec<(Bytes, Option<StoreId>)> {
        let mut leaders = Vec::new();
        while let Ok(statuses) = self.cluster.client.pd().regions(&rest, REGIONS_PER_REQUEST).await {
            let is_last = statuses.len() < REGIONS_PER_REQUEST as usize;
            for status in statuses {
                let range = KeyRange::from(status.region.and_then(|region| region.range).unwrap_or_default());
                leaders.push((range.start, status.leader.map(|peer| StoreId(peer.store_id))));
                rest.start = range.end;
            }
            if is_last || rest.start.is_empty() || rest.is_empty() {
                break;
            }
        }

        leaders.sort_unstable();
        leaders
    }

    /// Returns the shared connection to a node; `None` if its address is malformed.
    pub fn channel(&self, url: &Url) -> Option<ExchangeChannel> {
        let mut channels = self.channels.lock();
        if !channels.contains_key(url) {
            channels.insert(url.clone(), (self.cluster.connect)(url.authority())?);
        }
        channels.get(url).cloned()
    }
}

fn workers_among(stores: Vec<StoreStatus>, gateway: Option<StoreId>, release: &str) -> Arc<[Node]> {
    let node = |status: StoreStatus| {
        let store = status.store?;
        let is_healthy = store.state() == StoreState::Up && status.silent_ms < SILENCE_MS && !status.stopping;
        let can_work = is_healthy && store.build.is_some_and(|build| build.release == release);
        let url = Node::url_of(&store.address)?;
        (can_work || Some(StoreId(store.id)) == gateway).then_some(Node {
            store: StoreId(store.id),
            address: store.address,
            url,
        })
    };

    let mut nodes = Vec::from_iter(stores.into_iter().filter_map(node));
    nodes.sort_by_key(|node| (Some(node.store) != gateway, node.store));
    if nodes.first().map(|node| node.store) == gateway { nodes.into() } else { Arc::default() }
}

#[cfg(test)]
mod tests {
    use proto::wire::{Build, Store};

    use super::*;

    #[test]
    fn tasks_go_to_healthy_nodes_of_the_same_release() {
        let status = |id, release: &str, silent_ms| {
            let build = Some(Build { release: release.into(), ..Build::default() });
            let store = Some(Store { id, address: format!("[::1]:{id}"), build, ..Store::default() });
            StoreStatus { store, silent_ms, ..StoreStatus::default() }
        };
        let stores = vec![status(1, "2.0", 0), status(2, "1.0", 0), status(3, "2.0", 9000), status(4, "2.0", 10)];
        let nodes = workers_among(stores.clone(), Some(StoreId(4)), "2.0");
        assert_eq!(Vec::from_iter(nodes.iter().map(|node| node.url.authority())), ["[::1]:4", "[::1]:1"]);
        assert!(workers_among(stores, Some(StoreId(5)), "2.0").is_empty());
    }
}
