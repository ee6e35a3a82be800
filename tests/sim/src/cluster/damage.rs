//! Damages the nodes' files, and does what `server::storage` does for a real process: it repairs bad blocks, and
//! restarts a node with an empty store when the old one must be replaced.
//!
//! One store at a time is damaged, beside the run's other faults. The bank's total and the Raft invariants show a lost
//! commit, and the final check of the regions shows a replacement that does not finish.

use std::{sync::Arc, time::Duration};

use node::{identity::Identity, replacement};
use proto::{KeyRange, PD_REGION, wire::StoreIdentity};
use raftstore::{Planted, damage::Severity, engine::Engine};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{
    Cluster,
    nodes::{KvOnly, Nodes},
};
use crate::{
    faults::{Fault, FaultTarget},
    runtime::{NodeIndex, Owner},
};

/// The faults beside the damage. They do not assume that a node keeps its store id.
pub const OTHER_FAULTS: &[Fault] = &[
    Fault::Crash,
    Fault::CrashMajority,
    Fault::Isolate,
    Fault::OneWay,
    Fault::RoughLinks,
    Fault::Pause,
    Fault::SlowDisk,
];

/// How often the nodes are checked for damage that they have found.
const POLL: Duration = Duration::from_millis(200);
/// The time before the first damage, in which the workload is prepared.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// The range of times for which only two nodes commit before a log is cut, and the third is then cut off.
const WINDOW: std::ops::Range<Duration> = Duration::from_millis(300)..Duration::from_secs(4);

/// The chance that the scrubber finds a bad block within one `POLL`.
const SCRUB_CHANCE: f64 = 0.1;

/// Injects the damage of one run, and restarts the damaged nodes.
pub struct FileDamage {
    cluster: Arc<Cluster<Nodes<KvOnly>>>,
    rng: ChaCha8Rng,
}

impl FileDamage {
    /// Damages files until `until`, and replaces damaged stores until the run ends.
    pub fn start(cluster: Arc<Cluster<Nodes<KvOnly>>>, until: Duration) {
        let world = cluster.world.clone();
        world.spawn(Owner::Harness, FileDamage { cluster: cluster.clone(), rng: world.rng("damage") }.inject(until));
        world.spawn(Owner::Harness, FileDamage { cluster, rng: world.rng("replacements") }.supervise());
    }

    async fn inject(mut self, until: Duration) {
        self.wait(FIRST_PAUSE).await;
        while self.cluster.world.now() + WINDOW.end * 2 < until {
            let node = self.rng.random_range(0..self.cluster.machines.len());
            match (self.is_cluster_healthy(), self.rng.random_bool(0.5)) {
                (true, true) => self.truncate_log(node).await,
                (true, false) if self.rng.random_bool(0.7) => self.damage_block(node),
                (true, false) => self.cluster.engine(node).damage().report(Severity::BadChecksum, "a bad log file"),
                (false, _) => {}
            }
            self.wait(POLL).await;
        }
    }

    /// Returns whether all nodes run, without damage and with all replicas rebuilt.
    fn is_cluster_healthy(&self) -> bool {
        (0..self.cluster.machines.len()).all(|node| {
            let is_rebuilt =
                self.cluster.incarnation(node).is_some_and(|incarnation| !incarnation.node.is_rebuilding());
            let engine = self.cluster.engine(node);
            is_rebuilt && self.cluster.client(node).is_some() && !engine.has_bad_block() && !engine.damage().is_set()
        })
    }

    /// Makes the reads of one of the node's regions fail.
    fn damage_block(&mut self, node: NodeIndex) {
        let Some(store) = self.cluster.store(node) else { return };
        let regions = store.views().into_iter().map(|view| view.region.clone()).filter(|region| region.id != PD_REGION);
        let has_data = |range: &KeyRange| store.approximate_bytes(range).is_ok_and(|bytes| bytes > 0);
        let ranges = Vec::from_iter(regions.map(|region| region.range.clone()).filter(has_data));
        if !ranges.is_empty() {
            self.cluster.world.count("blocks damaged", 1);
            self.cluster.engine(node).damage_block(ranges[self.rng.random_range(0..ranges.len())].clone());
        }
    }

    /// Lets `victim` and one other node commit without the third, and cuts these commits off the victim's log. Then the
    /// node with the only copy is cut off, so that the two that lack them could form a quorum.
    async fn truncate_log(&mut self, victim: NodeIndex) {
        let nodes = self.cluster.machines.len();
        let absent = (victim + 1) % nodes;
        let holder = (victim + 2) % nodes;

        let image = self.cluster.machines.image(victim);
        self.isolate(absent).await;
        let Some(identity) = self.identity(victim) else { return };

        self.cluster.world.count("logs cut", 1);
        self.cluster.crash(victim);
        self.cluster.machines.cut_back(victim, image);
        if self.cluster.machines.has_lost_writes(victim)
            && self.cluster.settings.bug.store_bug() != Planted::CutLogVotes
        {
            self.replace_store(victim, identity);
        }

        self.cluster.boot(victim);
        self.isolate(holder).await;
    }

    async fn isolate(&mut self, node: NodeIndex) {
        let others = Vec::from_iter((0..self.cluster.machines.len()).filter(|other| *other != node));
        let links = Vec::from_iter(others.into_iter().flat_map(|other| [(node, other), (other, node)]));
        for &(from, to) in &links {
            self.cluster.network().cut(from, to);
        }
        let time = self.rng.random_range(WINDOW);
        self.wait(time).await;
        for &(from, to) in &links {
            self.cluster.network().mend(from, to);
        }
    }

    async fn supervise(mut self) {
        loop {
            self.wait(POLL).await;
            for node in 0..self.cluster.machines.len() {
                self.repair_bad_block(node);

                let engine = self.cluster.engine(node);
                if let Some(store) = self.cluster.store(node).filter(|_| engine.damage().needs_replacement()) {
                    store.mark_damaged();
                }
                if let Some(identity) = engine.damage().reason_to_replace().and_then(|_| self.identity(node)) {
                    self.cluster.world.count("stores replaced with PD's consent", 1);
                    self.cluster.crash(node);
                    self.replace_store(node, identity);
                    self.cluster.boot(node);
                }
            }
        }
    }

    /// Does the next step of a node's repair, and restarts the node after the last.
    fn repair_bad_block(&mut self, node: NodeIndex) {
        let Some(store) = self.cluster.store(node) else { return };
        let engine = self.cluster.engine(node);
        if engine.has_bad_block() && self.rng.random_bool(SCRUB_CHANCE) {
            engine.damage().report(Severity::BadTable, "the scrubber has found a bad block");
        }

        store.repair_table().expect("memory does not fail");
        if engine.damage().severity() == Some(Severity::RepairedTable) {
            self.cluster.world.count("blocks repaired", 1);
            self.cluster.crash(node);
            self.cluster.boot(node);
        }
    }

    /// Returns the identity of a node's store; `None` while the node is down.
    fn identity(&self, node: NodeIndex) -> Option<StoreIdentity> {
        self.cluster.incarnation(node)?.node.identity().expect("memory does not fail")
    }

    fn replace_store(&mut self, node: NodeIndex, identity: StoreIdentity) {
        self.cluster.machines.wipe(node);
        Identity::create_successor(&self.cluster.engine(node), self.rng.random(), &replacement::successor(identity))
            .expect("memory does not fail");
    }

    async fn wait(&self, time: Duration) {
        self.cluster.world.sleep(Owner::Harness, time).await;
    }
}
