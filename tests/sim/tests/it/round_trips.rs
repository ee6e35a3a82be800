//! Holds the round trips of the statements in `bench/workloads/billing`, placed as `./dev bench zones` places them.
//!
//! All links have the same fixed delay, so a statement's virtual time gives its round trips. Beside that figure stands
//! the count of [`kv::critical_path`], in parentheses. `UPDATE_GOLDENFILES=1` rewrites `round_trips.out`.

use std::time::Duration;

use bytes::Bytes;
use sim::{cluster::Bug, runtime::NodeIndex, sql::SqlClient};

use crate::fixture::{DELAY, Fixture, NODES, fixed_delay, simulate};

const SCHEMA: &str = include_str!("../../../../bench/workloads/billing/schema.sql");
const STATEMENTS: &str = include_str!("../../../../bench/workloads/billing/statements.sql");
const GOLDEN_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/round_trips.out");
/// The rows of each table: enough for the planner to choose indexes.
const ROWS: i64 = 1000;
/// The pause before each run, in which the cleanup of the previous commit reaches all replicas.
const PAUSE: Duration = Duration::from_millis(450);
/// The runs of a section through each node. The fastest counts, because the others may fill caches, wake regions or
/// queue behind background work.
const RUNS: usize = 4;

fn statements(script: &str) -> impl Iterator<Item = &str> {
    script.lines().filter_map(|line| line.strip_suffix(';'))
}

/// Replaces each variable by a parameter of its own, as pgbench does. Returns the text and the parameters' values.
fn with_parameters(statement: &str, run: i64, key: i64) -> (&'static str, Vec<i64>) {
    let mut text = statement.to_owned();
    let mut values = Vec::new();
    for (variable, value) in [(":run", run), (":key", key)] {
        while text.contains(variable) {
            values.push(value);
            text = text.replacen(variable, &format!("${}", values.len()), 1);
        }
    }
    (text.leak(), values)
}

struct Zones {
    fixture: Fixture,
    clients: Vec<SqlClient>,
    /// The last value of the variable `:key`.
    last_key: i64,
}

impl Zones {
    /// Loads the tables, and makes a region for the rows of each and one for its indexes. Returns their first keys.
    async fn load(&mut self) -> Vec<Bytes> {
        let client = &mut self.clients[0];
        let mut borders = Vec::new();
        for statement in statements(SCHEMA) {
            client.connection().unwrap().query(&statement.replace(":n", &ROWS.to_string())).await.expect(statement);
        }
        for line in SCHEMA.lines() {
            let Some((table, _)) = line.strip_prefix("CREATE TABLE ").and_then(|rest| rest.split_once(' ')) else {
                continue;
            };
            borders.extend(self.fixture.borders(table).await);
        }
        borders.sort();
        self.fixture.split_at(&borders).await;
        borders
    }

    /// Runs a section once. Returns the link delays that it has taken, and the round trips that its session has counted.
    async fn run_section(&mut self, section: &str, node: NodeIndex, run: i64) -> (u128, u64) {
        self.fixture.sleep(PAUSE).await;
        self.last_key += 1;
        let connection = self.clients[node].connection().unwrap();
        let mut delays = 0;
        let before = connection.session().sequential_round_trips();
        for statement in Vec::from_iter(statements(section)) {
            let (text, values) = with_parameters(statement, run, self.last_key);
            let began = self.fixture.world.now();
            let rows = connection.run(text, &values).await.expect(statement).changed();
            assert!(rows > 0 || matches!(statement, "BEGIN" | "COMMIT"), "run {run} finds no row: {statement}");
            delays += (self.fixture.world.now() - began).as_micros() / DELAY.as_micros();
        }
        (delays, connection.session().sequential_round_trips() - before)
    }

    async fn report(mut self) -> String {
        let borders = self.load().await;
        self.fixture.place_system_leaders(0, 1).await;
        self.fixture.cluster.network().set_quality(fixed_delay(DELAY));

        let mut report =
            "Round trips by the clock (and as counted). Node 1 leads PD, and node 2 the sequences.\n".to_owned();
        for (step, title) in
            ["node 3 leads tables and indexes", "the nodes lead tables and indexes in turn"].iter().enumerate()
        {
            for (position, border) in borders.iter().enumerate() {
                self.fixture.transfer_leader(border, (2 + position * step) % NODES).await;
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
    let report = simulate(Bug::None, |fixture| {
        let clients = (0..NODES).map(|node| fixture.client(node)).collect();
        Zones { fixture, clients, last_key: ROWS }.report()
    });
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(GOLDEN_FILE, &report).unwrap();
    }
    let expected = std::fs::read_to_string(GOLDEN_FILE).unwrap_or_default();
    assert!(report == expected, "the round trips differ from {GOLDEN_FILE}:\n{report}");
}
