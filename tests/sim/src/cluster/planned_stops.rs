//! Stops and starts all nodes again and again, held back by nothing but PD's answer whether each may stop.
//!
//! The nodes ask at the same time. The check uses what PD cannot know for sure: which nodes are down or have heard a
//! yes, and the regions as their leaders have them.

use std::{collections::BTreeSet, ops::Range, sync::Arc, time::Duration};

use futures::future::{BoxFuture, join_all};
use node::Node;
use parking_lot::Mutex;
use proto::{Peer, PeerRole, Region, wire::StopAction};
use raftstore::Role;
use rand::RngExt;
use tokio::sync::oneshot;

use super::{
    Cluster,
    nodes::{KvOnly, Nodes},
};
use crate::{
    faults::{Fault, FaultTarget},
    machines::{node_of, store_of},
    runtime::{NodeIndex, Owner},
};

/// The faults beside the stops. None ends a node, which may rightly cost a quorum while another one is away.
pub const OTHER_FAULTS: &[Fault] = &[Fault::RoughLinks, Fault::Pause, Fault::SlowDisk, Fault::OneWay];

/// The time before the first question, in which the cluster is founded.
const FIRST_PAUSE: Duration = Duration::from_secs(3);
/// The range of the pause before a question.
const PAUSE: Range<Duration> = Duration::from_millis(10)..Duration::from_millis(800);
/// The range of the time from a yes until the leaders move.
const NOTICE: Range<Duration> = Duration::ZERO..Duration::from_secs(3);
/// The range of the time for which a node is down.
const DOWNTIME: Range<Duration> = Duration::from_millis(10)..Duration::from_secs(3);
/// How long a node tries to hand its leaders over.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);

struct PlannedStops {
    cluster: Arc<Cluster<Nodes<KvOnly>>>,
    /// The nodes that have heard a yes, and still run.
    promised: Mutex<BTreeSet<NodeIndex>>,
}

/// Starts stops until `until`. The returned future completes when all nodes run again.
pub fn start(cluster: Arc<Cluster<Nodes<KvOnly>>>, until: Duration) -> BoxFuture<'static, ()> {
    let world = cluster.world.clone();
    let node_count = cluster.machines.len();
    let stops = Arc::new(PlannedStops { cluster, promised: Mutex::default() });

    let mut ends = Vec::new();
    for node in 0..node_count {
        let (sender, end) = oneshot::channel();
        let stops = stops.clone();
        world.spawn(Owner::Harness, async move {
            stops.restart_repeatedly(node, until).await;
            let _ = sender.send(());
        });
        ends.push(end);
    }
    Box::pin(async move { drop(join_all(ends).await) })
}

impl PlannedStops {
    async fn restart_repeatedly(&self, node: NodeIndex, until: Duration) {
        let world = &self.cluster.world;
        let mut rng = world.rng(&format!("planned stops {node}"));
        world.sleep(Owner::Harness, FIRST_PAUSE).await;

        while world.now() < until {
            world.sleep(Owner::Harness, rng.random_range(PAUSE)).await;
            if self.on_node(node, move |process| may_stop(process, node)).await != Some(true) {
                world.count("stops refused", 1);
                continue;
            }
            self.promised.lock().insert(node);
            self.check_quorums();

            world.sleep(Owner::Harness, rng.random_range(NOTICE)).await;
            self.on_node(node, |process| async move { process.drain(HAND_OVER_MAX).await }).await;
            self.check_quorums();

            world.count("planned stops", 1);
            self.cluster.crash(node);
            self.promised.lock().remove(&node);
            world.sleep(Owner::Harness, rng.random_range(DOWNTIME)).await;
            self.check_quorums();

            // The end of the other faults has started it already, if it came meanwhile.
            if world.owner(node).is_none() {
                self.cluster.boot(node);
            }
        }
    }

    /// Runs `work` as a task of a node's process. Returns `None` if the node does not serve.
    async fn on_node<T, Work>(&self, node: NodeIndex, work: impl FnOnce(Arc<Node>) -> Work) -> Option<T>
    where
        T: Send + 'static,
        Work: Future<Output = T> + Send + 'static,
    {
        let world = &self.cluster.world;
        self.cluster.client(node)?;
        let work = work(self.cluster.incarnation(node)?.node);

        let (sender, result) = oneshot::channel();
        world.spawn(world.owner(node)?, async move { drop(sender.send(work.await)) });
        result.await.ok()
    }

    /// Fails the run if a region has no quorum without the nodes that are down or have heard a yes.
    fn check_quorums(&self) {
        let world = &self.cluster.world;
        let promised = self.promised.lock().clone();
        let stays =
            |peer: &&Peer| !promised.contains(&node_of(peer.store)) && world.owner(node_of(peer.store)).is_some();

        for region in self.newest_led_regions() {
            for changing_role in [PeerRole::IncomingVoter, PeerRole::DemotingVoter] {
                let voters = region.peers.iter().filter(|peer| [PeerRole::Voter, changing_role].contains(&peer.role));
                if voters.clone().filter(stays).count() * 2 <= voters.count() {
                    world.fail(format!("a wrong yes: {} has no quorum when the nodes {promised:?} stop", region.id));
                }
            }
        }
    }

    /// Returns the regions that have a leader, except for those of which any replica knows a later state.
    fn newest_led_regions(&self) -> Vec<Arc<Region>> {
        let stores = (0..self.cluster.machines.len()).filter_map(|node| self.cluster.store(node));
        let views = Vec::from_iter(stores.flat_map(|store| store.statuses()).map(|status| status.view));
        let supersedes = |new: &Region, old: &Region| {
            let is_reshaped = new.epoch.version > old.epoch.version && new.range.contains(&old.range.start);
            is_reshaped || (new.id == old.id && new.epoch.conf_ver > old.epoch.conf_ver)
        };

        let led_regions = views.iter().filter(|view| view.role == Role::Leader).map(|view| view.region.clone());
        led_regions.filter(|region| !views.iter().any(|other| supersedes(&other.region, region))).collect()
    }
}

async fn may_stop(process: Arc<Node>, node: NodeIndex) -> bool {
    process.pd_client().may_stop(store_of(node), StopAction::Reserve).await.is_ok_and(|answer| answer.may_stop)
}
