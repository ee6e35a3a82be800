//! Reads and locks of many long rows, through the nodes that do not lead their region.

use tests::cluster::{Cluster, rows};

#[tokio::test]
async fn every_node_reads_and_locks_many_long_rows() {
    let cluster = Cluster::start_ready(3).await;
    let client = cluster.nodes()[0].connect().await.unwrap();

    // The values of `d` lie beside their rows. Those of `wide` lie in them, and fill several responses.
    rows(&client, "CREATE TABLE d (id int PRIMARY KEY, n int, v text)").await;
    rows(&client, "INSERT INTO d SELECT n, 0, repeat('x', 80000) FROM generate_series(1, 1000) n").await;
    rows(&client, "CREATE TABLE wide (id int PRIMARY KEY, a text, b text, c text, d text, e text, f text)").await;
    rows(&client, "INSERT INTO wide SELECT n, v, v, v, v, v, v FROM generate_series(1, 200) n, repeat('x', 8000) v")
        .await;

    for node in cluster.nodes() {
        let client = node.connect().await.unwrap();
        for (table, row_count) in [("d", 1000), ("wide", 200)] {
            let ids = Vec::from_iter((1..=row_count).map(|id| id.to_string()));
            for clause in [format!("WHERE id IN ({})", ids.join(", ")), "ORDER BY id FOR UPDATE".to_owned()] {
                let found = rows(&client, &format!("SELECT id FROM {table} {clause}")).await;
                let mut found = Vec::from_iter(found.lines());
                found.sort_by_key(|id| id.parse::<u32>().unwrap());
                assert_eq!(found, ids, "{table} through {}", node.address());
            }
        }
    }
}
