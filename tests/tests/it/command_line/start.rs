//! `flaredb start` without `--join`, and port 0 in `start` and `demo`.

use std::{fs, net::TcpStream, process::Command};

use anyhow::ensure;
use tests::{
    cluster::{READY_LIMIT, output, rows},
    wait,
};

use super::{Process, START, assert_refused};

/// Runs `sql` with the psql command that the process has printed.
fn printed_psql(process: &Process, sql: &str) -> anyhow::Result<String> {
    let stdout = process.stdout();
    let arguments = stdout.lines().find_map(|line| line.trim().strip_prefix("psql ")).expect(&stdout);
    output(Command::new("psql").args(arguments.split(' ')).args(["-XwAtq", "-c", sql]))
}

#[tokio::test]
async fn a_single_node_admits_the_printed_login_until_a_role_has_a_password() {
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), START).await;
    printed_psql(&node, "CREATE TABLE t AS SELECT 7 AS n").unwrap();

    let usage = output(Command::new("du").args(["-sk", "flaredb-data"]).current_dir(&dir)).unwrap();
    let kib: u64 = usage.split('\t').next().unwrap().parse().unwrap();
    assert!(kib < 5_000, "a new data directory takes {kib} KiB");

    drop(node);
    let node = Process::start(dir.path(), START).await;
    assert_eq!(printed_psql(&node, "TABLE t").unwrap(), "7");

    printed_psql(&node, "ALTER ROLE postgres PASSWORD 'pencil'").unwrap();
    assert!(printed_psql(&node, "TABLE t").unwrap_err().to_string().contains("password"));
}

#[tokio::test]
async fn each_start_on_port_0_reports_the_real_ports() {
    let dir = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        let node = Process::start(dir.path(), &format!("{START} --flight-listen=127.0.0.1:0")).await;
        let [sql, grpc, http, flight] = ["sql", "grpc", "http", "flight"].map(|name| node.address(name));

        let client = node.connect().await.unwrap();
        assert_eq!(rows(&client, "SELECT address, sql_address FROM flaredb.stores").await, format!("{grpc}|{sql}"));
        assert_eq!(format!("127.0.0.1:{}", rows(&client, "SHOW port").await), sql);

        for address in [sql, grpc, http, flight] {
            TcpStream::connect(&address).expect(&address);
            assert!(node.stderr().contains(&address), "the log lacks {address}");
        }
    }
}

#[tokio::test]
async fn a_server_without_join_founds_no_cluster() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("forgotten.toml"), "data-dir = 'd'").unwrap();
    fs::write(dir.path().join("empty.toml"), "data-dir = 'd'\njoin = []").unwrap();

    for flags in [
        "--config=forgotten.toml",
        "--config=empty.toml",
        "--advertise=db1:26257",
        "--sql-listen=0.0.0.0:0",
        "--insecure --listen=0.0.0.0:0",
        "--insecure --sql-listen=0.0.0.0:0",
        "--insecure --flight-listen=0.0.0.0:0",
        "--certs-dir=certs --http-listen=0.0.0.0:0",
    ] {
        assert_refused(dir.path(), &format!("start {flags}"), &["--join"]).await;
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 2, "no data directory is made");
}

#[tokio::test]
async fn a_single_node_grows_and_then_needs_join() {
    let dir = tempfile::tempdir().unwrap();
    let first = Process::start(dir.path(), START).await;
    printed_psql(&first, "CREATE TABLE t AS SELECT 7 AS n").unwrap();

    // After a restart on port 0, the founding record has an address at which nobody listens.
    drop(first);
    let first = Process::start(dir.path(), START).await;
    let join = format!("{START} --join={}", first.address("grpc"));

    let second = Process::start(dir.path(), &format!("{join} --data-dir=second")).await;
    assert!(printed_psql(&second, "TABLE t").unwrap_err().to_string().contains("password"));

    let third = Process::start(dir.path(), &format!("{join} --data-dir=third --insecure")).await;
    assert_eq!(printed_psql(&third, "TABLE t").unwrap(), "7");

    let client = first.connect().await.unwrap();
    wait::until("each store has all regions", READY_LIMIT, || async {
        let sql = "SELECT count(*) FROM flaredb.stores WHERE replicas >= (SELECT count(*) FROM flaredb.regions)";
        ensure!(rows(&client, sql).await == "3", "{}", rows(&client, "TABLE flaredb.stores").await);
        Ok(())
    })
    .await;

    drop([first, second, third]);
    for name in ["flaredb-data", "second"] {
        assert_refused(dir.path(), &format!("{START} --data-dir={name}"), &["several nodes", "--join"]).await;
    }
}

#[tokio::test]
async fn the_demo_starts_and_restarts_on_free_ports() {
    const DEMO: &str = "demo --sql-listen=127.0.0.1:0 --flight --data-dir=demo";
    let dir = tempfile::tempdir().unwrap();
    let demo = Process::start(dir.path(), DEMO).await;
    printed_psql(&demo, "CREATE TABLE t AS SELECT 7 AS n").unwrap();

    assert!(demo.stdout().contains(&format!("grpc://{}", demo.address("flight"))));
    for name in ["grpc", "http", "flight"] {
        TcpStream::connect(demo.address(name)).expect(name);
    }

    drop(demo);
    wait::until("the nodes have unlocked their data", READY_LIMIT, || async {
        for node in 1..=3 {
            fs::File::open(dir.path().join(format!("demo/node{node}/LOCK")))?.try_lock()?;
        }
        Ok(())
    })
    .await;

    let demo = Process::start(dir.path(), DEMO).await;
    assert_eq!(printed_psql(&demo, "TABLE t").unwrap(), "7");
}

#[tokio::test]
async fn a_new_cluster_has_no_region_that_stays_empty() {
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), START).await;
    let client = node.connect().await.unwrap();

    // Objects without rows take the first ids.
    rows(&client, "CREATE SCHEMA app; CREATE TYPE mood AS ENUM (); CREATE TABLE a (); CREATE TABLE b ()").await;

    let regions = "SELECT region_id, table_names FROM flaredb.regions WHERE region_id > 1";
    assert_eq!(rows(&client, regions).await, "2|a,b");
}
