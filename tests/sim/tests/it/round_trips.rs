//! Holds the round trips of the statements in `bench/workloads/billing`, placed as `./dev bench zones` places them.
//!
//! All links have the same fixed delay, so a statement's virtual time gives its round trips. Beside that figure stands
//! the count of [`kv::critical_path`], in parentheses. `UPDATE_GOLDENFILES=1` rewrites the files in `round_trips`.
//! Blocks and the taking of jobs also have limits, which no rewrite changes.

use std::time::Duration;

use bytes::Bytes;
use sim::{cluster::Bug, runtime::NodeIndex, sql::SqlClient};

use crate::{
    cascades::{self, TWO_ACTIONS, invoices},
    fixture::{DELAY, Fixture, NODES, fixed_delay, run, simulate_with_joiners},
};

const SCHEMA: &str = include_str!("../../../../bench/workloads/billing/schema.sql");
const STATEMENTS: &str = include_str!("../../../../bench/workloads/billing/statements.sql");
const GOLDEN_FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/round_trips");
/// The rows of each table: enough for the planner to choose indexes.
const ROWS: i64 = 1000;
/// The pause before each run, in which the cleanup of the previous commit reaches all replicas.
const PAUSE: Duration = Duration::from_millis(450);
/// The runs of a section through each node. The fastest counts, because the others may fill caches, wake regions or
/// queue behind background work.
const RUNS: usize = 4;
/// The titles of the placements of leaders.
const PLACEMENTS: [&str; 2] = ["node 3 leads tables and indexes", "the nodes lead tables and indexes in turn"];

/// A cluster, and the way in which it is used.
#[derive(Clone, Copy)]
struct Layout {
    /// The name of the golden file.
    name: &'static str,
    /// The number of nodes without replicas, beside the three that have all.
    joiner_count: usize,
    /// The nodes through which the statements are sent.
    gateways: &'static [NodeIndex],
    isolation: &'static str,
    /// How many of [`PLACEMENTS`] are measured. The limits hold for the first.
    placement_count: usize,
}

const THREE_NODES: Layout = Layout {
    name: "three_nodes",
    joiner_count: 0,
    gateways: &[0, 1, 2],
    isolation: "read committed",
    placement_count: PLACEMENTS.len(),
};

/// Returns the most link delays that a section may take, of which a round trip has two.
fn delay_limit(section: &str) -> Option<u128> {
    if section.contains("SKIP LOCKED") {
        return Some(2 * 6);
    }
    if !section.contains("BEGIN;") {
        return None;
    }

    // A block of n statements may take 1.5 n + 3 round trips.
    let statement_count = statements(section).filter(|statement| !matches!(*statement, "BEGIN" | "COMMIT")).count();
    Some(3 * statement_count as u128 + 2 * 3)
}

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

/// What one run of a section has taken. Runs are ordered by their time.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    link_delays: u128,
    /// The round trips that the session has counted for each statement.
    round_trips: Vec<u64>,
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

    /// Loads the tables into a cluster with one node without replicas, and lets node 3 lead them all.
    async fn with_one_leader(fixture: Fixture) -> Zones {
        let clients = (0..=NODES).map(|node| fixture.client(node)).collect();
        let mut zones = Zones { fixture, clients, last_key: ROWS };
        let borders = zones.load().await;
        zones.fixture.place_system_leaders(0, 1).await;
        zones.fixture.cluster.network().set_quality(fixed_delay(DELAY));
        for border in &borders {
            zones.fixture.transfer_leader(border, 2).await;
        }
        zones
    }

    /// Runs a section once.
    async fn run_section(&mut self, section: &str, node: NodeIndex, run: i64) -> Cost {
        self.fixture.sleep(PAUSE).await;
        self.last_key += 1;
        let connection = self.clients[node].connection().unwrap();
        let mut cost = Cost::default();
        for statement in Vec::from_iter(statements(section)) {
            let (text, values) = with_parameters(statement, run, self.last_key);
            let before = connection.session().sequential_round_trips();
            let began = self.fixture.world.now();
            let rows = connection.run(text, &values).await.expect(statement).changed();
            assert!(rows > 0 || matches!(statement, "BEGIN" | "COMMIT"), "run {run} finds no row: {statement}");
            cost.link_delays += (self.fixture.world.now() - began).as_micros() / DELAY.as_micros();
            cost.round_trips.push(connection.session().sequential_round_trips() - before);
        }
        cost
    }

    /// Returns the result of the fastest run of a section through each of `gateways`. `step` counts the placements.
    async fn measure_section(&mut self, section: &str, gateways: &[NodeIndex], step: usize) -> Vec<Cost> {
        let run_count = RUNS * gateways.len();
        let mut fastest = vec![Cost { link_delays: u128::MAX, ..Cost::default() }; gateways.len()];
        for run in step * run_count..(step + 1) * run_count {
            let position = run % gateways.len();
            let result = self.run_section(section, gateways[position], run as i64 + 1).await;
            fastest[position] = result.min(fastest[position].clone());
        }
        fastest
    }

    /// Returns the table of round trips, and the sections that miss their limits.
    async fn report(mut self, layout: Layout) -> (String, Vec<String>) {
        let borders = self.load().await;
        self.fixture.place_system_leaders(0, 1).await;
        for node in layout.gateways {
            run(&mut self.clients[*node], &format!("SET default_transaction_isolation = '{}'", layout.isolation)).await;
        }
        self.fixture.cluster.network().set_quality(fixed_delay(DELAY));

        let mut report =
            "Round trips by the clock (and as counted). Node 1 leads PD, and node 2 the sequences.\n".to_owned();
        let mut misses = Vec::new();
        for (step, title) in PLACEMENTS.iter().take(layout.placement_count).enumerate() {
            for (position, border) in borders.iter().enumerate() {
                self.fixture.transfer_leader(border, (2 + position * step) % NODES).await;
            }

            report += &format!("\n{title:<50}");
            for node in layout.gateways {
                report += &format!("{:>12}", format!("node {}", node + 1));
            }
            for section in STATEMENTS.split("-- name: ").skip(1) {
                let name = section.lines().next().unwrap();
                let fastest = self.measure_section(section, layout.gateways, step).await;
                report += &format!("\n  {name:<48}");
                for (node, Cost { link_delays: delays, round_trips }) in layout.gateways.iter().zip(fastest) {
                    let count: u64 = round_trips.iter().sum();
                    report += &format!("{:>12}", format!("{} ({count})", delays as f64 / 2.0));
                    if step == 0 && delay_limit(section).is_some_and(|limit| delays > limit) {
                        misses.push(format!("{name}, through node {}, by statement: {round_trips:?}", node + 1));
                    }
                }
            }
            report += "\n";
        }
        (report, misses)
    }
}

