//! Nodes that come back with an empty data directory, because their disk is lost or was not mounted.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, rows},
    wait,
};

use crate::metrics::{scrape, sum};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 1000)";

/// Kills a node, and moves its data directory away. Returns where that is now.
fn unmount(cluster: &mut Cluster, index: usize) -> PathBuf {
    cluster.kill(index);
    let data_dir = cluster.nodes()[index].data_dir();
    let hidden = data_dir.with_extension("hidden");
    fs::rename(data_dir, &hidden).unwrap();
    hidden
}

/// Returns the id of the store that has the node's address.
fn store_of(node: &Node) -> Result<u64> {
    let stores = node.ctl(&["store", "list"])?;
    let store = stores.as_array().context("a list")?.iter().find(|store| store["address"] == node.address());
    store.and_then(|store| store["id"].as_u64()).context("no store has the address")
}

/// Waits until the node is ready, and checks that it then votes in every region of a cluster of three nodes.
async fn assert_whole_when_ready(node: &Node) {
    wait::until("the node is ready", READY_LIMIT, || async { node.get("http", "/readyz", &[]) }).await;
    node.ctl(&["cluster", "wait-ready"]).unwrap();
    assert_whole(node).await;
}

/// Checks that `node` does not call the cluster ready while the store `absent` does not run.
async fn assert_absent(node: &Node, absent: u64) {
    let status = wait::until("PD answers", READY_LIMIT, || async { node.ctl(&["cluster", "status"]) }).await;
    assert_eq!(status["ready"], false, "{status}");

    node.ctl(&["cluster", "wait-ready", "--allow-absent"]).unwrap();
    let refusal = node.ctl(&["cluster", "wait-ready", "--timeout", "2s"]).unwrap_err().to_string();
    assert!(refusal.contains("do not report") && refusal.contains(&absent.to_string()), "{refusal}");
}

async fn assert_whole(node: &Node) {
    let store = store_of(node).unwrap();
    let lacking = format!(
        "SELECT region_id FROM flaredb.regions
         EXCEPT SELECT region_id FROM flaredb.region_peers WHERE store_id = {store} AND role = 'voter'"
    );
    let client = node.connect().await.unwrap();
    assert_eq!(rows(&client, &lacking).await, "");
    assert_eq!(rows(&client, "SELECT count(*) FROM t").await, "1000");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_are_wiped_in_turn_as_each_is_ready_and_an_old_directory_returns() {
    let mut cluster = Cluster::start_ready(3).await;
    rows(&cluster.nodes()[0].connect().await.unwrap(), TABLE).await;
    let pd = cluster.nodes()[0].ctl(&["pd", "leader"]).unwrap();
    let first = cluster.nodes().iter().position(|node| pd["address"] == node.address()).unwrap();
    let second = (first + 1) % 3;
    let old_store = store_of(&cluster.nodes()[first]).unwrap();

    let old_directory = unmount(&mut cluster, first);
    cluster.start(first);
    assert_whole_when_ready(&cluster.nodes()[first]).await;

    let second_store = store_of(&cluster.nodes()[second]).unwrap();
    unmount(&mut cluster, second);
    assert_absent(&cluster.nodes()[first], second_store).await;

    // A hurried operator asks another node at once.
    cluster.start(second);
    cluster.nodes()[first].ctl(&["cluster", "wait-ready"]).unwrap();
    assert_whole(&cluster.nodes()[second]).await;

    // The mount hides the directory that has the replicas now.
    cluster.kill(first);
    fs::remove_dir_all(cluster.nodes()[first].data_dir()).unwrap();
    fs::rename(old_directory, cluster.nodes()[first].data_dir()).unwrap();
    cluster.start(first);
    assert_whole_when_ready(&cluster.nodes()[first]).await;
    assert_eq!(store_of(&cluster.nodes()[first]).unwrap(), old_store);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_ready_while_a_replica_has_no_place_and_the_old_directory_brings_its_quorum_back() {
    let mut cluster = Cluster::launch_in_zones(&["a", "b", "c"]);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, TABLE).await;
    rows(&client, "ALTER TABLE t SET (constraints = 'zone=a,zone=b,zone=c')").await;

    let old_directory = unmount(&mut cluster, 2);
    cluster.set_zone(2, "d");
    cluster.start(2);

    let survivor = &cluster.nodes()[0];
    wait::until("only the table awaits its rebuild", READY_LIMIT, || async {
        let status = survivor.ctl(&["cluster", "status"])?;
        let constrained = "SELECT count(*) FROM flaredb.regions WHERE constraints IS NOT NULL";
        let constrained: i64 = client.query_one(constrained, &[]).await?.get(0);
        ensure!(status["replicas_to_rebuild"] == constrained && status["ready"] == false, "{status}");

        let answer = cluster.nodes()[2].get("http", "/readyz", &[]).unwrap_or_else(|error| error.to_string());
        ensure!(answer.starts_with("rebuilding"), "{answer}");

        let mut replaced = 0.0;
        for node in cluster.nodes() {
            replaced += sum(&scrape(node).await?, "flaredb_pd_stores_replaced");
        }
        ensure!(replaced == 1.0, "{replaced} stores are replaced");
        Ok(())
    })
    .await;

    let refusal = survivor.ctl(&["cluster", "wait-ready", "--timeout", "100ms"]).unwrap_err().to_string();
    assert!(refusal.contains("are not rebuilt yet"), "{refusal}");
    let violations = "SELECT DISTINCT violations FROM flaredb.regions WHERE constraints IS NOT NULL";
    assert_eq!(rows(&client, violations).await, "2 of 3 replicas");
    survivor.get("http", "/readyz", &[]).unwrap();

    // Now the table needs the old directory, and all other regions the new one. So both must run.
    cluster.kill(1);
    fs::rename(old_directory, cluster.dir().join("node4")).unwrap();
    cluster.join();
    wait::until("the table takes a write", READY_LIMIT, || async {
        let client = cluster.nodes()[0].connect().await?;
        Ok(client.batch_execute("INSERT INTO t VALUES (0) ON CONFLICT DO NOTHING").await?)
    })
    .await;
    assert_eq!(rows(&cluster.nodes()[0].connect().await.unwrap(), "SELECT count(*) FROM t").await, "1001");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_sole_founder_stops_instead_of_founding_a_second_cluster() {
    let mut cluster = Cluster::start_ready(1).await;
    rows(&cluster.nodes()[0].connect().await.unwrap(), TABLE).await;
    cluster.join();
    cluster.join();
    wait::until("all regions have three voters", READY_LIMIT, || async {
        let lacking =
            "SELECT region_id FROM flaredb.region_peers GROUP BY 1 HAVING count(*) FILTER (WHERE role = 'voter') < 3";
        ensure!(cluster.nodes()[1].connect().await?.query(lacking, &[]).await?.is_empty(), "some have fewer");
        Ok(())
    })
    .await;

    unmount(&mut cluster, 0);
    cluster.start(0);
    let status = wait::until("the founder stops", READY_LIMIT, || {
        let status = cluster.ended(0);
        async move { status.context("it runs") }
    })
    .await;
    let log = cluster.nodes()[0].log();
    assert!(status.code() == Some(1) && log.contains("must not found another cluster"), "{status}: {log}");

    fs::remove_dir_all(cluster.nodes()[0].data_dir()).unwrap();
    cluster.set_extra_args(&["--join", &cluster.nodes()[1].address()]);
    cluster.start(0);
    assert_whole_when_ready(&cluster.nodes()[0]).await;
}
