//! `ctl region verify` and the background replica check, on real processes with a corrupted record.

use std::{process::Stdio, time::Duration};

use anyhow::ensure;
use proto::{Cf, keyspace};
use raftstore::engine::{
    Engine, WriteBatch, WriteOp,
    rocks::{RocksEngine, RocksOptions},
};
use tests::{
    cluster::{Cluster, refusal, rows},
    wait,
};

/// The time limit for a restarted replica to catch up and for the background check to run, on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

/// Corrupts the last user table record in a data directory that no process has open. Returns its key in hex.
fn rot(data_dir: &std::path::Path) -> String {
    let options =
        RocksOptions { block_cache_bytes: 1 << 20, memtable_bytes: 1 << 20, background_jobs: 1, open_files: 64 };
    let engine = RocksEngine::open(&data_dir.join("state"), options).expect("the process is gone");
    let first = keyspace::table_prefix(keyspace::SQL_KEYSPACE, keyspace::FIRST_USER_TABLE);
    let snapshot = engine.snapshot();
    let mut cursor = snapshot.cursor(Cf::Data, &first, &[]);
    assert!(cursor.seek_to_last().expect("it reads"), "a user's table has records");
    let key = bytes::Bytes::copy_from_slice(cursor.key());
    let op = WriteOp::Put(Cf::Data, key.clone(), [cursor.value(), b"!"].concat().into());
    engine.write(WriteBatch { ops: vec![op] }).expect("it writes");
    engine.sync().expect("it syncs");
    key.iter().map(|b| format!("{b:02x}")).collect()
}

