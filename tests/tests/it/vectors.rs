//! Vector indexes on real processes: their graphs through writes, leader transfers and restarts.

use std::time::Duration;

use anyhow::ensure;
use tests::{
    cluster::{Cluster, Node, rows},
    wait,
};
use tokio_postgres::Client;

const LIMIT: Duration = Duration::from_secs(120);

/// The row with the id `n` lies at `n` on a line, so its neighbours are known.
const SETUP: &str = "CREATE EXTENSION vector; CREATE TABLE t (id int PRIMARY KEY, v vector(2))";
const INDEX: &str = "CREATE INDEX near ON t USING hnsw (v vector_l2_ops)";

async fn nearest(client: &Client, to: f64) -> String {
    let search = format!("SELECT id FROM t ORDER BY v <-> '[{to},0]' LIMIT 3");
    rows(client, &format!("SELECT string_agg(id::text, ' ') FROM ({search}) AS found")).await
}

async fn graph_bytes(node: &Node) -> anyhow::Result<f64> {
    Ok(crate::metrics::scrape(node).await?["flaredb_vector_graph_bytes"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn searches_follow_their_snapshots_on_every_leader_and_after_a_restart() {
    let mut cluster = Cluster::start_ready(3).await;
    let node = &cluster.nodes()[0];
    let (client, old) = (node.connect().await.unwrap(), cluster.nodes()[1].connect().await.unwrap());
    rows(&client, SETUP).await;
    rows(&client, "INSERT INTO t SELECT n, ARRAY[n, 0] FROM generate_series(1, 2000) n").await;
    rows(&client, INDEX).await;
    rows(&old, "BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    assert_eq!(nearest(&old, 500.1).await, "500 501 499");
    rows(&client, "DELETE FROM t WHERE id = 500; UPDATE t SET v = '[500,0]' WHERE id = 1900").await;

    wait::until("every store has led the index, and has its graph", LIMIT, || async {
        assert_eq!(nearest(&client, 500.1).await, "1900 501 499");
        assert_eq!(nearest(&old, 500.1).await, "500 501 499");
        let (stores, regions) = (node.ctl(&["store", "list"])?, node.ctl(&["region", "list", "--table", "t"])?);
        for other in cluster.nodes() {
            if graph_bytes(other).await? < 5e5 {
                let store = stores.as_array().into_iter().flatten().find(|store| store["address"] == *other.address());
                let store = store.map(|store| store["id"].to_string()).unwrap_or_default();
                for region in regions.as_array().into_iter().flatten() {
                    node.ctl(&["region", "transfer-leader", &region["id"].to_string(), &store])?;
                }
                anyhow::bail!("store {store} has no graph");
            }
        }
        Ok(())
    })
    .await;

    cluster.kill_all(&[0, 1, 2]);
    (0..3).for_each(|index| cluster.start(index));
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    wait::until("a search has built the graph again", LIMIT, || async {
        assert_eq!(nearest(&client, 500.1).await, "1900 501 499");
        let mut bytes = 0.0;
        for node in cluster.nodes() {
            bytes += graph_bytes(node).await?;
        }
        ensure!(bytes > 5e5, "the graphs have {bytes} bytes");
        Ok(())
    })
    .await;
}
