//! Reads that fail for a while, on real processes: no store gives its data up, and all go on by themselves.

use std::{fs, time::Duration};

use anyhow::ensure;
use tests::{
    cluster::{Cluster, Node, rows},
    wait,
};

/// The time limit for a restart or an election, on a busy machine.
const LIMIT: Duration = Duration::from_secs(90);

async fn cluster_with_rows() -> Cluster {
    let cluster = Cluster::launch_with(3, &[], true);
    cluster.wait_ready().await;
    let fill = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 100)";
    rows(&cluster.nodes()[0].connect().await.expect("a session"), fill).await;
    cluster
}

async fn wait_for_readiness_text(node: &Node, text: &str) {
    wait::until("/readyz says why the node waits", LIMIT, || async {
        let answer = node.get("http", "/readyz", &[]).unwrap_or_else(|error| error.to_string());
        ensure!(answer.contains(text), "{answer}");
        Ok(())
    })
    .await;
}

async fn wait_for_rows(cluster: &Cluster) {
    for node in cluster.nodes() {
        let count = wait::until("the node serves the rows", LIMIT, || async {
            let client = node.connect().await?;
            Ok(client.query_one("SELECT count(*) FROM t", &[]).await?.get::<_, i64>(0))
        });
        assert_eq!(count.await, 100);
    }
}

#[tokio::test]
async fn read_errors_of_all_nodes_cost_no_store() {
    let mut cluster = cluster_with_rows().await;

    for files in [["/state/"; 3], ["/log/", "/SYNCED", "/IDENTITY"]] {
        cluster.kill_all(&[0, 1, 2]);
        for (index, name) in files.iter().enumerate() {
            cluster.nodes()[index].suffer(Some(&format!("unreadable {name}")));
            cluster.start(index);
        }
        for node in cluster.nodes() {
            wait_for_readiness_text(node, "I/O error").await;
            node.suffer(None);
        }
        wait_for_rows(&cluster).await;
    }

    // A running store reads back what it has synced to its log.
    for node in cluster.nodes() {
        node.suffer(Some("unreadable /log/"));
    }
    wait::until("a store meets the error", LIMIT, || async {
        let waits = |node: &Node| node.get("http", "/readyz", &[]).is_err_and(|e| e.to_string().contains("I/O error"));
        ensure!(cluster.nodes().iter().any(waits));
        Ok(())
    })
    .await;
    for node in cluster.nodes() {
        node.suffer(None);
    }

    wait_for_rows(&cluster).await;
    for node in cluster.nodes() {
        let log = node.log();
        assert!(!node.data_dir().join("damaged").exists() && !log.contains("A FILE OF THE STORE IS DAMAGED"), "{log}");
    }
}

#[tokio::test]
async fn stores_that_were_set_aside_return_when_they_are_sound() {
    let mut cluster = cluster_with_rows().await;
    let hiding_place = |node: &Node| node.data_dir().join("SYNCED.elsewhere");

    cluster.kill_all(&[0, 1, 2]);
    for index in 0..3 {
        let node = &cluster.nodes()[index];
        fs::rename(node.data_dir().join("SYNCED"), hiding_place(node)).expect("our own file");
        cluster.start(index);
    }
    for node in cluster.nodes() {
        wait_for_readiness_text(node, "damaged").await;
    }

    // Two stores are a quorum, which then rebuilds the third.
    for node in &cluster.nodes()[..2] {
        let mut folders = fs::read_dir(node.data_dir().join("damaged")).expect("the store is set aside");
        let folder = folders.next().expect("one store").expect("its folder").path();
        fs::rename(hiding_place(node), folder.join("SYNCED")).expect("our own file");
    }
    wait_for_rows(&cluster).await;
}
