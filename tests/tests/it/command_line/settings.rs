//! The settings that the whole cluster agrees on, as flags and in SQL.

use anyhow::{Context, ensure};
use proto::version::OLDEST;
use tests::{
    cluster::{Cluster, READY_LIMIT, refusal, rows},
    wait,
};
use tokio_postgres::Client;

const SETTINGS: &str = "SELECT current_setting('flaredb.gc_retention'), current_setting('flaredb.down_after'),
    current_setting('flaredb.split_size'), current_setting('flaredb.verify_every')";
const FLAGS: [&str; 4] = ["--gc-retention=7days", "--down-after=3600", "--split-size=1GiB", "--verify-every=0"];

async fn connect(cluster: &Cluster) -> Client {
    cluster.wait_ready().await;
    cluster.nodes()[0].connect().await.expect("the cluster is ready")
}

/// Restarts all nodes with other flags.
async fn restart(cluster: &mut Cluster, flags: &[&str]) -> Client {
    let all = Vec::from_iter(0..cluster.nodes().len());
    cluster.kill_all(&all);
    cluster.set_extra_args(flags);
    for index in all {
        cluster.start(index);
    }
    connect(cluster).await
}

/// Returns the retention by which PD goes, as an interval.
async fn retention_of_pd(client: &Client) -> String {
    rows(client, "CREATE TABLE probe (); SELECT 1").await;
    rows(client, "DROP TABLE probe").await;
    rows(client, "SELECT recoverable_until - dropped_at FROM flaredb.dropped LIMIT 1").await
}

#[tokio::test]
async fn the_founders_flags_outlive_their_nodes() {
    let mut cluster = Cluster::launch_with(3, &FLAGS, false);
    let client = connect(&cluster).await;
    assert_eq!(rows(&client, SETTINGS).await, "7d|1h|1GB|0");

    let client = restart(&mut cluster, &[]).await;
    assert_eq!(rows(&client, SETTINGS).await, "7d|1h|1GB|0");
    assert_eq!(retention_of_pd(&client).await, "7 days");

    cluster.set_extra_args(&["--gc-retention=1s", "--down-after=10s"]);
    let joiner = cluster.join();
    let joiner = &cluster.nodes()[joiner];
    let on_joiner = wait::until("the new node serves", READY_LIMIT, || joiner.connect()).await;
    assert_eq!(rows(&on_joiner, SETTINGS).await, "7d|1h|1GB|0");
    assert!(joiner.log().contains("a flag has no effect"), "{}", joiner.log());
    assert_eq!(retention_of_pd(&client).await, "7 days");
}

#[tokio::test]
async fn only_alter_system_shortens_the_retention() {
    let mut cluster = Cluster::launch(1);
    assert_eq!(rows(&connect(&cluster).await, SETTINGS).await, "1h|30min|96MB|1min");

    let client = restart(&mut cluster, &["--gc-retention=1s", "--down-after=10s"]).await;
    assert_eq!(rows(&client, SETTINGS).await, "1h|10s|96MB|1min");
    assert_eq!(retention_of_pd(&client).await, "01:00:00");

    rows(&client, "ALTER SYSTEM SET flaredb.gc_retention = '5min'").await;
    let client = restart(&mut cluster, &FLAGS).await;
    assert_eq!(rows(&client, SETTINGS).await, "5min|1h|1GB|0");
    assert_eq!(retention_of_pd(&client).await, "00:05:00");

    rows(&client, "ALTER SYSTEM RESET ALL").await;
    assert_eq!(rows(&client, "SHOW flaredb.gc_retention").await, "7d");
    assert_eq!(retention_of_pd(&client).await, "7 days");
}

