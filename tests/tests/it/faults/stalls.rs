//! Flushes that hang hold up large writers, and nothing else. `./dev faults slow-flush` has the long forms.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tests::{
    cluster::{Cluster, Node, rows},
    wait,
};

const LIMIT: Duration = Duration::from_secs(60);
const LARGE_ROW_BYTES: usize = 400_000;

fn metric(node: &Node, name: &str) -> Result<f64> {
    let metrics = node.get("http", "/metrics", &[])?;
    let line = metrics.lines().find(|line| line.starts_with(name)).context("the metric")?;
    Ok(line.rsplit(' ').next().context("its value")?.parse()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamps_leases_and_small_writes_go_on_while_no_flush_ends() {
    let cluster = Cluster::launch_with(3, &[], true);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();
    // Memtables follow the size of regions, so a few rows fill many of them.
    rows(&client, "ALTER SYSTEM SET flaredb.split_size = '1MB'").await;
    let schema = "CREATE TABLE small (id int PRIMARY KEY, n int); INSERT INTO small VALUES (1, 0), (2, 0);
        CREATE TABLE large (id serial PRIMARY KEY, body bytea)";
    rows(&client, schema).await;

    let open = cluster.nodes()[1].connect().await.unwrap();
    rows(&open, "BEGIN; UPDATE small SET n = -1 WHERE id = 2").await;
    for node in cluster.nodes() {
        node.suffer(Some("slow-writes 3600000 *.sst"));
    }

    let noise = std::iter::successors(Some(1u32), |n| Some(n.wrapping_mul(1_664_525).wrapping_add(1)));
    let body: Vec<u8> = noise.take(LARGE_ROW_BYTES).map(|n| n.to_be_bytes()[0]).collect();

    // By default RocksDB would stop at two memtables. The debt begins at eight.
    wait::until("the large writer is slowed", LIMIT, || async {
        client.execute("INSERT INTO large (body) VALUES ($1)", &[&body]).await.expect("it is only delayed");
        rows(&client, "UPDATE small SET n = n + 1 WHERE id = 1").await;
        let delays = cluster.nodes().iter().map(|node| metric(node, "flaredb_write_delay_milliseconds_total"));
        ensure!(metric(node, "flaredb_store_flush_debt")? > 0.0 && delays.sum::<Result<f64>>()? > 0.0);
        Ok(())
    })
    .await;
    wait::until("the slow score rises", LIMIT, || async {
        rows(&client, "UPDATE small SET n = n + 1 WHERE id = 1").await;
        ensure!(metric(node, "flaredb_store_slow_score")? >= 5.0);
        Ok(())
    })
    .await;

    rows(&open, "COMMIT").await;
    assert_eq!(rows(&client, "SELECT n FROM small WHERE id = 2").await, "-1");
    for node in cluster.nodes() {
        node.suffer(None);
    }
    wait::until("the debt is paid", LIMIT, || async {
        ensure!(metric(node, "flaredb_store_flush_debt")? == 0.0);
        Ok(())
    })
    .await;
}
