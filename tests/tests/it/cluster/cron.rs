//! The jobs of `pg_cron`, on real processes.

use std::{process::Command, time::Duration};

use anyhow::ensure;
use tests::{
    cluster::{Cluster, output, rows},
    postgres::reference_bin,
    wait,
};
use tokio_postgres::Client;

use crate::metrics::scrape;

/// Waits until the condition holds.
async fn wait_for(client: &Client, condition: &str) {
    wait::until(condition, Duration::from_secs(90), || async {
        let holds: Option<bool> = client.query_one(&format!("SELECT ({condition})"), &[]).await?.get(0);
        ensure!(holds == Some(true), "it is {holds:?}");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn each_firing_runs_once_and_jobs_outlive_their_node() {
    let mut cluster = Cluster::start_ready(3).await;
    let client = cluster.nodes()[0].connect().await.expect("the cluster is ready");

    let setup = "CREATE EXTENSION pg_cron; CREATE TABLE ticks (fired_at bigint); CREATE TABLE starts (port int);
        SELECT cron.schedule('1 second', 'INSERT INTO ticks SELECT fired_at FROM cron.job_state WHERE jobid = 1');
        SELECT cron.schedule('1 second',
            $$BEGIN; INSERT INTO starts VALUES (current_setting('port')::int); COMMIT; SELECT pg_sleep(600)$$)";
    rows(&client, setup).await;
    wait_for(&client, "(SELECT count(*) > 3 FROM ticks) AND EXISTS (TABLE starts)").await;

    let port = rows(&client, "TABLE starts").await;
    let victim = cluster.nodes().iter().position(|node| node.sql_port().to_string() == port).expect("one run sleeps");
    let client = cluster.nodes()[(victim + 1) % 3].connect().await.expect("the cluster is ready");
    cluster.kill(victim);

    wait_for(&client, "SELECT count(*) = 2 FROM starts").await;
    let runs = "SELECT status, return_message FROM cron.job_run_details WHERE jobid = 2 ORDER BY start_time LIMIT 1";
    assert_eq!(rows(&client, runs).await, "failed|server restarted");
    let last = rows(&client, "SELECT max(fired_at) FROM ticks").await;
    wait_for(&client, &format!("SELECT max(fired_at) > {last} FROM ticks")).await;
    assert_eq!(rows(&client, "SELECT count(*) - count(DISTINCT fired_at) FROM ticks").await, "0");

    rows(&client, "SELECT cron.unschedule(2)").await;
    let cancelled = "jobid = 2 AND return_message LIKE '%job canceled'";
    wait_for(&client, &format!("SELECT count(*) = 1 FROM cron.job_run_details WHERE {cancelled}")).await;
}

#[tokio::test]
async fn only_failed_runs_are_counted() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.expect("the cluster is ready");

    rows(&client, "CREATE EXTENSION pg_cron; SELECT cron.schedule('1 second', 'SELECT 1')").await;
    wait_for(&client, "SELECT bool_or(status = 'succeeded') FROM cron.job_run_details").await;
    assert_eq!(scrape(node).await.unwrap()["flaredb_cron_failed_runs_total"], 0.0);

    rows(&client, "SELECT cron.schedule('1 second', 'SELECT 1 / 0')").await;
    wait_for(&client, "SELECT bool_or(status = 'failed') FROM cron.job_run_details").await;
    assert!(scrape(node).await.unwrap()["flaredb_cron_failed_runs_total"] >= 1.0);
}

#[tokio::test]
async fn jobs_go_on_after_changes_that_belong_to_no_database() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.expect("the cluster is ready");
    let await_new_runs = async || {
        let count = rows(&client, "SELECT count(*) FROM tick").await;
        wait_for(&client, &format!("SELECT count(*) > {count} + 2 FROM tick")).await;
    };

    let setup = "CREATE EXTENSION pg_cron; CREATE TABLE tick (i int);
        CREATE TABLE filled_later AS SELECT generate_series(1, 8000) n;
        SELECT cron.schedule('1 second', 'INSERT INTO tick VALUES (1)')";
    rows(&client, setup).await;
    rows(&client, "ALTER SYSTEM SET flaredb.branch_fill_delay = 0").await;
    rows(&client, "CREATE DATABASE branch TEMPLATE postgres AS OF SYSTEM TIME '-0s'").await;
    wait_for(&client, "SELECT bool_and(state = 'succeeded') FROM flaredb.jobs WHERE branch = 'branch'").await;
    await_new_runs().await;

    output(node.command("backup").args(["schedule", "set", "--to"]).arg(cluster.dir().join("backups"))).unwrap();
    await_new_runs().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL 18: ./dev compat tests"]
async fn dumps_and_backups_carry_the_jobs() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let dump = cluster.dir().join("dump.sql");
    let backup = cluster.dir().join("backup");

    let client = node.connect().await.expect("the cluster is ready");
    rows(&client, "CREATE EXTENSION pg_cron; SELECT cron.schedule('often', '1 second', 'SELECT 1')").await;
    output(node.command("backup").arg("--to").arg(&backup)).unwrap();
    output(Command::new(reference_bin().join("pg_dump")).arg("-f").arg(&dump).arg(node.connection())).unwrap();

    rows(&client, "DROP EXTENSION pg_cron").await;
    output(Command::new("psql").args(["-Xq", "-v", "ON_ERROR_STOP=1", "-f"]).arg(&dump).arg(node.connection()))
        .unwrap();

    let other = Cluster::start_ready(1).await;
    output(other.nodes()[0].command("restore").arg("--from").arg(&backup)).unwrap();
    for copy in [client, other.nodes()[0].connect().await.expect("the cluster is ready")] {
        assert_eq!(rows(&copy, "SELECT database FROM flaredb.paused_jobs").await, "postgres");
        rows(&copy, "DELETE FROM cron.job_run_details; SELECT flaredb.resume_jobs('postgres')").await;
        wait_for(&copy, "SELECT bool_or(jobid = 1 AND return_message = '1 row') FROM cron.job_run_details").await;
        assert_ne!(rows(&copy, "SELECT cron.schedule('@yearly', '')").await, "1");
    }
}
