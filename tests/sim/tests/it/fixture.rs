//! The cluster of the directed SQL scenarios: three nodes without faults, whose leaders stay where a test puts them.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::keyspace::{SQL_KEYSPACE, keyspace_range};
use raftstore::{Role, Target};
use sim::{
    cluster::{Bug, Cluster, Settings, nodes::Nodes},
    faults::FaultTarget,
    machines::store_of,
    network::LinkQuality,
    runtime::{NodeIndex, Owner, World},
    sql::{Gateways, SqlClient},
};

pub const NODES: usize = 3;
/// The time in which followers catch up, and the locks of a rollback are released.
pub const CATCH_UP: Duration = Duration::from_millis(600);
/// The delay between zones, in each direction. It far exceeds a statement's time on simulated disks.
pub const DELAY: Duration = Duration::from_millis(40);
const POLL_INTERVAL: Duration = Duration::from_millis(40);
const LIMIT: Duration = Duration::from_secs(1200);

pub struct Fixture {
    pub world: World,
    pub cluster: Arc<Cluster<Nodes<Gateways>>>,
}

/// Runs `scenario` on a new cluster once all nodes serve, and returns its result.
pub fn simulate<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    bug: Bug,
    scenario: impl FnOnce(Fixture) -> F + Send + 'static,
) -> T {
    simulate_with_joiners(bug, 0, scenario)
}

/// Like [`simulate`], with `joiner_count` further nodes that have no replicas.
pub fn simulate_with_joiners<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    bug: Bug,
    joiner_count: usize,
    scenario: impl FnOnce(Fixture) -> F + Send + 'static,
) -> T {
    simulate_with_schedulers(bug, joiner_count, &[], scenario)
}

/// Like [`simulate_with_joiners`], but PD runs the schedulers with the names in `enabled`.
pub fn simulate_with_schedulers<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    bug: Bug,
    joiner_count: usize,
    enabled: &[&str],
    scenario: impl FnOnce(Fixture) -> F + Send + 'static,
) -> T {
    let world = World::new(1, NODES + joiner_count);
    let names = pd::scheduler::SCHEDULERS.iter().map(|scheduler| scheduler.name);
    let disabled = names.filter(|name| !enabled.contains(name)).map(str::to_owned).collect();
    let rules = node::Rules { disabled, ..node::Rules::default() };
    let cluster =
        Nodes::cluster_with_joiners(world.clone(), NODES, joiner_count, Settings { bug }, Gateways::Production, rules);
    for node in 0..NODES {
        cluster.boot(node);
    }

    let result = Arc::new(Mutex::new(None::<T>));
    let slot = Arc::clone(&result);
    let fixture = Fixture { world: world.clone(), cluster: cluster.clone() };
    world.spawn(Owner::Harness, async move {
        while (0..NODES).any(|node| fixture.cluster.client(node).is_none()) {
            fixture.sleep(POLL_INTERVAL).await;
        }
        for node in NODES..NODES + joiner_count {
            fixture.cluster.boot(node);
            while fixture.cluster.client(node).is_none() {
                fixture.sleep(POLL_INTERVAL).await;
            }
        }
        fixture.sleep(CATCH_UP).await;
        let value = scenario(fixture).await;
        *slot.lock() = Some(value);
    });

    let verdict = world.run(LIMIT, || result.lock().is_some());
    cluster.shut_down();
    world.shut_down();
    verdict.unwrap();
    result.lock().take().unwrap()
}

impl Fixture {
    /// Returns a client of `node` with a session of its own.
    pub fn client(&self, node: NodeIndex) -> SqlClient {
        self.cluster.client(node).unwrap()
    }

    pub async fn sleep(&self, duration: Duration) {
        self.world.sleep(Owner::Harness, duration).await;
    }

    /// Returns the first key of a table's rows, and that of its indexes. Node 0 must know the table.
    pub async fn borders(&self, table: &str) -> [Bytes; 2] {
        let rows = self.client(0).table_range(table).await.unwrap().start;
        let indexes = Bytes::from([&rows[..], &1_u32.to_be_bytes()].concat());
        [rows, indexes]
    }

    pub async fn split_at(&self, borders: &[Bytes]) {
        let config = self.client(0).gateway().config().clone();
        gateway::split::split_at(config, borders.to_vec()).await.unwrap();
    }

    /// Chooses the leader of PD, and that of the catalog and the sequences.
    pub async fn place_system_leaders(&self, pd: NodeIndex, sequences: NodeIndex) {
        self.transfer_leader(b"", pd).await;
        self.transfer_leader(&keyspace_range(SQL_KEYSPACE).start, sequences).await;
    }

    /// Makes `leader` lead the region that holds `key`.
    pub async fn transfer_leader(&self, key: &[u8], leader: NodeIndex) {
        for node in (0..NODES).cycle() {
            let store = self.cluster.store(node).unwrap();
            let mut statuses = store.statuses().into_iter();
            if let Some(status) =
                statuses.find(|status| status.view.role == Role::Leader && status.view.region.range.contains(key))
            {
                if node == leader {
                    return;
                }
                let target = Target { region: status.view.region.id, epoch: status.view.region.epoch, term: None };
                // A transfer that fails is repeated.
                _ = store.transfer_leader(&target, store_of(leader)).await;
            }
            self.sleep(POLL_INTERVAL).await;
        }
    }
}

pub fn fixed_delay(delay: Duration) -> LinkQuality {
    LinkQuality { delay_min: delay, delay_max: delay, spiked_per_mille: 0, ..LinkQuality::CALM }
}

/// Runs the statements of `script` one by one. Returns the values of the last one.
pub async fn run(client: &mut SqlClient, script: &str) -> Vec<i64> {
    let mut values = Vec::new();
    for statement in script.split(';') {
        values = client.connection().unwrap().query(statement.trim()).await.expect(statement).rows.concat();
    }
    values
}

/// Runs a statement that must fail.
pub async fn sqlstate(client: &mut SqlClient, statement: &str) -> &'static str {
    client.connection().unwrap().query(statement).await.expect_err(statement).sqlstate.0
}
