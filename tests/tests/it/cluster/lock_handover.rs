//! Row locks and their queues outlast the planned moves of a leader, on real processes.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tests::{
    cluster::{Cluster, Node, refusal, rows},
    wait,
};

use super::placement::{fill, store_of};

/// The time limit for one change, on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

/// Returns the regions of the table, in key order.
fn regions(node: &Node) -> Result<Vec<Value>> {
    node.ctl(&["region", "list", "--table", "filled"])?.as_array().cloned().context("a list")
}

/// Makes `store` lead the region at `position` among those of the table.
async fn transfer(node: &Node, position: usize, store: u64) {
    wait::until("the store leads", LIMIT, || async {
        let region = regions(node)?.get(position).cloned().context("the region is known")?;
        if region["leader_store"] != store {
            node.ctl(&["region", "transfer-leader", "--hold=0s", &region["id"].to_string(), &store.to_string()])?;
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn row_locks_outlast_transfers_a_split_a_merge_and_a_stop() {
    let mut cluster = Cluster::start_ready(3).await;
    let node = &cluster.nodes()[0];
    for scheduler in ["balance-leader", "colocate-leader"] {
        node.ctl(&["scheduler", "disable", scheduler]).expect("switches");
    }
    fill(node, 100).await;
    let stores = Vec::from_iter(cluster.nodes().iter().map(|other| store_of(node, other).unwrap()));
    transfer(node, 0, stores[1]).await;

    // The commit must prove both locks: one has no write, and a later statement reads under the other.
    let holder = node.connect().await.unwrap();
    let begin = "BEGIN; UPDATE filled SET body = 'holder' WHERE id = 70; SELECT FROM filled WHERE id = 80 FOR UPDATE";
    holder.batch_execute(begin).await.unwrap();
    assert_eq!(rows(&holder, "SELECT count(*) FROM filled").await, "100");

    let observer = node.connect().await.unwrap();
    let mut waiters = Vec::new();
    for (name, count) in [("first", "1"), ("second", "2")] {
        let client = node.connect().await.unwrap();
        let update = format!("BEGIN; UPDATE filled SET body = body || ' {name}' WHERE id = 70; COMMIT");
        waiters.push(tokio::spawn(async move { client.batch_execute(&update).await }));
        wait::until("it waits", LIMIT, || async {
            ensure!(rows(&observer, "SELECT count(*) FROM flaredb.locks WHERE NOT granted").await == count, "not yet");
            Ok(())
        })
        .await;
    }

    transfer(node, 0, stores[2]).await;
    observer.batch_execute("ALTER TABLE filled SPLIT AT VALUES (50)").await.unwrap();
    transfer(node, 1, stores[1]).await;
    wait::until("the regions are merged", LIMIT, || async {
        if let [left, right] = &regions(node)?[..] {
            node.ctl(&["region", "merge", &right["id"].to_string(), &left["id"].to_string()])?;
        }
        Ok(())
    })
    .await;
    assert!(cluster.terminate(2).success());

    assert_eq!(refusal(&observer, "SELECT FROM filled WHERE id = 80 FOR UPDATE NOWAIT").await, "55P03");
    holder.batch_execute("COMMIT").await.expect("the locks have stood");
    assert_eq!(rows(&observer, "SELECT id FROM filled WHERE id = 80 FOR UPDATE NOWAIT").await, "80");
    for waiter in waiters {
        waiter.await.unwrap().expect("the waiter commits");
    }
    assert_eq!(rows(&observer, "SELECT body FROM filled WHERE id = 70").await, "holder first second");
}
