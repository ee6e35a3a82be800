//! Damaged files of real processes: no acknowledged row is lost, and the cluster heals the damaged store by itself.
//! `./dev faults damage` tries random places of all files.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tests::{
    cluster::{Cluster, Node, rows},
    wait,
};

use crate::metrics::scrape;

/// The time limit for a restart, an election or the rebuild of a small store, on a busy machine.
const LIMIT: Duration = Duration::from_secs(90);
/// The exit code of a process whose disk has failed.
const DISK_FAILED: i32 = 74;

fn largest_file(directory: &Path, extension: &str) -> PathBuf {
    let paths = fs::read_dir(directory).expect("a folder").map(|entry| entry.expect("an entry").path());
    let matching = paths.filter(|path| path.extension().is_some_and(|file_extension| file_extension == extension));
    matching.max_by_key(|path| path.metadata().map_or(0, |metadata| metadata.len())).expect("a file")
}

/// Returns the length of a node's Raft log without the zeros at its end.
fn log_end(node: &Node) -> u64 {
    let bytes = fs::read(largest_file(&node.data_dir().join("log"), "raftlog")).expect("the log");
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at as u64 + 1)
}

fn cut_log(node: &Node, bytes: u64) {
    let path = largest_file(&node.data_dir().join("log"), "raftlog");
    fs::File::options().write(true).open(path).and_then(|file| file.set_len(bytes)).expect("our own file");
}

async fn insert(node: &Node, ids: std::ops::Range<i32>) {
    let client = node.connect().await.expect("a session");
    for id in ids {
        client.execute("INSERT INTO t VALUES ($1)", &[&id]).await.expect("a row");
    }
}

/// Waits until the node has replaced its store and deleted the damaged files, and all regions have equal replicas.
async fn wait_for_rebuild(node: &Node) {
    wait::until("the store is rebuilt", LIMIT, || async {
        let metrics = scrape(node).await?;
        ensure!(metrics["flaredb_store_replaced_timestamp_seconds"] > 0.0 && metrics["flaredb_store_damaged"] == 0.0);
        let folder = fs::read_dir(node.data_dir().join("damaged"))?.next().context("the store's folder")??;
        ensure!(fs::read_dir(folder.path())?.count() == 1, "more than the reason is left");
        let regions = node.ctl(&["region", "verify", "--all"])?;
        let has_three = |region: &serde_json::Value| region["stores"].as_array().is_some_and(|all| all.len() == 3);
        ensure!(regions.as_array().context("regions")?.iter().all(has_three), "{regions}");
        Ok(())
    })
    .await;
    assert!(node.log().contains("A FILE OF THE STORE IS DAMAGED"));
}

#[tokio::test]
async fn a_store_with_a_cut_log_forms_no_quorum_with_an_outdated_one() {
    restart_with_a_cut_log(false).await;
}

#[tokio::test]
async fn a_lost_ledger_hides_no_cut_log() {
    restart_with_a_cut_log(true).await;
}

async fn restart_with_a_cut_log(loses_ledger: bool) {
    let mut cluster = Cluster::start_ready(3).await;
    rows(&cluster.nodes()[0].connect().await.expect("a session"), "CREATE TABLE t (id int PRIMARY KEY)").await;

    assert!(cluster.terminate(1).success());
    insert(&cluster.nodes()[0], 0..5).await;
    let end = log_end(&cluster.nodes()[2]);
    insert(&cluster.nodes()[0], 5..50).await;

    cluster.kill_all(&[0, 2]);
    cut_log(&cluster.nodes()[2], end);
    if loses_ledger {
        fs::remove_file(cluster.nodes()[2].data_dir().join("SYNCED")).expect("our own file");
    }

    cluster.start(1);
    cluster.start(2);
    wait::until("the node says why it waits", LIMIT, || async {
        ensure!(scrape(&cluster.nodes()[2]).await?["flaredb_store_damaged"] == 1.0);
        Ok(())
    })
    .await;

    cluster.start(0);
    wait_for_rebuild(&cluster.nodes()[2]).await;
    cluster.wait_ready().await;
    assert_eq!(rows(&cluster.nodes()[2].connect().await.expect("a session"), "SELECT count(*) FROM t").await, "50");
}

#[tokio::test]
async fn a_bad_block_is_read_from_another_replica() {
    let mut cluster = Cluster::launch_with(3, &["--scrub-rate", "0"], false);
    cluster.wait_ready().await;

    let fill = "CREATE TABLE t (id int PRIMARY KEY, pad text); \
        INSERT INTO t SELECT g, md5(g::text) || md5((-g)::text) FROM generate_series(1, 5000) g";
    rows(&cluster.nodes()[0].connect().await.expect("a session"), fill).await;
    let verify = || async { cluster.nodes()[0].ctl(&["region", "verify", "--all"]) };
    wait::until("all replicas have the rows", LIMIT, verify).await;

    // A restart turns the write-ahead log into SST files.
    assert!(cluster.terminate(2).success());
    cluster.start(2);
    cluster.wait_ready().await;
    wait::until("the restarted node runs", LIMIT, || async {
        scrape(&cluster.nodes()[2]).await?;
        Ok(())
    })
    .await;

    assert!(cluster.terminate(2).success());
    let path = largest_file(&cluster.nodes()[2].data_dir().join("state"), "sst");
    let mut bytes = fs::read(&path).expect("the file");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 4;
    fs::write(&path, bytes).expect("our own file");
    cluster.start(2);

    let reader = &cluster.nodes()[0];
    let victim = &cluster.nodes()[2];
    let client = reader.connect().await.expect("a session");
    wait::until("a scan meets the bad block", LIMIT, || async {
        let stores = reader.ctl(&["store", "list"])?;
        let is_victim = |store: &&serde_json::Value| store["address"] == victim.address().as_str();
        let store =
            stores.as_array().and_then(|all| all.iter().find(is_victim)).context("the store")?["id"].to_string();
        for region in reader.ctl(&["region", "list", "--table", "t"])?.as_array().context("regions")? {
            // The transfer is refused once the replica waits for its repair.
            let _ = reader.ctl(&["region", "transfer-leader", "--hold=0s", &region["id"].to_string(), &store]);
        }
        assert_eq!(rows(&client, "SELECT count(*), sum(length(pad)) FROM t").await, "5000|320000");
        ensure!(victim.log().contains("checksum mismatch"));
        Ok(())
    })
    .await;

    wait::until("the file is repaired", LIMIT, || async {
        ensure!(victim.log().contains("a damaged file is dropped"));
        reader.ctl(&["region", "verify", "--all"])
    })
    .await;
    assert!(!victim.data_dir().join("damaged").exists());
}

#[tokio::test]
async fn a_single_node_keeps_its_damaged_files_and_says_why_it_stops() {
    let mut cluster = Cluster::start_ready(1).await;
    rows(&cluster.nodes()[0].connect().await.expect("a session"), "CREATE TABLE t (id int PRIMARY KEY)").await;
    let end = log_end(&cluster.nodes()[0]);
    insert(&cluster.nodes()[0], 0..5).await;
    cluster.kill(0);
    cut_log(&cluster.nodes()[0], end);
    cluster.start(0);
    let status = wait::until("the process ends", LIMIT, || {
        let status = cluster.ended(0);
        async move { status.context("it runs") }
    });
    assert_eq!(status.await.code(), Some(DISK_FAILED));
    let node = &cluster.nodes()[0];
    assert!(node.log().contains("were synced") && !node.data_dir().join("damaged").exists(), "{}", node.log());
}
