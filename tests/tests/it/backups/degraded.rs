//! Backups, restores, schedules, `ctl` and the console on a cluster that is not whole.

use std::{fs, path::Path};

use anyhow::{Context, ensure};
use serde_json::Value;
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, connect, output, rows},
    wait,
};

use super::point_in_time::{next_restorable_time, set_schedule, verify};
use crate::{cluster::placement::store_of, console::client::Client};

const TOTALS: &str = "SELECT count(*), sum(id) FROM t";

/// Waits until PD lists `count` stores, and returns them.
async fn wait_for_stores(node: &Node, count: usize) -> Vec<Value> {
    wait::until("the stores are listed", READY_LIMIT, || async {
        let stores = node.ctl(&["store", "list", "--all"])?.as_array().context("a list")?.clone();
        ensure!(stores.len() == count, "{stores:?}");
        Ok(stores)
    })
    .await
}

/// Runs each tool through `node`. The backup goes to `place`, and is restored as the database `copy`.
async fn use_tools(node: &Node, place: &Path, copy: &str) {
    output(node.command("backup").arg("--to").arg(place)).unwrap();
    output(node.command("restore").args(["--database", "postgres", "--as", copy, "--from"]).arg(place)).unwrap();
    let restored = connect(&format!("{} dbname={copy}", node.connection())).await.unwrap();
    assert_eq!(rows(&restored, TOTALS).await, "100|5050");

    for command in [&["cluster", "status"][..], &["region", "list"], &["pd", "leader"], &["check"]] {
        node.ctl(command).unwrap();
    }

    let console = Client::log_in(&node.http_address(), "postgres", "").unwrap();
    for page in ["/api/cluster", "/api/attention", "/api/sessions", "/api/tables?database=postgres"] {
        assert_eq!(console.get(page).status, 200, "{page}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tools_work_while_a_store_is_down_wiped_or_draining() {
    let source = Cluster::start_ready(1).await;
    let place = source.dir().join("backups");
    let setup = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 100)";
    rows(&source.nodes()[0].connect().await.unwrap(), setup).await;
    output(source.nodes()[0].command("backup").arg("--to").arg(&place)).unwrap();

    // The wiped node joins as a new store and is rebuilt. Its former store stays listed, without an address.
    let mut cluster = Cluster::start_ready(3).await;
    cluster.kill(2);
    fs::remove_dir_all(cluster.nodes()[2].data_dir()).unwrap();
    cluster.start(2);
    let stores = wait_for_stores(&cluster.nodes()[0], 4).await;
    let former = stores.iter().find(|store| store["address"] == "").expect("a store has lost its address");

    let node = &cluster.nodes()[0];
    output(node.command("restore").arg("--from").arg(&place)).unwrap();
    use_tools(node, &cluster.dir().join("wiped"), "wiped").await;

    node.ctl(&["store", "drain", &former["id"].to_string(), "--no-wait"]).unwrap();
    let scheduled = cluster.dir().join("scheduled");
    set_schedule(node, &scheduled, &[]);
    verify(&scheduled, &next_restorable_time(node).await).unwrap();
    node.ctl(&["store", "drain", &former["id"].to_string()]).unwrap();

    // A live store may drain only if a fourth one takes its replicas.
    let fourth = cluster.join();
    wait::until("the fourth node serves", READY_LIMIT, || cluster.nodes()[fourth].connect()).await;
    let node = &cluster.nodes()[0];
    let live_store = store_of(node, &cluster.nodes()[1]).expect("it is listed").to_string();
    let begin_drain = || async { node.ctl(&["store", "drain", &live_store, "--no-wait"]) };
    let store = wait::until("the drain begins", READY_LIMIT, begin_drain).await;
    assert_eq!(store["state"], "draining");

    use_tools(node, &cluster.dir().join("draining"), "draining").await;
    verify(&scheduled, &next_restorable_time(node).await).unwrap();
    node.ctl(&["store", "drain", &live_store]).unwrap();

    cluster.kill(2);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    use_tools(node, &cluster.dir().join("down"), "down").await;
    verify(&scheduled, &next_restorable_time(node).await).unwrap();
}
