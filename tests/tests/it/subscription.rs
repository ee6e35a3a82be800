//! `./dev compat subscription`, with the publishers that need no download, and subscriptions between clusters.

use std::time::Duration;

use anyhow::ensure;
use tests::{
    cluster::{self, Cluster, READY_LIMIT, rows},
    source, wait,
};
use tokio_postgres::Client;

/// Twice the time in which a stream is documented to move to another node, since the machine may be busy.
const TAKEOVER_LIMIT: Duration = Duration::from_secs(20);

async fn wait_for(client: &Client, condition: &str, limit: Duration) {
    wait::until(condition, limit, || async {
        let holds: Option<bool> = client.query_one(&format!("SELECT ({condition})"), &[]).await?.get(0);
        ensure!(holds == Some(true), "it is {holds:?}");
        Ok(())
    })
    .await;
}

fn follow(publisher: &str) {
    let mut command = tests::python();
    command.args(["-B", "-m", "tests.compat.subscription", "--publisher", publisher]);
    command.current_dir(source::root()).env("FLAREDB_BIN", cluster::binary());
    cluster::output(&mut command).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn subscriptions_follow_postgresql() {
    follow("postgresql");
}

#[test]
fn subscriptions_follow_another_cluster() {
    follow("flaredb");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_leaves_a_silent_node_of_its_publisher() {
    let publisher = Cluster::start_ready(3).await;
    let subscriber = Cluster::start_ready(1).await;
    let source = publisher.nodes()[1].connect().await.unwrap();
    let target = subscriber.nodes()[0].connect().await.unwrap();
    rows(&source, "CREATE TABLE t (id int PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t").await;
    rows(&target, "CREATE TABLE t (id int PRIMARY KEY)").await;

    let ports = Vec::from_iter(publisher.nodes().iter().map(|node| node.sql_port().to_string())).join(",");
    let connection = format!("host=127.0.0.1,127.0.0.1,127.0.0.1 port={ports} user=postgres");
    rows(&target, &format!("CREATE SUBSCRIPTION s CONNECTION '{connection}' PUBLICATION p WITH (copy_data = false)"))
        .await;
    rows(&source, "INSERT INTO t VALUES (1)").await;
    wait_for(&target, "SELECT count(*) = 1 FROM t", READY_LIMIT).await;

    // The first host has the stream. While it is paused, it accepts connections and answers none.
    publisher.pause(0);
    let insert =
        || async { anyhow::Ok(source.batch_execute("INSERT INTO t VALUES (2) ON CONFLICT DO NOTHING").await?) };
    wait::until("the other nodes take a write", READY_LIMIT, insert).await;
    wait_for(&target, "SELECT count(*) = 2 FROM t", TAKEOVER_LIMIT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscribed_cron_jobs_rest_until_the_subscription_is_dropped() {
    let publisher = Cluster::start_ready(1).await;
    let subscriber = Cluster::start_ready(1).await;
    let source = publisher.nodes()[0].connect().await.unwrap();
    let target = subscriber.nodes()[0].connect().await.unwrap();
    for client in [&source, &target] {
        rows(client, "CREATE EXTENSION pg_cron; CREATE TABLE ticks (id uuid PRIMARY KEY)").await;
    }
    rows(&source, "CREATE PUBLICATION p FOR TABLE cron.job, ticks").await;
    rows(&source, "SELECT cron.schedule('1 second', 'INSERT INTO ticks VALUES (gen_random_uuid())')").await;

    let connection = publisher.nodes()[0].connection();
    rows(&target, &format!("CREATE SUBSCRIPTION s CONNECTION '{connection}' PUBLICATION p")).await;
    wait_for(&target, "EXISTS (TABLE cron.job)", READY_LIMIT).await;
    let ticks = rows(&source, "SELECT count(*) FROM ticks").await;
    wait_for(&target, &format!("SELECT count(*) > {ticks} + 3 FROM ticks"), READY_LIMIT).await;
    assert_eq!(rows(&target, "SELECT count(*) FROM cron.job_run_details").await, "0");

    rows(&target, "DROP SUBSCRIPTION s").await;
    wait_for(&target, "EXISTS (TABLE cron.job_run_details)", READY_LIMIT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lag_of_a_stuck_subscription_outlasts_its_retries() {
    let publisher = Cluster::start_ready(1).await;
    let subscriber = Cluster::start_ready(1).await;
    let source = publisher.nodes()[0].connect().await.unwrap();
    let target = subscriber.nodes()[0].connect().await.unwrap();
    rows(&source, "CREATE TABLE t (id int PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t").await;
    rows(&target, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (2)").await;

    let connection = publisher.nodes()[0].connection();
    rows(&target, &format!("CREATE SUBSCRIPTION s CONNECTION '{connection}' PUBLICATION p")).await;
    rows(&source, "INSERT INTO t VALUES (1)").await;
    wait_for(&target, "SELECT count(*) = 2 AND (SELECT lag_ms >= 0 FROM flaredb.subscriptions) FROM t", READY_LIMIT)
        .await;

    rows(&source, "INSERT INTO t VALUES (2)").await;
    wait_for(&target, "SELECT lag_ms > 15000 FROM flaredb.subscriptions", READY_LIMIT).await;
    rows(&target, "DELETE FROM t WHERE id = 2").await;
    wait_for(&target, "SELECT lag_ms < 5000 FROM flaredb.subscriptions", READY_LIMIT).await;
}
