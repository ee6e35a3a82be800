//! The first role of a setup guide, which has a password before any superuser has one.

use std::{os::unix::process::CommandExt, process::Command};

use tests::cluster::{connect, output, refusal, rows};

use super::{Process, START};

const CREATE_APP: &str = "CREATE ROLE app LOGIN PASSWORD 'pencil'";
const NOBODY: u32 = 65534;

/// Returns whether `login`, which is `USER` or `USER:PASSWORD`, is admitted.
async fn admits(node: &Process, login: &str) -> bool {
    connect(&format!("postgresql://{login}@{}/postgres", node.address("sql"))).await.is_ok()
}

/// Like [`admits`], for a client of another user of the machine. Only root can run one.
fn admits_other_user(node: &Process, login: &str) -> bool {
    let url = format!("postgresql://{login}@{}/postgres?sslmode=disable", node.address("sql"));
    output(Command::new("psql").args(["-Xwc", "SELECT", &url]).uid(NOBODY).current_dir("/")).is_ok()
}

#[tokio::test]
async fn an_insecure_node_trusts_everybody_until_a_superuser_has_a_password() {
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), &format!("{START} --insecure")).await;
    let admin = node.connect().await.unwrap();
    rows(&admin, CREATE_APP).await;
    for login in ["postgres", "app", "app:pencil"] {
        assert!(admits(&node, login).await, "{login}");
    }

    rows(&admin, "ALTER ROLE postgres PASSWORD 'pen'").await;
    assert!(!admits(&node, "postgres").await && !admits(&node, "app").await && admits(&node, "app:pencil").await);

    // Neither way to take the superuser's password away opens the node again.
    assert_eq!(refusal(&admin, "ALTER ROLE postgres PASSWORD NULL").await, "55000");
    for sql in [
        "ALTER SYSTEM SET hba = 'host all all all scram-sha-256'",
        "ALTER ROLE postgres PASSWORD NULL",
        "ALTER SYSTEM RESET hba",
    ] {
        rows(&admin, sql).await;
    }
    assert!(!admits(&node, "postgres").await && !admits(&node, "app").await);
}

#[tokio::test]
async fn a_single_node_protects_the_role_and_still_admits_its_own_user() {
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), START).await;
    rows(&node.connect().await.unwrap(), CREATE_APP).await;

    drop(node);
    let node = Process::start(dir.path(), START).await;
    assert!(admits(&node, "postgres").await && admits(&node, "app:pencil").await);
    assert!(!admits(&node, "app").await && !admits(&node, "app:wrong").await);
    if rustix::process::geteuid().is_root() {
        assert!(admits_other_user(&node, "app:pencil") && !admits_other_user(&node, "postgres"));
    }

    rows(&node.connect().await.unwrap(), "ALTER ROLE postgres PASSWORD 'pen'").await;
    assert!(!admits(&node, "postgres").await && admits(&node, "postgres:pen").await);
}

#[tokio::test]
async fn only_a_superuser_opens_a_single_node_again() {
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), START).await;
    let admin = node.connect().await.unwrap();
    rows(&admin, CREATE_APP).await;

    let app = connect(&format!("postgresql://app:pencil@{}/postgres", node.address("sql"))).await.unwrap();
    for sql in ["ALTER ROLE app PASSWORD NULL", "ALTER ROLE app PASSWORD ''"] {
        assert_eq!(refusal(&app, sql).await, "42501");
    }
    rows(&app, "ALTER ROLE app PASSWORD 'pen'").await;
    assert!(!admits(&node, "app").await && admits(&node, "app:pen").await);

    rows(&admin, "ALTER ROLE app PASSWORD NULL").await;
    assert!(admits(&node, "app").await);
}

#[tokio::test]
async fn until_an_upgrade_is_finalized_a_superuser_needs_the_first_password() {
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), &format!("{START} --insecure --cluster-versions=8-8")).await;
    let admin = node.connect().await.unwrap();
    rows(&admin, "CREATE ROLE other").await;

    for statement in [CREATE_APP, "ALTER ROLE other PASSWORD 'x'"] {
        let error = admin.batch_execute(statement).await.unwrap_err();
        let error = error.as_db_error().unwrap();
        assert_eq!(error.code().code(), "55000");
        assert!(error.hint().unwrap().contains("finalize-upgrade"), "{error}");
    }

    // Finalizing would not help here.
    let error = admin.batch_execute("ALTER ROLE postgres PASSWORD 'x' VALID UNTIL '2100-01-01'").await.unwrap_err();
    assert!(error.as_db_error().unwrap().hint().unwrap().contains("without VALID UNTIL"), "{error:?}");
}
