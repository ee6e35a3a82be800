//! Admission control and background jobs on a real process.

use anyhow::ensure;
use futures::future::{join, join_all};
use tests::{
    cluster::{Cluster, READY_LIMIT, connect, rows},
    wait,
};

/// The number of concurrent large statements. Together they need about twice the node's memory.
const LARGE_STATEMENTS: usize = 12;

#[tokio::test]
async fn large_statements_wait_for_memory_in_turns_and_none_fails() {
    let cluster = Cluster::launch_with(1, &["--memory", "512MiB"], false);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];

    let large = async {
        let sql = "SELECT length(string_agg(repeat('x', 200000 + n * 0), pg_sleep(0.002)::text)) FROM generate_series(1, 200) n";
        let run = |_| async { rows(&node.connect().await.unwrap(), sql).await };
        join_all((0..LARGE_STATEMENTS).map(run)).await
    };

    let observer = node.connect().await.unwrap();
    let seen = wait::until("a statement waits for memory", READY_LIMIT, || async {
        let waits =
            "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event_type = 'Admission' AND wait_event = 'Memory'";
        ensure!(rows(&observer, waits).await == "t", "none does");
        Ok(())
    });
    assert_eq!(join(large, seen).await.0, ["40000000"; LARGE_STATEMENTS]);
}

#[tokio::test]
async fn the_last_connections_are_for_superusers_and_a_full_node_is_not_ready() {
    let cluster = Cluster::launch_with(1, &["--max-connections", "5"], false);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let admin = node.connect().await.unwrap();
    rows(&admin, "CREATE ROLE app LOGIN").await;
    let as_app = format!("{} user=app", node.connection());
    let first = wait::until("the second slot is free", READY_LIMIT, || connect(&as_app)).await;
    let refused = format!("{:?}", connect(&as_app).await.err());
    assert!(refused.contains("reserved for non-replication superuser connections"), "{refused}");
    assert_eq!(rows(&node.connect().await.unwrap(), "SELECT 1").await, "1");
    assert!(node.get("http", "/readyz", &[]).unwrap_err().to_string().contains("503"));
    drop(first);
    wait::until("the node is ready again", READY_LIMIT, || async { node.get("http", "/readyz", &[]) }).await;
}

#[tokio::test]
async fn background_work_of_another_node_shows_in_the_view_of_jobs() {
    let cluster = Cluster::launch_with(3, &["--gc-retention", "1s"], false);
    cluster.wait_ready().await;
    let writer = cluster.nodes()[0].connect().await.unwrap();
    let observer = cluster.nodes()[1].connect().await.unwrap();

    rows(&writer, "CREATE TABLE gone (id int); DROP TABLE gone; CREATE TABLE t (id int PRIMARY KEY, v int)").await;
    rows(&writer, "INSERT INTO t VALUES (0, 0); INSERT INTO t SELECT n, n FROM generate_series(1, 12000) n").await;

    let jobs =
        "SELECT string_agg(DISTINCT concat_ws(' ', kind, table_name, CASE kind WHEN 'statistics' THEN done END), ', ')
        FROM flaredb.jobs WHERE state = 'succeeded' AND finished >= started AND batches > 0";
    let missing = std::cell::RefCell::new(vec!["space reclamation", "old locks", "old versions", "statistics t 12001"]);
    wait::until("each kind of job has run", READY_LIMIT * 2, || async {
        rows(&writer, "SELECT count(*) FROM t WHERE v = 7").await;
        let seen = rows(&observer, jobs).await;
        missing.borrow_mut().retain(|job| !seen.contains(job));
        ensure!(missing.borrow().is_empty(), "{missing:?} are missing in {seen}");
        Ok(())
    })
    .await;
}
