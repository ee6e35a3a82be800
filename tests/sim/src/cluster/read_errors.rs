//! Lets the disks of all nodes fail the reads of one region for some seconds, as an outage of shared storage does.
//!
//! The errors pass, so no store may be given up for them. If the stores were, no copy would be left, and the run's
//! final checks would get no answer.

use std::{sync::Arc, time::Duration};

use node::{identity::Identity, replacement};
use proto::PD_REGION;
use raftstore::{Planted, engine::Engine, read_errors::ReadRetry};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{
    Cluster,
    nodes::{KvOnly, Nodes},
};
use crate::{
    faults::FaultTarget,
    runtime::{NodeIndex, Owner},
};

/// The range of times between two outages.
const PAUSE: std::ops::Range<Duration> = Duration::from_secs(6)..Duration::from_secs(14);
/// The range of an outage's durations.
const OUTAGE: std::ops::Range<Duration> = Duration::from_millis(300)..Duration::from_secs(3);

/// Injects the read errors of one run.
pub struct PassingReadErrors {
    cluster: Arc<Cluster<Nodes<KvOnly>>>,
    rng: ChaCha8Rng,
}

impl PassingReadErrors {
    /// Causes outages until `until`.
    pub fn start(cluster: Arc<Cluster<Nodes<KvOnly>>>, until: Duration) {
        let world = cluster.world.clone();
        world.spawn(Owner::Harness, PassingReadErrors { cluster, rng: world.rng("read errors") }.inject(until));
    }

    async fn inject(mut self, until: Duration) {
        loop {
            let pause = self.rng.random_range(PAUSE);
            self.cluster.world.sleep(Owner::Harness, pause).await;
            if self.cluster.world.now() + OUTAGE.end * 2 >= until {
                return;
            }
            self.fail_reads().await;
        }
    }

    async fn fail_reads(&mut self) {
        let nodes = 0..self.cluster.machines.len();
        let Some(store) = nodes.clone().find_map(|node| self.cluster.store(node)) else { return };
        let regions = store.views().into_iter().map(|view| view.region.clone()).filter(|region| region.id != PD_REGION);
        let ranges = Vec::from_iter(regions.map(|region| region.range.clone()));
        if ranges.is_empty() {
            return;
        }

        let range = &ranges[self.rng.random_range(0..ranges.len())];
        let engines = Vec::from_iter(nodes.map(|node| self.cluster.engine(node)));
        for engine in &engines {
            engine.set_unreadable_range(Some(range.clone()));
        }

        let end = self.cluster.world.now() + self.rng.random_range(OUTAGE);
        let mut retry = ReadRetry::default();
        while self.cluster.world.now() < end {
            self.cluster.world.sleep(Owner::Harness, retry.fail()).await;
        }

        let is_damage = retry.is_lasting() || self.cluster.settings.bug.store_bug() == Planted::ReadErrorIsDamage;
        for (node, engine) in engines.iter().enumerate() {
            engine.set_unreadable_range(None);

            let failed_reads = engine.damage().read_errors().total();
            self.cluster.world.count("stores with failed reads", failed_reads.min(1));
            if is_damage && failed_reads > 0 {
                self.give_up_store(node);
            }
        }
    }

    fn give_up_store(&mut self, node: NodeIndex) {
        let Some(incarnation) = self.cluster.incarnation(node) else { return };
        let Some(identity) = incarnation.node.identity().expect("no read of `meta` fails") else { return };

        self.cluster.crash(node);
        self.cluster.machines.wipe(node);
        Identity::create_successor(&self.cluster.engine(node), self.rng.random(), &replacement::successor(identity))
            .expect("no write fails");
        self.cluster.boot(node);
    }
}
