//! Encryption at rest, with real processes. `./dev faults encryption` adds loads, spills and moves.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, ensure};
use tests::{
    cluster::{Cluster, Node, modification_times, output, rows},
    wait,
};

const MARKER: &str = "q7Zk2mXw9RtB4vLp";
/// The time limit for a start that is refused, on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

/// Writes a key file with one line for each of `digits`.
fn write_keys(path: &Path, digits: &str) {
    fs::write(path, String::from_iter(digits.chars().map(|digit| digit.to_string().repeat(64) + "\n"))).unwrap();
}

fn has_marker(directory: &Path) -> bool {
    let mut contents = modification_times(directory).into_keys().filter_map(|path| fs::read(path).ok());
    contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(MARKER))
}

async fn fill(node: &Node) {
    let client = node.connect().await.unwrap();
    rows(&client, "CREATE TABLE t (id text PRIMARY KEY, body text)").await;
    rows(&client, &format!("INSERT INTO t VALUES ('{MARKER}', '{MARKER}')")).await;
    rows(&client, &format!("ALTER TABLE t SPLIT AT VALUES ('{MARKER}')")).await;
}

/// Starts the stopped node with `flags`, and checks that it ends with `reason` and has changed no file.
async fn assert_refused(cluster: &mut Cluster, flags: &[&str], reason: &str) {
    let times = modification_times(cluster.nodes()[0].data_dir());
    let log_length = cluster.nodes()[0].log().len();
    cluster.set_extra_args(flags);
    cluster.start(0);

    let status = wait::until("the start is refused", LIMIT, || {
        let status = cluster.ended(0);
        async move {
            ensure!(status.is_some(), "it runs");
            Ok(status)
        }
    })
    .await;
    let log = cluster.nodes()[0].log().split_off(log_length);
    assert!(status.is_some_and(|status| status.code() == Some(1)) && log.contains(reason), "{status:?}: {log}");
    assert_eq!(modification_times(cluster.nodes()[0].data_dir()), times);
}

#[tokio::test]
async fn a_store_changes_its_keys_while_it_runs_and_opens_with_no_other() {
    let folder = tempfile::tempdir().unwrap();
    let key_file = folder.path().join("key");
    let flags = ["--encryption-key-file", key_file.to_str().unwrap()];
    write_keys(&key_file, "1");
    let mut cluster = Cluster::launch_with(1, &flags, false);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    fill(node).await;

    write_keys(&key_file, "21");
    node.ctl(&["encryption", "rotate-master-key"]).unwrap();
    let keys = node.ctl(&["encryption", "rotate-data-key"]).unwrap();
    assert!(keys[0]["state"] == "old" && keys[0]["log_bytes"] != 0 && keys[1]["data_key"] == 2, "{keys}");
    let keys = node.ctl(&["encryption", "retire-data-keys", "--timeout", "60s"]).unwrap();
    assert!(keys[0]["data_key"] == 2 && keys[1].is_null(), "{keys}");

    cluster.kill(0);
    assert!(!has_marker(cluster.nodes()[0].data_dir()));
    write_keys(&key_file, "1");
    assert_refused(&mut cluster, &flags, "wrong encryption key").await;
    assert_refused(&mut cluster, &[], "is encrypted: name its key").await;
    assert_refused(&mut cluster, &["--encryption-key-command", "false"], "the key command has failed").await;

    write_keys(&key_file, "2");
    cluster.set_extra_args(&["--encryption-key-command", &format!("cat {}", key_file.display())]);
    cluster.start(0);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    assert_eq!(rows(&client, "SELECT body FROM t").await.trim_end(), MARKER);
}

#[tokio::test]
async fn a_plain_store_shows_its_rows_and_takes_no_key() {
    let mut cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    fill(node).await;
    assert_eq!(node.ctl(&["encryption", "status"]).unwrap()[0]["state"], "not encrypted");
    assert!(node.ctl(&["encryption", "rotate-data-key"]).unwrap_err().to_string().contains("is not encrypted"));

    cluster.kill(0);
    assert!(has_marker(cluster.nodes()[0].data_dir()));
    let command = format!("echo {}", "1".repeat(64));
    assert_refused(&mut cluster, &["--encryption-key-command", &command], "is not encrypted").await;
}