#[tokio::test]
async fn sql_takes_the_units_of_the_flags() {
    let cluster = Cluster::launch(1);
    let client = connect(&cluster).await;
    let other = cluster.nodes()[0].connect().await.unwrap();
    for (name, value, shown) in [
        ("gc_retention", "3600", "1h"),
        ("gc_retention", "'30days'", "30d"),
        ("gc_retention", "DEFAULT", "1h"),
        ("down_after", "'1h 30min'", "90min"),
        ("split_size", "'1GiB'", "1GB"),
        ("split_size", "64", "64MB"),
        ("verify_every", "0.5", "500ms"),
        ("verify_every", "'100us'", "1ms"),
        ("branch_fill_delay", "-1", "-1"),
        ("max_slot_keep_time", "'7days'", "7d"),
        ("memory_limit", "'1GiB'", "1GB"),
    ] {
        rows(&client, &format!("ALTER SYSTEM SET flaredb.{name} = {value}")).await;
        assert_eq!(rows(&other, &format!("SHOW flaredb.{name}")).await, shown, "{name} = {value}");
    }

    let listed = "SELECT s.setting, unit, f.setting FROM pg_settings s JOIN pg_file_settings f USING (name)
        WHERE name = 'flaredb.down_after'";
    assert_eq!(rows(&client, listed).await, "5400|s|90min");

    for assignment in
        ["gc_retention = '31d'", "gc_retention = '1m'", "gc_retention = -1", "down_after = 1", "split_size = '1h'"]
    {
        assert_eq!(refusal(&client, &format!("ALTER SYSTEM SET flaredb.{assignment}")).await, "22023", "{assignment}");
    }
    assert_eq!(refusal(&client, "SET flaredb.down_after = '1h'").await, "55P02");

    rows(&client, "BEGIN; ALTER SYSTEM SET flaredb.down_after = '2h'; ROLLBACK; CREATE ROLE ann; SET ROLE ann").await;
    assert_eq!(refusal(&client, "ALTER SYSTEM SET flaredb.down_after = '2h'").await, "42501");
    assert_eq!(rows(&other, "SHOW flaredb.down_after").await, "90min");
}

#[tokio::test]
async fn a_positive_limit_is_never_off() {
    let cluster = Cluster::launch_with(1, &["--verify-every=100us"], false);
    let client = connect(&cluster).await;
    assert_eq!(rows(&client, "SHOW flaredb.verify_every").await, "1ms");
    assert_eq!(rows(&client, "SELECT setting FROM pg_settings WHERE name = 'flaredb.verify_every'").await, "1");

    rows(&client, "ALTER DATABASE postgres SET flaredb.memory_limit = '1GiB'").await;
    assert_eq!(rows(&client, "SELECT max(memory_limit) FROM flaredb.usage").await, "1073741824");
}

#[tokio::test]
async fn the_login_rules_can_be_reset_while_transactions_are_read_only() {
    let cluster = Cluster::launch(1);
    let client = connect(&cluster).await;
    rows(&client, "ALTER SYSTEM SET default_transaction_read_only = on").await;
    rows(&client, "ALTER SYSTEM SET hba = 'host all all all reject'").await;

    let node = &cluster.nodes()[0];
    assert!(node.connect().await.is_err());
    node.ctl(&["login", "reset-rules"]).unwrap();
    node.connect().await.unwrap();
}

#[tokio::test]
async fn two_transactions_cannot_lock_the_superusers_out_together() {
    let cluster = Cluster::launch(1);
    let client = connect(&cluster).await;
    let other = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, "ALTER SYSTEM SET hba = 'host all all all trust'").await;

    // Without the rules, ann's password makes everybody need one, and no superuser has any.
    rows(&client, "BEGIN; CREATE USER ann PASSWORD 'pencil'").await;
    rows(&other, "ALTER SYSTEM RESET hba").await;
    assert_eq!(refusal(&client, "COMMIT").await, "40001");

    rows(&client, "BEGIN; ALTER SYSTEM SET cron.log_run = off; CREATE USER bob").await;
    rows(&other, "ALTER SYSTEM SET flaredb.down_after = '1h'; CREATE USER cy").await;
    rows(&client, "COMMIT").await;
    assert_eq!(rows(&other, "SELECT name FROM pg_file_settings").await, "cron.log_run\nflaredb.down_after");
}

