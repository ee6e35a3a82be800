//! SIGHUP, which log rotation sends to a node or to the demo.

use std::{fs, path::Path};

use anyhow::ensure;
use rustix::process::{Pid, Signal, kill_process};
use tests::{
    cluster::{READY_LIMIT, rows},
    wait,
};

use super::{Process, START};

fn hang_up(process: &Process) {
    kill_process(Pid::from_child(&process.child), Signal::HUP).unwrap();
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
