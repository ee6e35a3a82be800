//! Holds the round trips of the statements in `bench/workloads/billing`, placed as `./dev bench zones` places them.
//!
//! All links have the same fixed delay, so a statement's virtual time gives its round trips. Beside that figure stands
//! the count of [`kv::critical_path`], in parentheses. `UPDATE_GOLDENFILES=1` rewrites `round_trips.out`.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use proto::keyspace::{SQL_KEYSPACE, keyspace_range};
use raftstore::{Role, Target};
use sim::{
    cluster::{Cluster, Settings, nodes::Nodes},
    faults::FaultTarget,
    machines::store_of,
    network::LinkQuality,
    runtime::{NodeIndex, Owner, World},
    sql::{Gateways, SqlClient},
};

const SCHEMA: &str = include_str!("../../../../bench/workloads/billing/schema.sql");
const STATEMENTS: &str = include_str!("../../../../bench/workloads/billing/statements.sql");
const GOLDEN_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/round_trips.out");
const NODES: usize = 3;
/// The rows of each table: enough for the planner to choose indexes.
const ROWS: i64 = 1000;
/// The delay in each direction. It far exceeds a statement's time on simulated disks, which rounding then removes.
const DELAY: Duration = Duration::from_millis(40);
/// The pause before each run, in which the cleanup of the previous commit ends.
const PAUSE: Duration = Duration::from_millis(250);
/// The runs of a section through each node. The fastest counts, because the others may fill caches, wake regions or
/// queue behind background work.
const RUNS: usize = 3;
const LIMIT: Duration = Duration::from_secs(1200);

fn statements(script: &str) -> impl Iterator<Item = &str> {
    script.lines().filter_map(|line| line.strip_suffix(';'))
}

/// Replaces each variable by a parameter of its own, as pgbench does. Returns the text and the parameters' values.
fn with_parameters(statement: &str, run: i64, key: i64) -> (&'static str, Vec<i64>) {
    let (mut text, mut values) = (statement.to_owned(), Vec::new());
    for (variable, value) in [(":run", run), (":key", key)] {
        while text.contains(variable) {
            values.push(value);
            text = text.replacen(variable, &format!("${}", values.len()), 1);
        }
    }
    (text.leak(), values)
}

struct Zones {
    world: World,
    cluster: Arc<Cluster<Nodes<Gateways>>>,
    clients: Vec<SqlClient>,
    /// The last value of the variable `:key`.
    last_key: i64,
}

impl Zones {
    /// Loads the tables, and makes a region for the rows of each and one for its indexes. Returns their first keys.
    async fn load(&mut self) -> Vec<Bytes> {
        let (client, mut borders) = (&mut self.clients[0], Vec::new());
        for statement in statements(SCHEMA) {
            client.connection().unwrap().query(&statement.replace(":n", &ROWS.to_string())).await.expect(statement);
        }
        for line in SCHEMA.lines() {
            let Some((table, _)) = line.strip_prefix("CREATE TABLE ").and_then(|rest| rest.split_once(' ')) else {
                continue;
            };
            let rows = client.gateway().table_range(table).unwrap().start;
            let indexes = Bytes::from([&rows[..], &1_u32.to_be_bytes()].concat());
            borders.extend([rows, indexes]);
        }
        borders.sort();
        gateway::split::split_at(client.gateway().config().clone(), borders.clone()).await.unwrap();
        borders
    }

    /// Makes `leader` lead the region that holds `key`.
    async fn transfer_leader(&mut self, key: &[u8], leader: NodeIndex) {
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
            self.world.sleep(Owner::Harness, DELAY).await;
        }
    }

    /// Runs a section once. Returns the link delays that it has taken, and the round trips that its session has counted.
    async fn run_section(&mut self, section: &str, node: NodeIndex, run: i64) -> (u128, u64) {
        self.world.sleep(Owner::Harness, PAUSE).await;
        self.last_key += 1;
        let connection = self.clients[node].connection().unwrap();
        let (mut delays, before) = (0, connection.session().sequential_round_trips());
        for statement in Vec::from_iter(statements(section)) {
            let ((text, values), began) = (with_parameters(statement, run, self.last_key), self.world.now());
            connection.run(text, &values).await.expect(statement);
            delays += (self.world.now() - began).as_micros() / DELAY.as_micros();
        }
        (delays, connection.session().sequential_round_trips() - before)
    }

    async fn report(mut self) -> String {
        while self.clients.len() < NODES {
            self.world.sleep(Owner::Harness, PAUSE).await;
            self.clients.extend(self.cluster.client(self.clients.len()));
        }
        let borders = self.load().await;
        self.transfer_leader(b"", 0).await;
        self.transfer_leader(&keyspace_range(SQL_KEYSPACE).start, 1).await;
        let quality = LinkQuality { delay_min: DELAY, delay_max: DELAY, spiked_per_mille: 0, ..LinkQuality::CALM };
        self.cluster.network().set_quality(quality);
        let mut report =
            "Round trips by the clock (and as counted). Node 1 leads PD, and node 2 the sequences.\n".to_owned();
        for (step, title) in
            ["node 3 leads tables and indexes", "the nodes lead tables and indexes in turn"].iter().enumerate()
        {
            for (position, border) in borders.iter().enumerate() {
                self.transfer_leader(border, (2 + position * step) % NODES).await;
            }
            report += &format!("\n{title:<50}{:>12}{:>12}{:>12}\n", "node 1", "node 2", "node 3");
            for section in STATEMENTS.split("-- name: ").skip(1) {
                let mut fastest = [(u128::MAX, 0); NODES];
                for run in step * RUNS * NODES..(step + 1) * RUNS * NODES {
                    let node = run % NODES;
                    fastest[node] = fastest[node].min(self.run_section(section, node, run as i64 + 1).await);
                }
                let [a, b, c] = fastest.map(|(delays, count)| format!("{} ({count})", delays as f64 / 2.0));
                report += &format!("  {:<48}{a:>12}{b:>12}{c:>12}\n", section.lines().next().unwrap());
            }
        }
        report
    }
}

#[test]
fn billing_statements_take_their_recorded_round_trips() {
    let world = World::new(1, NODES);
    let disabled = pd::scheduler::SCHEDULERS.iter().map(|scheduler| scheduler.name.to_owned()).collect();
    let rules = node::Rules { disabled, ..node::Rules::default() };
    let cluster = Nodes::cluster_with(world.clone(), NODES, Settings::default(), Gateways::Patient, rules);
    (0..NODES).for_each(|node| cluster.boot(node));
    let zones = Zones { world: world.clone(), cluster: cluster.clone(), clients: Vec::new(), last_key: ROWS };
    let report = Arc::new(OnceLock::new());
    let slot = Arc::clone(&report);
    world.spawn(Owner::Harness, async move { slot.set(zones.report().await).unwrap() });
    let verdict = world.run(LIMIT, || report.get().is_some());
    cluster.shut_down();
    world.shut_down();
    verdict.unwrap();
    let report = report.get().unwrap();
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(GOLDEN_FILE, report).unwrap();
    }
    let expected = std::fs::read_to_string(GOLDEN_FILE).unwrap_or_default();
    assert!(*report == expected, "the round trips differ from {GOLDEN_FILE}:\n{report}");
}