#[tokio::test]
async fn small_writes_are_split_at_a_size_that_no_flag_names() {
    let cluster = Cluster::launch(1);
    let client = connect(&cluster).await;
    rows(&client, "ALTER SYSTEM SET flaredb.split_size = '1MiB'; CREATE TABLE t (k serial PRIMARY KEY, v text)").await;

    // These 6 MB would fit into the write buffer of the default size. A row fills a block, and is hardly compressed.
    let noise = rows(&client, "SELECT string_agg(md5(n::text), '') FROM generate_series(1, 200) n").await;
    for _ in 0..100 {
        rows(&client, &format!("INSERT INTO t (v) SELECT '{noise}' FROM generate_series(1, 10)")).await;
    }

    wait::until("the table has several regions", READY_LIMIT, || async {
        let sql = "SELECT FROM flaredb.regions WHERE 't' = ANY (string_to_array(table_names, ','))";
        ensure!(client.query(sql, &[]).await?.len() >= 3);
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn pd_follows_alter_system_without_a_restart() {
    let mut cluster = Cluster::launch(3);
    let client = connect(&cluster).await;
    rows(&client, "ALTER SYSTEM SET flaredb.down_after = '10s'").await;

    cluster.kill(2);
    wait::until("the silent store counts as down", READY_LIMIT, || async {
        let down = client.query("SELECT FROM flaredb.stores WHERE state = 'down'", &[]).await?;
        ensure!(down.len() == 1);
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn the_retention_is_kept_through_an_upgrade() {
    let old = format!("--cluster-versions={OLDEST}-{OLDEST}");
    let mut cluster = Cluster::launch_with(1, &[&old, "--gc-retention=7days"], false);
    let client = connect(&cluster).await;
    rows(&client, "ALTER SYSTEM SET flaredb.branch_fill_delay = -1").await;

    let client = restart(&mut cluster, &[]).await;
    assert_eq!(retention_of_pd(&client).await, "7 days");
    rows(&client, "ALTER SYSTEM SET flaredb.gc_retention = '8days'").await;
    // A node of the previous release would ignore these.
    for assignment in ["gc_retention = '30days'", "down_after = '1h'", "disabled_shortcuts = 'all'"] {
        assert_eq!(refusal(&client, &format!("ALTER SYSTEM SET flaredb.{assignment}")).await, "55000", "{assignment}");
    }

    wait::until("the upgrade is finalized", READY_LIMIT, || async {
        cluster.nodes()[0].ctl(&["cluster", "finalize-upgrade"])?;
        client.batch_execute("ALTER SYSTEM SET flaredb.down_after = '1h'").await.context("still gated")
    })
    .await;
    assert_eq!(rows(&client, SETTINGS).await, "8d|1h|96MB|1min");
    assert_eq!(rows(&client, "SHOW flaredb.branch_fill_delay").await, "-1");

    rows(&client, "ALTER SYSTEM SET flaredb.gc_retention = '30days'").await;
    assert_eq!(retention_of_pd(&client).await, "30 days");
    rows(&client, "ALTER SYSTEM RESET flaredb.gc_retention").await;
    assert_eq!(retention_of_pd(&client).await, "7 days");
}

#[tokio::test]
async fn ctl_spells_a_table_as_sql_does() {
    let cluster = Cluster::launch(1);
    rows(&connect(&cluster).await, r#"CREATE TABLE "User" (); CREATE TABLE "a.b" (); CREATE TABLE t ()"#).await;

    for (name, exists) in [(r#""User""#, true), (r#"public."a.b""#, true), ("PUBLIC.T", true), ("User", false)] {
        for verb in [&["region", "list"][..], &["check"]] {
            let answer = cluster.nodes()[0].ctl(&[verb, &["--table", name]].concat());
            assert_eq!(answer.is_ok(), exists, "{verb:?} {name}: {answer:?}");
        }
    }
}
