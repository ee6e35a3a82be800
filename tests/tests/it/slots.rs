//! Replication slots on real processes: they hold garbage collection back, outlive nodes, and can be lost.

use std::time::Duration;

use anyhow::ensure;
use tests::{
    cluster::{Cluster, Node, connect, refusal, rows},
    wait,
};
use tokio_postgres::Client;

use crate::metrics::{scrape, sum};

/// The time limit for each step. A new PD waits 8 s before it collects garbage.
const LIMIT: Duration = Duration::from_secs(90);
const SLOTS: &str = "SELECT string_agg(slot_name || ' ' || wal_status, ', ') FROM pg_replication_slots";

async fn await_slots(client: &Client, expected: &str) {
    wait::until(expected, LIMIT, || async {
        let slots: Option<String> = client.query_one(SLOTS, &[]).await?.get(0);
        ensure!(slots.as_deref() == Some(expected), "{slots:?}");
        Ok(())
    })
    .await;
}

fn safe_point(node: &Node) -> anyhow::Result<u64> {
    Ok(node.ctl(&["cluster", "status"])?["gc_safe_point"].as_u64().unwrap_or(0))
}

#[tokio::test]
async fn a_slot_keeps_old_versions_through_a_restart_until_it_advances() {
    let mut cluster = Cluster::launch_with(1, &["--gc-retention", "1s"], false);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.unwrap();

    rows(&client, "CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1)").await;
    rows(&client, "BEGIN; SELECT pg_create_logical_replication_slot('kept', 'pgoutput')").await;
    assert_eq!(rows(&client, "SELECT count(*) FROM flaredb.locks").await, "0", "a lost lock would fail the commit");
    rows(&client, "COMMIT").await;
    let then = rows(&client, "SELECT clock_timestamp() FROM pg_sleep(0.05)").await;
    let past = format!("SELECT v FROM t AS OF SYSTEM TIME '{then}'");

    cluster.kill(0);
    cluster.start(0);
    cluster.wait_ready().await;

    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();
    rows(&client, "UPDATE t SET v = 2").await;
    wait::until("there is a safe point", LIMIT, || async {
        ensure!(safe_point(node)? > 0, "none yet");
        Ok(())
    })
    .await;
    assert_eq!(rows(&client, &past).await, "1");

    wait::until("the safe point follows the slot", LIMIT, || async {
        rows(&client, "SELECT pg_replication_slot_advance('kept', pg_current_wal_lsn())").await;
        ensure!(client.batch_execute(&past).await.is_err(), "the old version is still readable");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn slots_outlive_their_node_unless_they_are_temporary_or_lag_too_far() {
    let mut cluster = Cluster::start_ready(3).await;
    let client = cluster.nodes()[0].connect().await.unwrap();

    rows(&client, "CREATE DATABASE shop").await;
    let other = connect(&cluster.nodes()[2].connection().replace("dbname=postgres", "dbname=shop")).await.unwrap();
    rows(&other, "SELECT pg_create_logical_replication_slot('brief', 'pgoutput', true)").await;
    rows(&other, "SELECT pg_create_logical_replication_slot('of_shop', 'pgoutput')").await;
    rows(&client, "SELECT pg_create_logical_replication_slot('slow', 'pgoutput')").await;

    assert_eq!(refusal(&client, "SELECT pg_drop_replication_slot('brief')").await, "55006");
    assert_eq!(refusal(&client, "DROP DATABASE shop WITH (FORCE)").await, "55006");
    assert_eq!(refusal(&client, "SELECT pg_replication_slot_advance('of_shop', 'FFFFFFFF/0')").await, "55000");

    cluster.kill(2);
    await_slots(&client, "of_shop reserved, slow reserved").await;
    rows(&client, "DROP DATABASE shop").await;
    await_slots(&client, "slow reserved").await;

    rows(&client, "ALTER SYSTEM SET flaredb.max_slot_keep_time = '100ms'").await;
    await_slots(&client, "slow lost").await;
    assert_eq!(refusal(&client, "SELECT pg_replication_slot_advance('slow', 'FFFFFFFF/0')").await, "55000");
    rows(&client, "ALTER SYSTEM RESET flaredb.max_slot_keep_time").await;

    wait::until("PD reports the lost slot", LIMIT, || async {
        let mut lost = 0.0;
        for node in &cluster.nodes()[..2] {
            lost += sum(&scrape(node).await?, "flaredb_replication_slots{state=\"lost\"}");
        }
        ensure!(lost > 0.0, "no slot is lost");
        Ok(())
    })
    .await;

    rows(&client, "SELECT pg_drop_replication_slot('slow')").await;
}
