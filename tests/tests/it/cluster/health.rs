//! Health probes, client errors and log output while nodes are cut off, die or drain.

use std::time::Duration;

use anyhow::ensure;
use rustix::process::Signal;
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, binary, output, refusal, rows},
    source, wait,
};

/// The time limit for `/readyz` to report a failure: the target of 5 s, plus slack for a busy machine.
const NOTICED_WITHIN: Duration = Duration::from_secs(8);

async fn until_readyz_says(node: &Node, expected: &str, limit: Duration) {
    wait::until(expected, limit, || async {
        let body = node.get("http", "/readyz", &[]).unwrap_or_else(|error| error.to_string());
        ensure!(body.contains(expected), "{body}");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_node_that_is_cut_off_lives_and_is_not_ready() {
    let cluster = Cluster::start_ready(3).await;
    let node = &cluster.nodes()[0];
    until_readyz_says(node, "ok\n", READY_LIMIT).await;
    for other in 1..3 {
        cluster.pause(other);
    }
    until_readyz_says(node, "503", NOTICED_WITHIN).await;
    node.get("http", "/healthz", &[]).unwrap();
    for other in 1..3 {
        cluster.resume(other);
    }
    until_readyz_says(node, "ok\n", READY_LIMIT).await;
}

/// Runs `./dev faults links` on one link. It sets no floor on the throughput, which a busy machine could miss.
#[test]
fn every_node_commits_and_names_a_link_that_is_cut() {
    let mut command = tests::python();
    command.args(["-B", "-m", "tests.faults.links", "--links=1-2", "--faults=both-ways"]);
    command.args(["--calm=1", "--seconds=14", "--floor=0"]).current_dir(source::root()).env("FLAREDB_BIN", binary());
    output(&mut command).unwrap_or_else(|error| panic!("{error}"));
}

#[tokio::test]
async fn two_founders_serve_without_the_third_and_do_not_warn() {
    let mut cluster = Cluster::start_ready(3).await;
    cluster.kill_all(&[0, 1, 2]);
    for index in 0..2 {
        cluster.start(index);
    }
    cluster.nodes()[0].ctl(&["cluster", "wait-ready", "--allow-absent"]).unwrap();
    let log = cluster.nodes()[0].log() + &cluster.nodes()[1].log();
    assert!(
        log.lines().any(|line| line.contains("a peer is away") && line.contains(&cluster.nodes()[2].address())),
        "{log}"
    );
    // After `kill -9`, raft-engine warns that it cuts off the preallocated end of its log.
    let lines = log.lines().filter(|line| !line.contains("Truncating log file"));
    let loud = Vec::from_iter(
        lines.filter(|line| [" WARN ", " ERROR ", "Error(", "source:"].iter().any(|mark| line.contains(mark))),
    );
    assert!(loud.is_empty(), "{loud:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draining_node_ends_sessions_between_transactions() {
    let mut cluster = Cluster::start_ready(3).await;
    let node = &cluster.nodes()[0];
    let writer = node.connect().await.unwrap();
    let sleeper = node.connect().await.unwrap();
    rows(&writer, "CREATE TABLE t (id int)").await;
    rows(&writer, "BEGIN; INSERT INTO t VALUES (1)").await;
    rows(&sleeper, "BEGIN").await;
    node.signal(Signal::TERM);
    until_readyz_says(node, "draining", NOTICED_WITHIN).await;
    let (_, ended) =
        tokio::join!(rows(&writer, "INSERT INTO t VALUES (2); COMMIT"), refusal(&sleeper, "SELECT pg_sleep(100)"));
    assert_eq!(ended, "57P01");
    assert!(cluster.terminate(0).success());
    assert_eq!(rows(&cluster.nodes()[1].connect().await.unwrap(), "SELECT count(*) FROM t").await, "2");
}
