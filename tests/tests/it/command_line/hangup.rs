//! SIGHUP, which log rotation sends to a node or to the demo.

use std::{fs, path::Path};

use anyhow::ensure;
use rustix::process::{Pid, Signal, kill_process};
use tests::{
    cluster::{READY_LIMIT, rows},
    ports::Port,
    wait,
};

use super::{Process, START};

fn hang_up(process: &Process) {
    kill_process(Pid::from_child(&process.child), Signal::HUP).unwrap();
}

/// Sends SIGHUP, and waits for a further line with `text` in the log.
async fn hang_up_and_expect(process: &Process, text: &str) {
    let before = process.stderr().matches(text).count();
    hang_up(process);
    wait::until(text, READY_LIMIT, || async {
        ensure!(process.stderr().matches(text).count() > before, "{}", process.stderr());
        Ok(())
    })
    .await;
}

fn has_line(log: &Path, marker: &str) -> bool {
    fs::read_to_string(log).is_ok_and(|lines| lines.contains(marker))
}

#[tokio::test]
async fn a_session_outlasts_the_rotation_of_the_audit_log() {
    for command in [START, "demo --sql-listen=127.0.0.1:0 --nodes=1 --data-dir=demo"] {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("audit.log");
        let rotated = dir.path().join("audit.log.1");
        let process = Process::start(dir.path(), &format!("{command} --audit-log=audit.log")).await;
        let client = process.connect().await.unwrap();
        rows(&client, "SET pgaudit.log = 'read'").await;
        rows(&client, "SELECT 'before'").await;

        fs::rename(&log, &rotated).unwrap();
        hang_up(&process);
        wait::until("the new file gets the lines", READY_LIMIT, || async {
            rows(&client, "SELECT 'after'").await;
            ensure!(has_line(&log, "after"));
            Ok(())
        })
        .await;
        assert!(has_line(&rotated, "before") && !has_line(&log, "before"), "{command}");
    }
}

#[tokio::test]
async fn an_audit_log_that_cannot_be_opened_again_stays_in_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    let rotated = dir.path().join("audit.log.1");
    let node = Process::start(dir.path(), &format!("{START} --audit-log=audit.log")).await;

    fs::rename(&log, &rotated).unwrap();
    fs::create_dir(&log).unwrap();
    hang_up(&node);
    wait::until("the failure is logged", READY_LIMIT, || async {
        ensure!(node.stderr().contains("the audit log stays in the file that it had"));
        Ok(())
    })
    .await;

    let client = node.connect().await.unwrap();
    rows(&client, "SET pgaudit.log = 'read'").await;
    rows(&client, "SELECT 'after'").await;
    assert!(has_line(&rotated, "after"));
}

#[tokio::test]
async fn the_log_filter_follows_the_config_file_unless_that_is_broken() {
    let dir = tempfile::tempdir().unwrap();
    let port = Port::reserve();
    let address = port.address();
    let write = |keys: &str| {
        let config = format!("data-dir = 'data'\njoin = ['{address}']\n{keys}");
        fs::write(dir.path().join("flaredb.toml"), config).unwrap();
    };
    write("log = 'warn'");
    let start = START.replacen("127.0.0.1:0", &address, 1);
    let node = Process::start(dir.path(), &format!("{start} --config=flaredb.toml")).await;

    write("log = 'info'\nmax-connections = 20");
    hang_up_and_expect(&node, "take effect only after a restart").await;
    hang_up_and_expect(&node, "SIGHUP: the logs").await;

    for (keys, cause) in [("log = 'warning'", "is no level"), ("log = 'warn'\nlogg = 1", "line 4, key logg")] {
        write(keys);
        hang_up_and_expect(&node, cause).await;
        hang_up_and_expect(&node, "SIGHUP: the logs").await;
    }
}

#[tokio::test]
async fn the_token_for_the_metrics_follows_its_file_unless_that_is_broken() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("flaredb-data/METRICS_TOKEN");
    let node = Process::start(dir.path(), START).await;
    let old = fs::read_to_string(&file).unwrap();

    fs::write(&file, "half a token").unwrap();
    hang_up_and_expect(&node, "the token for the metrics stays as it was").await;
    node.get("metrics", old.trim()).unwrap();

    let new = "ab".repeat(32);
    fs::write(&file, &new).unwrap();
    hang_up(&node);
    wait::until("the new token holds", READY_LIMIT, || std::future::ready(node.get("metrics", &new))).await;
    assert!(node.get("metrics", old.trim()).is_err());
}
