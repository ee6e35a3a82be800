//! `flaredb start --container`, which the image runs: the first login and database come from the environment.

use std::{future::ready, path::Path, process::Command};

use anyhow::{Context, ensure};
use tests::{
    cluster::{READY_LIMIT, binary, connect, rows},
    wait,
};
use tokio_postgres::Client;

use super::{Process, START, assert_refused};

const SHOP: [(&str, &str); 3] = [("POSTGRES_USER", "app"), ("POSTGRES_PASSWORD", "pencil"), ("POSTGRES_DB", "shop")];
const APP_IN_SHOP: &str = "user=app password=pencil dbname=shop";
const TRUST: (&str, &str) = ("POSTGRES_HOST_AUTH_METHOD", "trust");

fn spawn(dir: &Path, variables: &[(&str, &str)]) -> Process {
    let mut command = Command::new(binary());
    command.args(START.split(' ')).args(["--container", "--log=info"]).current_dir(dir);
    Process::spawn_command(command.env_clear().envs(variables.iter().copied()))
}

async fn start(dir: &Path, variables: &[(&str, &str)]) -> Process {
    let node = spawn(dir, variables);
    wait::until("the ready line is printed", READY_LIMIT, || async {
        ensure!(node.stdout().contains('\n'), "{}", node.stderr());
        Ok(())
    })
    .await;
    node
}

/// Returns the standard error of a start that must fail.
async fn failure(dir: &Path, variables: &[(&str, &str)]) -> String {
    let mut node = spawn(dir, variables);
    let exit_status = || ready(node.child.try_wait().unwrap().context("the process still runs"));
    assert_eq!(wait::until("the start fails", READY_LIMIT, exit_status).await.code(), Some(1));
    assert_eq!(node.stdout(), "");
    node.stderr()
}

async fn log_in(node: &Process, login: &str) -> anyhow::Result<Client> {
    let address = node.address("sql");
    let (host, port) = address.split_once(':').unwrap();
    connect(&format!("host={host} port={port} {login}")).await
}

#[tokio::test]
async fn the_first_start_makes_the_login_and_a_restart_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let variables = [("POSTGRES_USER", "A\"pp"), ("POSTGRES_PASSWORD", r"pen'cil\"), ("POSTGRES_DB", "my-shop")];
    let login = r#"user=A"pp password='pen\'cil\\' dbname=my-shop"#;

    let node = start(dir.path(), &variables).await;
    let owner = "SELECT rolname, rolsuper FROM pg_roles r JOIN pg_database ON datdba = r.oid WHERE datname = 'my-shop'";
    assert_eq!(rows(&log_in(&node, login).await.unwrap(), owner).await, "A\"pp|t");
    assert!(log_in(&node, "user=postgres").await.is_err() && log_in(&node, "user=A\"pp dbname=my-shop").await.is_err());
    assert!(!node.stderr().contains("cil"), "{}", node.stderr());
    drop(node);

    for variables in [&[][..], &[SHOP[0], SHOP[1], SHOP[2], TRUST]] {
        let node = start(dir.path(), variables).await;
        let made = "SELECT datname FROM pg_database WHERE datname = 'shop' UNION SELECT 'app' FROM pg_user WHERE usename = 'app'";
        assert_eq!(rows(&log_in(&node, login).await.unwrap(), made).await, "");
        assert!(log_in(&node, "user=postgres").await.is_err());
    }
}

#[tokio::test]
async fn only_trust_starts_without_a_password() {
    let dir = tempfile::tempdir().unwrap();
    assert!(failure(dir.path(), &[("POSTGRES_PASSWORD", "")]).await.contains("set POSTGRES_PASSWORD"));

    for variables in [&[TRUST][..], &[]] {
        let node = start(dir.path(), variables).await;
        let admin = log_in(&node, "user=postgres").await.unwrap();
        rows(&admin, "ALTER ROLE postgres PASSWORD 'pencil'").await;
    }
}

#[tokio::test]
async fn an_unfinished_first_start_admits_nobody_and_is_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let error = failure(dir.path(), &[("POSTGRES_USER", "pg_app"), SHOP[1]]).await;
    assert!(error.contains("POSTGRES_USER") && error.contains("reserved"), "{error}");

    // Also a single node, which would ask for no password, stays closed on these files.
    let single_node = Process::start(dir.path(), START).await;
    assert!(single_node.connect().await.is_err());
    drop(single_node);
    assert!(failure(dir.path(), &[]).await.contains("set POSTGRES_PASSWORD"));

    // Wherever the kill meets the steps, the next start must end with the same result.
    let killed = spawn(dir.path(), &SHOP);
    wait::until("the steps begin", READY_LIMIT, || async {
        ensure!(killed.stderr().contains("the first start makes the login"), "{}", killed.stderr());
        Ok(())
    })
    .await;
    drop(killed);

    let node = start(dir.path(), &SHOP).await;
    log_in(&node, APP_IN_SHOP).await.unwrap();
    assert!(log_in(&node, "user=app dbname=shop").await.is_err());
}

#[tokio::test]
async fn no_other_port_can_be_opened() {
    let dir = tempfile::tempdir().unwrap();
    for (flag, phrase) in [
        ("--listen=0.0.0.0:0", "only the SQL port"),
        ("--http-listen=0.0.0.0:0", "only the SQL port"),
        ("--insecure", "--insecure"),
        ("--join=127.0.0.1:1", "--join"),
    ] {
        assert_refused(dir.path(), &format!("start --container {flag}"), &["--container", phrase]).await;
    }
}
