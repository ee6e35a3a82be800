//! A node says that its certificate has expired, and takes a renewed one without a restart.

use std::process::Command;

use anyhow::ensure;
use tests::{
    cluster::{READY_LIMIT, binary},
    wait,
};

use super::{Process, START};

#[tokio::test]
async fn an_expired_certificate_shows_in_the_log_the_probe_and_the_metrics() {
    let dir = tempfile::tempdir().unwrap();
    let cert = |verb: &str| {
        let mut command = Command::new(binary());
        command.args(["cert", "--certs-dir=certs"]).args(verb.split(' ')).current_dir(dir.path());
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    cert("create-ca");
    cert("create-node localhost --valid-for=1s");

    let flags = "--insecure --sql-tls-cert=certs/node.crt --sql-tls-key=certs/node.key";
    let node = Process::start(dir.path(), &format!("{START} {flags}")).await;
    wait::until("the end is logged", READY_LIMIT, || async {
        let is_warning = |line: &str| line.contains(" WARN ") && line.contains("the SQL port's certificate expired at");
        ensure!(node.stderr().lines().any(is_warning));
        Ok(())
    })
    .await;
    assert!(node.get("readyz", "").unwrap().contains("the SQL port's certificate expired at"));
    assert!(node.get("metrics", "").unwrap().contains("flaredb_certificate_expiry_warning{certificate=\"sql\"} 1"));

    cert("create-node localhost --overwrite");
    assert!(!node.get("readyz", "").unwrap().contains("certificate"));
    assert!(node.get("metrics", "").unwrap().contains("flaredb_certificate_expiry_warning{certificate=\"sql\"} 0"));
}