fn check_round_trips(layout: Layout) {
    let (report, misses) = simulate_with_joiners(Bug::None, layout.joiner_count, move |fixture| {
        let clients = (0..NODES + layout.joiner_count).map(|node| fixture.client(node)).collect();
        Zones { fixture, clients, last_key: ROWS }.report(layout)
    });

    let golden_file = format!("{GOLDEN_FOLDER}/{}.out", layout.name);
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&golden_file, &report).unwrap();
    }
    assert!(misses.is_empty(), "these sections miss their limits: {misses:#?}\n{report}");
    let expected = std::fs::read_to_string(&golden_file).unwrap_or_default();
    assert!(report == expected, "the round trips differ from {golden_file}:\n{report}");
}

#[test]
fn billing_statements_take_their_recorded_round_trips() {
    check_round_trips(THREE_NODES);
}

/// Nodes 4 and 5 have no replicas. They are alike, so one of them is measured.
#[test]
fn billing_statements_take_few_round_trips_without_replicas() {
    check_round_trips(Layout { name: "five_nodes", joiner_count: 2, gateways: &[NODES], ..THREE_NODES });
}

/// Node 3 leads the tables, so only timestamps take round trips.
#[test]
fn a_function_that_reads_three_tables_takes_one_timestamp() {
    const FUNCTION: &str = "CREATE FUNCTION three_reads(k bigint) RETURNS bigint LANGUAGE plpgsql AS $$
        DECLARE n bigint := (SELECT count(*) FROM account WHERE id = k);
        BEGIN
            n := n + (SELECT count(*) FROM invoice WHERE id = k);
            RETURN n + (SELECT count(*) FROM meter WHERE id = k);
        END $$";
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut zones = Zones::with_one_leader(fixture).await;
        zones.clients[2].connection().unwrap().query(FUNCTION).await.unwrap();
        // A snapshot is shared for less time than a round trip of `DELAY` takes.
        zones.fixture.cluster.network().set_quality(fixed_delay(DELAY / 10));

        let cost = zones.measure_section("SELECT three_reads(1);", &[2], 0).await.remove(0);
        assert_eq!(cost.round_trips, [1]);
    });
}

/// Checks the limit of a block of DELETEs through a node without replicas. See [`cascades::set_up`] for the arguments.
fn check_block_of_deletes(key_type: &'static str, script: &str, filter: &'static str) {
    const STATEMENT_COUNT: usize = 8;
    let schema = script.to_owned();
    let counts = simulate_with_joiners(Bug::None, 1, move |fixture| async move {
        let mut client = cascades::set_up(&fixture, key_type, &schema, DELAY).await;
        let mut counts = Vec::new();
        for first_code in (1..).step_by(STATEMENT_COUNT).take(RUNS) {
            fixture.sleep(PAUSE).await;
            let before = client.connection().unwrap().session().sequential_round_trips();
            run(&mut client, "BEGIN").await;
            for code in first_code..first_code + STATEMENT_COUNT {
                let delete = format!("DELETE FROM account WHERE code = {code} {filter} RETURNING id");
                assert_eq!(run(&mut client, &delete).await, [code as i64]);
            }
            run(&mut client, "COMMIT").await;
            counts.push(client.connection().unwrap().session().sequential_round_trips() - before);
        }

        let orphans = format!("SELECT count(*) FROM invoice WHERE owner <= {}", RUNS * STATEMENT_COUNT);
        assert_eq!(run(&mut client, &orphans).await, [0]);
        counts
    });

    let limit = 3 * STATEMENT_COUNT as u64 / 2 + 3;
    assert!(counts.iter().any(|count| *count <= limit), "{counts:?} round trips with the key {key_type}: {script}");
}

