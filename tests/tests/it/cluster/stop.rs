//! The phases in which a node stops, with their default times.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, rows},
    wait,
};

use super::placement::store_of;

/// Names one default, so that the harness shortens no phase.
const DEFAULTS: &[&str] = &["--stop-leader-timeout=10s"];
/// Well below the default time for sessions, so a node that exits within it has not waited that out.
const EXIT_LIMIT: Duration = Duration::from_secs(15);

async fn start() -> Cluster {
    let cluster = Cluster::launch_with(3, DEFAULTS, false);
    cluster.wait_ready().await;
    cluster
}

async fn until_logged(node: &Node, text: &str) {
    wait::until(text, READY_LIMIT, || async {
        ensure!(node.log().contains(text), "it is not in the log");
        Ok(())
    })
    .await;
}

async fn until_sql_port_is_closed(node: &Node) {
    wait::until("no session begins", READY_LIMIT, || async {
        ensure!(node.connect().await.is_err(), "a session began");
        Ok(())
    })
    .await;
}

async fn exit_code(cluster: &mut Cluster, index: usize) -> Option<i32> {
    let status = wait::until("the node exits", EXIT_LIMIT, || {
        let ended = cluster.ended(index);
        async move { ended.context("it runs") }
    });
    status.await.code()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_waits_for_its_quorum_and_then_for_its_sessions() {
    let mut cluster = start().await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, "CREATE TABLE t (id int)").await;

    cluster.kill(2);
    cluster.nodes()[0].signal(Signal::TERM);
    until_logged(&cluster.nodes()[0], "the node may not stop yet").await;
    let refusal = cluster.nodes()[0].get("http", "/may-stop", &[]).unwrap_err().to_string();
    assert!(refusal.starts_with("no: ") && refusal.contains("503"), "{refusal}");
    rows(&cluster.nodes()[0].connect().await.unwrap(), "INSERT INTO t VALUES (1)").await;

    // Nobody has asked `/readyz`, so the node waits for no balancer.
    cluster.start(2);
    until_sql_port_is_closed(&cluster.nodes()[0]).await;
    rows(&client, "BEGIN; INSERT INTO t VALUES (2); SELECT pg_sleep(8); COMMIT").await;

    drop(client);
    assert_eq!(exit_code(&mut cluster, 0).await, Some(0));
    let log = cluster.nodes()[0].log();
    assert!(!log.contains("unready") && log.contains("left=0"), "{log}");
    assert_eq!(rows(&cluster.nodes()[1].connect().await.unwrap(), "SELECT count(*) FROM t").await, "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unready_node_takes_sessions_until_a_second_signal() {
    let mut cluster = start().await;
    let node = &cluster.nodes()[0];
    wait::until("the node is ready", READY_LIMIT, || async { node.get("http", "/readyz", &[]) }).await;
    wait::until("it may stop", READY_LIMIT, || async { node.get("http", "/may-stop", &[]) }).await;

    node.signal(Signal::TERM);
    until_logged(node, "unready").await;
    assert!(node.get("http", "/readyz", &[]).unwrap_err().to_string().contains("draining"));
    let client = node.connect().await.unwrap();
    rows(&client, "SELECT 1").await;
    cluster.nodes()[1].get("http", "/may-stop", &[]).expect_err("the first node has reserved its stop");

    node.signal(Signal::TERM);
    assert_eq!(exit_code(&mut cluster, 0).await, Some(0));
    assert!(cluster.nodes()[0].log().contains("a second signal"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_is_removed_only_after_its_sessions_have_left() {
    let mut cluster = start().await;
    let index = cluster.join();
    let first = &cluster.nodes()[0];
    let leaver = &cluster.nodes()[index];
    let client = wait::until("it serves SQL", READY_LIMIT, || async { leaver.connect().await }).await;
    let store = store_of(first, leaver).unwrap().to_string();

    first.ctl(&["store", "remove", &store, "--no-wait"]).unwrap();
    until_sql_port_is_closed(leaver).await;
    rows(&client, "CREATE TABLE t AS SELECT 1 AS id").await;
    assert_eq!(first.ctl(&["store", "show", &store]).unwrap()["state"], "draining");

    drop(client);
    assert_eq!(exit_code(&mut cluster, index).await, Some(1));
    assert_eq!(cluster.nodes()[0].ctl(&["store", "show", &store]).unwrap()["state"], "removed");
}
