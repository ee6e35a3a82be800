//! A time names exactly the commits before it, also while PD moves and on a node whose clock is a little wrong.

use tests::cluster::{Cluster, rows};
use tokio_postgres::Client;

/// The rows that are inserted after each move of PD.
const ROWS_PER_MOVE: usize = 10;

async fn last_row_at(session: &Client, time: &str) -> String {
    rows(session, &format!("SELECT max(id) FROM t AS OF SYSTEM TIME '{time}'")).await
}

#[tokio::test]
async fn a_time_has_the_commits_before_it_and_no_others_while_pd_moves() {
    let cluster = Cluster::start_ready(3).await;
    let node = &cluster.nodes()[0];
    let session = node.connect().await.unwrap();
    rows(&session, "CREATE TABLE t (id int PRIMARY KEY)").await;

    let mut times = Vec::new();
    for store in ["1", "2", "3", "1"] {
        node.ctl(&["region", "transfer-leader", "--hold=0s", "1", store]).unwrap();
        for _ in 0..ROWS_PER_MOVE {
            rows(&session, &format!("INSERT INTO t VALUES ({})", times.len())).await;
            times.push(rows(&session, "SELECT now()").await);
        }
    }

    for (id, time) in times.iter().enumerate() {
        assert_eq!(last_row_at(&session, time).await, id.to_string(), "{time}");
    }
}

#[tokio::test]
async fn the_time_of_a_node_whose_clock_is_ahead_is_before_its_next_commit() {
    let cluster = Cluster::launch_with_clocks(3, &[]);
    cluster.wait_ready().await;
    let pd_address = cluster.nodes()[0].ctl(&["pd", "leader"]).unwrap()["address"].clone();
    let node = cluster.nodes().iter().find(|node| pd_address != node.address()).unwrap();
    let session = node.connect().await.unwrap();
    rows(&session, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await;

    node.shift_clock(400);
    rows(&session, "SELECT pg_sleep(0.1)").await;
    let before = rows(&session, "SELECT now()").await;
    rows(&session, "SELECT pg_sleep(0.1)").await;
    rows(&session, "DELETE FROM t").await;
    assert_eq!(last_row_at(&session, &before).await, "1");
}