#[test]
fn deletes_that_cascade_over_two_levels_take_few_round_trips() {
    check_block_of_deletes("bigint", TWO_ACTIONS, "");
}

#[test]
fn deletes_that_cascade_to_integers_of_another_width_take_few_round_trips() {
    check_block_of_deletes("int", &invoices("bigint REFERENCES account ON DELETE CASCADE"), "");
    check_block_of_deletes("bigint", &invoices("int REFERENCES account ON DELETE CASCADE"), "");
}

#[test]
fn deletes_that_set_null_take_few_round_trips() {
    check_block_of_deletes("bigint", &invoices("bigint REFERENCES account ON DELETE SET NULL"), "");

    let one_to_one = "CREATE TABLE invoice
            (id bigint PRIMARY KEY, owner bigint UNIQUE REFERENCES account ON DELETE SET NULL);
        INSERT INTO invoice SELECT g, g FROM generate_series(1, 50) g";
    check_block_of_deletes("bigint", one_to_one, "");
}

#[test]
fn deletes_that_cascade_to_rows_with_unique_keys_take_few_round_trips() {
    let script = "CREATE TABLE invoice
            (id bigint PRIMARY KEY, owner bigint REFERENCES account ON DELETE CASCADE, number bigint UNIQUE);
        CREATE INDEX ON invoice (owner); INSERT INTO invoice SELECT g, g / 2, g FROM generate_series(2, 101) g";
    check_block_of_deletes("bigint", script, "");
}

#[test]
fn filtered_deletes_that_cascade_take_few_round_trips() {
    check_block_of_deletes("bigint", TWO_ACTIONS, "AND v >= 0");
}

/// Each block runs one statement eight times, with another number in place of `#`.
#[test]
fn blocks_of_filtered_writes_and_upserts_take_few_round_trips_without_replicas() {
    const STATEMENT_COUNT: usize = 8;
    const WRITES: [&str; 6] = [
        "UPDATE account SET balance = balance + 1 WHERE id = # AND balance >= 1",
        "UPDATE account SET balance = balance + 1 WHERE number = # AND balance IS NOT NULL",
        "UPDATE invoice SET total = total + 1 WHERE account_id = # AND total > 0",
        "UPDATE meter SET units = 1 WHERE id = # AND units IN (0, 1)",
        "SELECT balance FROM account WHERE number = # AND balance > 0 FOR UPDATE",
        "INSERT INTO account VALUES (0, #, 0) ON CONFLICT (number) DO UPDATE SET balance = account.balance + 1",
    ];
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut zones = Zones::with_one_leader(fixture).await;
        for write in WRITES {
            let lines = (1..=STATEMENT_COUNT).map(|number| write.replace('#', &number.to_string()));
            let block = format!("BEGIN;\n{};\nCOMMIT;", Vec::from_iter(lines).join(";\n"));
            let Cost { link_delays, round_trips } = zones.measure_section(&block, &[NODES], 0).await.remove(0);
            assert!(Some(link_delays) <= delay_limit(&block), "{link_delays} link delays, {round_trips:?}: {write}");
        }
    });
}

/// Each block runs one statement for eight rows of its own, whose ids take the place of `#`.
#[test]
fn blocks_that_change_unique_keys_take_few_round_trips_without_replicas() {
    const STATEMENT_COUNT: usize = 8;
    const WRITES: [&str; 4] = [
        "UPDATE contract SET code = 900# WHERE id = #",
        "UPDATE contract SET code = 900# WHERE id = #",
        "UPDATE contract SET code = 800# WHERE code = 900#",
        "DELETE FROM contract WHERE id = #",
    ];
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut zones = Zones::with_one_leader(fixture).await;
        // The second UPDATE finds the values that the first has written, and so changes no key.
        for write in WRITES {
            let mut is_within_limit = false;
            let mut round_trips = Vec::new();
            for first_id in (1..).step_by(STATEMENT_COUNT).take(RUNS) {
                let lines = (first_id..first_id + STATEMENT_COUNT).map(|id| write.replace('#', &id.to_string()));
                let block = format!("BEGIN;\n{};\nCOMMIT;", Vec::from_iter(lines).join(";\n"));
                let cost = zones.run_section(&block, NODES, 0).await;
                is_within_limit |= Some(cost.link_delays) <= delay_limit(&block);
                round_trips.push(cost.round_trips);
            }
            assert!(is_within_limit, "{round_trips:?}: {write}");
        }
    });
}

#[test]
fn billing_statements_take_few_round_trips_at_repeatable_read() {
    let isolation = "repeatable read";
    check_round_trips(Layout { name: "repeatable_read", isolation, placement_count: 1, ..THREE_NODES });
}

#[test]
fn billing_statements_take_few_round_trips_at_serializable() {
    check_round_trips(Layout { name: "serializable", isolation: "serializable", placement_count: 1, ..THREE_NODES });
}
