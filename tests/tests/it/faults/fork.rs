//! `flaredb fork`: copies of a cluster's data directories become a cluster of their own, beside the running original.

use std::{path::Path, process::Command};

use anyhow::{Result, ensure};
use tests::{
    cluster::{Cluster, READY_LIMIT, binary, output, rows},
    wait,
};

const SETUP: [&str; 7] = [
    "CREATE TABLE t (id int PRIMARY KEY)",
    "INSERT INTO t SELECT generate_series(1, 20)",
    "CREATE TABLE events (id int PRIMARY KEY, expires timestamptz) WITH (ttl_expiration_expression = 'expires')",
    "CREATE EXTENSION pg_cron",
    "SELECT pg_create_logical_replication_slot('reader', 'pgoutput')",
    "CREATE SUBSCRIPTION feed CONNECTION 'port=1' PUBLICATION p WITH (connect = false)",
    "ALTER SUBSCRIPTION feed ENABLE",
];
/// The numbers of slots and of subscriptions that are enabled or have a slot, and why jobs are paused.
const JOBS: &str = "SELECT (SELECT count(*) FROM pg_replication_slots),
    (SELECT count(*) FROM pg_subscription WHERE subenabled OR subslotname IS NOT NULL),
    (SELECT string_agg(cause, ',') FROM flaredb.paused_jobs)";

fn fork(data_dir: &Path) -> Result<String> {
    output(Command::new(binary()).args(["fork", "--name", "staging", "--data-dir"]).arg(data_dir))
}

fn has_backup_schedule(cluster: &Cluster) -> bool {
    output(cluster.nodes()[0].command("backup").args(["schedule", "show"])).is_ok()
}

/// Runs `sql` on one node, once that serves.
async fn query(cluster: &Cluster, node: usize, sql: &str) -> String {
    let client = wait::until("the node serves", READY_LIMIT, || cluster.nodes()[node].connect()).await;
    rows(&client, sql).await
}

/// Returns a stopped cluster on other ports, whose directories are copies from one moment of `original`.
fn copy_of(original: &mut Cluster) -> Cluster {
    let mut copies = Cluster::launch(3);
    copies.kill_all(&[0, 1, 2]);
    original.kill_all(&[0, 1, 2]);

    for (from, to) in original.nodes().iter().zip(copies.nodes()) {
        output(Command::new("rm").arg("-rf").arg(to.data_dir())).unwrap();
        output(Command::new("cp").arg("-a").arg(from.data_dir()).arg(to.data_dir())).unwrap();
    }

    let refusal = fork(original.nodes()[0].data_dir()).unwrap_err().to_string();
    assert!(refusal.contains("may be the original directory"), "{refusal}");

    for index in 0..3 {
        original.start(index);
    }
    copies
}

#[tokio::test]
async fn forked_copies_are_a_cluster_of_their_own() {
    let mut original = Cluster::start_ready(3).await;
    for statement in SETUP {
        query(&original, 0, statement).await;
    }
    let backups = original.dir().join("backups");
    output(original.nodes()[0].command("backup").args(["schedule", "set", "--to"]).arg(backups)).unwrap();

    let mut staging = copy_of(&mut original);
    original.wait_ready().await;
    let refusal = fork(original.nodes()[0].data_dir()).unwrap_err().to_string();
    assert!(refusal.contains("the node must be stopped"), "{refusal}");
    for node in staging.nodes() {
        assert_eq!(fork(node.data_dir()).unwrap(), fork(node.data_dir()).unwrap(), "a repetition changes nothing");
    }

    // While the third copy is down, the fork must not take its original for it.
    staging.start(0);
    staging.start(1);
    assert_eq!(query(&staging, 1, JOBS).await, "0|0|fork");
    let stores = staging.nodes()[0].ctl(&["store", "list"]).unwrap().to_string();
    assert!(original.nodes().iter().all(|node| !stores.contains(&node.address())), "{stores}");
    assert!(!has_backup_schedule(&staging));

    query(&staging, 0, "DELETE FROM t WHERE id > 5").await;
    query(&staging, 0, "SELECT flaredb.resume_jobs()").await;
    query(&original, 0, "INSERT INTO t SELECT generate_series(21, 120)").await;
    staging.start(2);
    assert_eq!(query(&staging, 2, JOBS).await, "0|0|", "a later start pauses nothing again");

    for node in 0..3 {
        assert_eq!(query(&staging, node, "SELECT count(*) FROM t").await, "5");
        assert_eq!(query(&original, node, "SELECT count(*) FROM t").await, "120");
    }
    assert_eq!(query(&original, 0, JOBS).await, "1|1|");
    assert!(has_backup_schedule(&original));

    let cluster_id = |cluster: &Cluster| cluster.nodes()[0].ctl(&["cluster", "status"]).unwrap()["cluster_id"].clone();
    assert_ne!(cluster_id(&staging), cluster_id(&original));
    wait::until("the fork lists its own nodes", READY_LIMIT, || async {
        let stores = staging.nodes()[0].ctl(&["store", "list"])?.to_string();
        ensure!(staging.nodes().iter().all(|node| stores.contains(&node.address())), "{stores}");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_fork_shares_no_data_key_with_its_original() {
    let folder = tempfile::tempdir().unwrap();
    let key_file = folder.path().join("key");
    std::fs::write(&key_file, "1".repeat(64)).unwrap();
    let flags = ["--encryption-key-file", key_file.to_str().unwrap()];
    let mut cluster = Cluster::launch_with(1, &flags, false);
    cluster.wait_ready().await;
    query(&cluster, 0, "CREATE TABLE t AS SELECT generate_series(1, 1000) n").await;
    cluster.kill(0);

    for _ in 0..2 {
        let mut command = Command::new(binary());
        command.args(["fork", "--in-place", "--name", "staging", "--data-dir"]).arg(cluster.nodes()[0].data_dir());
        output(command.args(flags)).unwrap();
    }

    cluster.start(0);
    assert_eq!(query(&cluster, 0, "SELECT sum(n) FROM t").await, "500500");
    let keys = cluster.nodes()[0].ctl(&["encryption", "status"]).unwrap();
    assert!(keys[0]["data_key"] == 2 && keys[1].is_null(), "{keys}");
}