#[tokio::test]
async fn a_record_that_rots_on_one_disk_is_named() {
    let mut cluster = Cluster::launch_with(3, &["--verify-every", "1s"], false);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.expect("the cluster is ready");
    let fill = "CREATE TABLE t (id int PRIMARY KEY, body text); INSERT INTO t SELECT g, 'x' FROM generate_series(1, 2000) AS s(g)";
    client.batch_execute(fill).await.expect("rows");

    let equal = |index: usize| {
        let all = cluster.nodes()[index].ctl(&["region", "verify", "--all"])?;
        let all = all.as_array().cloned().unwrap_or_default();
        ensure!(all.len() >= 4 && all.iter().all(|r| r["outcome"] == "equal"), "{all:?}");
        Ok(all.iter().filter_map(|r| r["records"].as_u64()).sum::<u64>())
    };
    let records = wait::until("all regions are equal", LIMIT, || async { equal(1) }).await;
    assert!(records >= 2000, "{records}");

    // Shut down cleanly, so that the state is synced and log replay does not overwrite the corruption.
    assert!(cluster.terminate(2).success());
    let message = wait::until("the one that is away is named", LIMIT, || async {
        let message =
            format!("{:#}", cluster.nodes()[0].ctl(&["region", "verify", "2", "--timeout", "1s"]).unwrap_err());
        ensure!(message.contains("not known to be equal"), "{message}");
        Ok(message)
    })
    .await;
    assert!(message.contains("1 of 1"), "{message}");

    let key = rot(cluster.nodes()[2].data_dir());
    cluster.start(2);
    cluster.wait_ready().await;

    let region = cluster.nodes()[0].ctl(&["region", "show", "--key", &key]).expect("it is led");
    let region = region["id"].as_u64().expect("an id").to_string();
    let named = wait::until("the range is named", LIMIT, || async {
        let answer = cluster.nodes()[0].verify(&region)?;
        ensure!(
            answer["outcome"] == "differs" && answer["stores"].as_array().is_some_and(|s| s.len() == 3),
            "{answer}"
        );
        Ok(answer["differences"].clone())
    })
    .await;

    let named = named.as_array().cloned().unwrap_or_default();
    let range = named.first().and_then(|d| d.as_str()).expect("one difference");
    assert!(named.len() == 1 && range.contains(" differs from s") && range.contains("(table 1"), "{named:?}");
    let borders = range.split_once(" in ").and_then(|(_, r)| r.split_once(" .. ")).expect("two borders");
    let start = borders.0.split(' ').next().expect("a key");
    assert!(start <= key.as_str() && (borders.1 == "the end" || key.as_str() < borders.1), "{key} in {range}");

    wait::until("the slow pass shouts", LIMIT, || async {
        let logs: String = cluster.nodes().iter().map(|node| node.log()).collect();
        ensure!(logs.contains("REPLICAS OF A REGION DIFFER"), "not yet");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_replica_that_differs_answers_no_read_and_without_a_majority_none_does() {
    const COUNT: &str = "SELECT count(*) FROM t WHERE body = 'x'";
    let mut cluster = Cluster::launch_with(3, &["--verify-every", "0"], false);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.expect("the cluster is ready");
    rows(&client, "CREATE TABLE t (id int PRIMARY KEY, body text)").await;
    rows(&client, "INSERT INTO t SELECT generate_series(1, 2000), 'x'").await;
    wait::until("all replicas have the rows", LIMIT, || async {
        cluster.nodes()[0].ctl(&["region", "verify", "--all"])
    })
    .await;

    // The third store's last row is changed, and the comparison is remembered across a restart.
    let key = rot_while_stopped(&mut cluster, 2, 1).await;
    let region = cluster.nodes()[0].ctl(&["region", "show", "--key", &key]).expect("it is led")["id"].to_string();
    wait_for_differences(&cluster, &region, 1).await;
    rot_while_stopped(&mut cluster, 2, 0).await;
    let _ = cluster.nodes()[0].ctl(&["region", "transfer-leader", "--hold=0s", &region, &store_of(&cluster, 2)]);
    let at_rotten_store = wait::until("the node serves", LIMIT, || cluster.nodes()[2].connect()).await;
    assert_eq!(rows(&at_rotten_store, COUNT).await, "2000");

    rot_while_stopped(&mut cluster, 1, 2).await;
    wait_for_differences(&cluster, &region, 2).await;
    assert_eq!(refusal(&client, COUNT).await, "XX001");

    // PD does not know which replicas differ, and would hand the leadership back to one.
    cluster.nodes()[0].ctl(&["scheduler", "disable", "balance-leader"]).expect("switches");
    let trust = ["region", "verify", &region, "--trust", &store_of(&cluster, 0)];
    cluster.nodes()[0].ctl(&trust).expect_err("they still differ");
    wait::until("the trusted replica answers", LIMIT, || async { Ok(client.simple_query(COUNT).await?) }).await;
    assert_eq!(rows(&client, COUNT).await, "2000");
}

/// Restarts a node, and meanwhile corrupts its last record so many times. Returns that record's key.
async fn rot_while_stopped(cluster: &mut Cluster, node: usize, times: usize) -> String {
    assert!(cluster.terminate(node).success());
    let key = Vec::from_iter((0..times).map(|_| rot(cluster.nodes()[node].data_dir()))).pop();
    cluster.start(node);
    cluster.wait_ready().await;
    key.unwrap_or_default()
}

async fn wait_for_differences(cluster: &Cluster, region: &str, count: usize) {
    wait::until("all three replicas are compared", LIMIT, || async {
        let answer = cluster.nodes()[0].verify(region)?;
        let length = |field: &str| answer[field].as_array().map_or(0, Vec::len);
        ensure!(length("stores") == 3 && length("differences") == count, "{answer}");
        Ok(())
    })
    .await;
}

fn store_of(cluster: &Cluster, node: usize) -> String {
    let stores = cluster.nodes()[0].ctl(&["store", "list"]).expect("PD answers");
    let address = cluster.nodes()[node].address();
    stores.as_array().unwrap().iter().find(|store| store["address"] == *address).unwrap()["id"].to_string()
}

#[tokio::test]
async fn ctl_check_fails_for_a_row_without_its_parent() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let none = serde_json::json!([]);
    let client = node.connect().await.expect("the cluster is ready");
    client
        .batch_execute("CREATE TABLE p (id int PRIMARY KEY); CREATE TABLE c (p int REFERENCES p)")
        .await
        .expect("tables");
    assert_eq!(node.ctl(&["check"]).expect("all tables are sound"), none);
    client.batch_execute("SET session_replication_role = replica; INSERT INTO c VALUES (7)").await.expect("an orphan");
    assert_eq!(node.ctl(&["check", "--table", "p"]).expect("the parent is sound"), none);
    let failed = node.command("ctl").arg("check").output().expect("ctl runs");
    let printed = String::from_utf8_lossy(&failed.stdout);
    assert!(!failed.status.success() && printed.contains("c.c_p_fkey") && printed.contains("(p)=(7)"), "{printed}");
}

#[tokio::test]
async fn a_comparison_of_all_regions_goes_on_after_a_merge() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let keys: Vec<String> = (1..=40).map(|n| format!("00010000000001{n:02x}")).collect();
    let mut split = vec!["region", "split"];
    for key in &keys {
        split.extend(["--key", key.as_str()]);
    }
    node.ctl(&split).expect("the region splits");

    let region_at = |key: &str| node.ctl(&["region", "show", "--key", key]).expect("it is led")["id"].to_string();
    let source = region_at(&keys[38]);
    let target = region_at(&keys[37]);

    // The comparison lists the regions at once, and reaches the source long after the merge.
    let mut command = node.command("ctl");
    command.args(["region", "verify", "--all"]).stdout(Stdio::null()).stderr(Stdio::piped());
    let comparison = command.spawn().expect("ctl runs");
    let merge = node.ctl(&["region", "merge", &source, &target]);
    let output = comparison.wait_with_output().expect("ctl ends");
    merge.expect("the regions merge");

    // A replica that is merged away in the middle of its own comparison gives no hash.
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() || message.contains("not known to be equal"), "{message}");
}
