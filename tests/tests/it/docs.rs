//! Runs the commands of the documentation against real processes, and checks its links. `docs.py` does the work.

use std::process::Command;

use tests::{
    cluster::{self, Cluster},
    ports::Port,
    postgres::Postgres,
    source,
};

fn script() -> Command {
    let mut command = tests::python();
    command.arg(source::root().join("tests/tests/it/docs.py"));
    command
}

/// Runs the code blocks that are marked for testing in `files`, a comma-separated list of documentation files.
/// `ports` maps each port in the text to the real address that replaces it.
fn run_blocks(files: &str, ports: &[(u16, String)]) {
    let mut command = script();
    command.args(["run", files]).env("FLAREDB_BIN", cluster::binary());
    for (written, address) in ports {
        let (_, actual) = address.rsplit_once(':').expect("an address has a port");
        command.arg(format!("{written}={actual}"));
    }
    cluster::output(&mut command).unwrap_or_else(|error| panic!("{error}"));
}

/// Maps the SQL ports used in the documentation (5433 to 5435) to the addresses of the test cluster's three nodes.
fn sql_ports(cluster: &Cluster) -> Vec<(u16, String)> {
    let addresses = cluster.nodes().iter().map(|node| format!("127.0.0.1:{}", node.sql_port()));
    [5433, 5434, 5435].into_iter().zip(addresses).collect()
}

#[test]
fn links_resolve() {
    cluster::output(script().arg("links")).unwrap_or_else(|error| panic!("{error}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_readme_leads_to_a_first_query() {
    let cluster = Cluster::start_ready(3).await;
    run_blocks("README.md", &sql_ports(&cluster));
}

#[test]
fn nodes_are_started_by_hand() {
    let written: [u16; 9] = [26257, 26258, 26259, 5433, 5434, 5435, 8080, 8081, 8082];
    let reserved = written.map(|_| Port::reserve());
    let ports: Vec<_> = written.into_iter().zip(reserved.iter().map(Port::address)).collect();
    run_blocks("docs/start/by-hand.md", &ports);
}

#[test]
fn a_test_suite_starts_its_own_node() {
    run_blocks("docs/develop/testing.md", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_tutorial_runs() {
    let cluster = Cluster::start_ready(3).await;
    let mut ports = sql_ports(&cluster);
    ports.push((5533, cluster.nodes()[0].address()));
    run_blocks("docs/start/tutorial.md,docs/start/export.md", &ports);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_causes_of_slowness_are_queried() {
    let cluster = Cluster::start_ready(1).await;
    run_blocks("docs/operate/slow.md", &sql_ports(&cluster));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_are_undone() {
    let cluster = Cluster::start_ready(1).await;
    let mut ports = sql_ports(&cluster);
    ports.push((26257, cluster.nodes()[0].address()));
    run_blocks("docs/operate/undo.md", &ports);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_past_is_compared_with_the_present() {
    let cluster = Cluster::start_ready(1).await;
    run_blocks("docs/develop/compare-past.md", &sql_ports(&cluster));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_request_gets_a_branch() {
    let cluster = Cluster::start_ready(1).await;
    run_blocks("docs/develop/branches.md", &sql_ports(&cluster));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_takes_over() {
    let source = Cluster::launch(1);
    let standby = Cluster::start_ready(1).await;
    source.wait_ready().await;

    let node = &standby.nodes()[0];
    let sql_address = format!("127.0.0.1:{}", node.sql_port());
    let ports = [(26257, source.nodes()[0].address()), (26357, node.address()), (5533, sql_address)];
    run_blocks("docs/operate/standby.md", &ports);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_moves_from_postgresql() {
    let postgres = Postgres::start();
    let cluster = Cluster::start_ready(3).await;
    let mut ports = sql_ports(&cluster);
    ports.push((5432, postgres.address()));
    ports.push((26257, cluster.nodes()[0].address()));
    run_blocks("docs/move-in/migrate.md,docs/move-in/pg-dump.md,docs/develop/connect.md", &ports);
}