#[tokio::test]
async fn a_node_without_a_key_joins_an_encrypted_cluster_only_on_purpose() {
    let command = format!("echo {}", "1".repeat(64));
    let mut cluster = Cluster::launch_with(1, &["--encryption-key-command", &command], false);
    cluster.wait_ready().await;
    fill(&cluster.nodes()[0]).await;

    cluster.set_extra_args(&[]);
    let keyless = cluster.join();
    let status = wait::until("the node is refused", LIMIT, || {
        let status = cluster.ended(keyless);
        async move { status.context("it runs") }
    })
    .await;
    let log = cluster.nodes()[keyless].log();
    assert!(status.code() == Some(1) && log.contains("the cluster is encrypted"), "{status}: {log}");
    let status = cluster.nodes()[0].ctl(&["cluster", "status"]).unwrap();
    assert!(status["encryption"] == "on" && status["stores"] == 1, "{status}");

    cluster.set_extra_args(&["--allow-unencrypted"]);
    cluster.start(keyless);
    wait::until("the node is ready", LIMIT, || async { cluster.nodes()[keyless].get("http", "/readyz", &[]) }).await;
    assert_eq!(cluster.nodes()[0].ctl(&["cluster", "status"]).unwrap()["encryption"], "mixed");
    let samples = crate::metrics::scrape(&cluster.nodes()[0]).await.unwrap();
    for state in ["on", "off"] {
        assert_eq!(samples[&format!("flaredb_pd_stores_by_encryption{{encryption=\"{state}\"}}")], 1.0);
    }
}

#[tokio::test]
async fn the_copies_of_an_encrypted_cluster_are_plain_only_on_request() {
    let folder = tempfile::tempdir().unwrap();
    let key_file = folder.path().join("key");
    let place = folder.path().join("backups");
    write_keys(&key_file, "1");
    let source = Cluster::launch_with(1, &["--encryption-key-file", key_file.to_str().unwrap()], false);
    let target = Cluster::start_ready(1).await;
    source.wait_ready().await;

    let backup = |arguments: &[&str]| output(source.nodes()[0].command("backup").args(arguments).arg(&place));
    let restore = |arguments: &[&str]| output(target.nodes()[0].command("restore").args(arguments).arg(&place));
    let assert_needs_flag = |outcome: anyhow::Result<String>| {
        assert!(outcome.unwrap_err().to_string().contains("--allow-unencrypted"));
    };
    assert_needs_flag(backup(&["--to"]));
    assert_needs_flag(backup(&["schedule", "set", "--to"]));
    assert!(!place.exists());

    backup(&["--allow-unencrypted", "--to"]).unwrap();
    assert_needs_flag(restore(&["--from"]));
    assert_needs_flag(restore(&["--follow", "--from"]));
    restore(&["--allow-unencrypted", "--from"]).unwrap();
}

#[tokio::test]
async fn a_backup_place_changes_its_master_key_under_a_schedule() {
    let folder = tempfile::tempdir().unwrap();
    let key_file = folder.path().join("key");
    let place = folder.path().join("backups");
    let key_command = format!("cat {}", key_file.display());
    write_keys(&key_file, "1");
    let cluster = Cluster::launch_with(1, &["--backup-key-command", &key_command], false);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    fill(node).await;

    let backup = |arguments: &[&str]| output(node.command("backup").args(arguments).arg(&place));
    let with_key = |arguments: &[&str]| backup(&[&["--key-command", &key_command], arguments].concat());
    assert!(with_key(&["schedule", "set", "--to"]).unwrap_err().to_string().contains("--key-from-nodes"));
    backup(&["schedule", "set", "--key-from-nodes", "--to"]).unwrap();
    wait::until("the schedule has a backup", LIMIT, || async { with_key(&["verify", "--from"]) }).await;

    write_keys(&key_file, "21");
    with_key(&["rotate-key", "--in"]).unwrap();
    write_keys(&key_file, "1");
    assert!(with_key(&["verify", "--from"]).unwrap_err().to_string().contains("another key"));

    write_keys(&key_file, "2");
    assert!(!place.join("key").exists(), "the old master key opens no file");
    fs::remove_file(fs::read_dir(place.join("keys")).unwrap().next().unwrap().unwrap().path()).unwrap();
    with_key(&["verify", "--from"]).unwrap();
}
