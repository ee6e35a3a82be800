//! `flaredb workload tpcc` on small databases: through a cluster that loses a node, and on PostgreSQL with damaged data.

use std::{
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::ensure;
use serde_json::Value;
use tests::{
    cluster::{Cluster, binary, output},
    postgres::Postgres,
    wait,
};
use tokio_postgres::Client;

/// The time limit for an election and a few orders on a busy machine.
const PROGRESS_LIMIT: Duration = Duration::from_secs(90);
const SMALL: [&str; 4] = ["--items", "100", "--customers", "10"];

/// Each TPC-C consistency condition, and a statement that violates it. Orders 1 to 7 are loaded as delivered, 8 to 10
/// as new.
const DAMAGES: [(&str, &str); 13] = [
    ("condition 1:", "UPDATE tpcc_district SET d_ytd = d_ytd + 0.01 WHERE d_id = 3"),
    ("condition 2:", "UPDATE tpcc_district SET d_next_o_id = d_next_o_id + 1 WHERE d_id = 3"),
    ("condition 3:", "DELETE FROM tpcc_new_order WHERE no_d_id = 3 AND no_o_id = 9"),
    ("condition 4:", "DELETE FROM tpcc_order_line WHERE ol_d_id = 3"),
    ("condition 5:", "DELETE FROM tpcc_new_order WHERE no_d_id = 3 AND no_o_id = 8"),
    ("condition 6:", "UPDATE tpcc_order SET o_ol_cnt = o_ol_cnt + o_id - 2 WHERE o_d_id = 3 AND o_id <= 3"),
    (
        "condition 7:",
        "UPDATE tpcc_order_line SET ol_delivery_d = NULL WHERE ol_d_id = 3 AND ol_o_id = 1 AND ol_number = 1",
    ),
    ("condition 8:", "DELETE FROM tpcc_history"),
    ("condition 9:", "UPDATE tpcc_history SET h_d_id = 4 WHERE h_d_id = 3 AND h_c_id = 1"),
    ("condition 10:", "UPDATE tpcc_history SET h_c_id = 2 WHERE h_d_id = 3 AND h_c_id = 1"),
    ("condition 11:", "UPDATE tpcc_customer SET c_delivery_cnt = 1 WHERE c_d_id = 3 AND c_id = 1"),
    ("condition 12:", "UPDATE tpcc_customer SET c_ytd_payment = 0 WHERE c_d_id = 3 AND c_id = 1"),
    ("cardinalities:", "INSERT INTO tpcc_item VALUES (0, 1, 'a', 1, 'b')"),
];

/// A trigger that undoes every new order at commit, to simulate lost writes.
const LOSE_ORDERS: &str = "
    CREATE FUNCTION lose_order() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        DELETE FROM tpcc_order_line WHERE (ol_w_id, ol_d_id, ol_o_id) = (NEW.o_w_id, NEW.o_d_id, NEW.o_id);
        DELETE FROM tpcc_new_order WHERE (no_w_id, no_d_id, no_o_id) = (NEW.o_w_id, NEW.o_d_id, NEW.o_id);
        DELETE FROM tpcc_order WHERE (o_w_id, o_d_id, o_id) = (NEW.o_w_id, NEW.o_d_id, NEW.o_id);
        UPDATE tpcc_district SET d_next_o_id = NEW.o_id WHERE (d_w_id, d_id) = (NEW.o_w_id, NEW.o_d_id);
        RETURN NULL;
    END $$;
    CREATE CONSTRAINT TRIGGER lose_order AFTER INSERT ON tpcc_order INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION lose_order()";

fn tpcc(verb: &str, dsns: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(["workload", "tpcc", verb, "--dsn", dsns, "--timeout", "60s"]).stdin(Stdio::null());
    command
}

/// A TPC-C run in a child process, which is killed when this value is dropped.
struct BackgroundRun(Child);

impl Drop for BackgroundRun {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the progress of the slowest warehouse, measured as its number of orders plus payments.
async fn least_progress(client: &Client) -> anyhow::Result<i64> {
    let query = "SELECT min(n) FROM (SELECT (SELECT sum(d_next_o_id) FROM tpcc_district WHERE d_w_id = w_id) \
        + (SELECT count(*) FROM tpcc_history WHERE h_w_id = w_id) AS n FROM tpcc_warehouse) w";
    Ok(client.query_one(query, &[]).await?.try_get(0)?)
}

/// Waits for five more writes in every warehouse. A single write would not prove progress, since a transaction in
/// flight may commit after its node has died.
async fn all_terminals_progress(description: &str, client: &Client) {
    let before = wait::until(description, PROGRESS_LIMIT, || least_progress(client)).await;
    wait::until(description, PROGRESS_LIMIT, || async {
        let now = least_progress(client).await?;
        ensure!(now >= before + 5, "from {before} to {now}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn terminals_go_on_and_the_tables_stay_consistent_though_a_node_dies() {
    let mut cluster = Cluster::start_ready(3).await;
    let dsns: Vec<_> = cluster.nodes().iter().map(|node| format!("127.0.0.1:{}", node.sql_port())).collect();
    let dsns = dsns.join(",");
    output(tpcc("init", &dsns).args(SMALL).args(["--warehouses", "3", "--split"])).expect("init");
    let client = cluster.nodes()[0].connect().await.expect("a session");
    // Each terminal has a node and a warehouse of its own.
    let run = tpcc("run", &dsns).args(["--sessions", "3", "--duration", "600s"]).spawn();
    let mut run = BackgroundRun(run.expect("the run starts"));
    all_terminals_progress("all terminals work", &client).await;
    cluster.kill(1);
    all_terminals_progress("all terminals work after the kill", &client).await;
    let checked = tpcc("check", &dsns).output().expect("check runs");
    assert!(checked.status.success(), "{checked:?}");
    assert_eq!(run.0.try_wait().expect("the run's status"), None, "the run has met no wrong answer");
}

#[test]
fn postgresql_runs_all_transactions_at_each_level() {
    let server = Postgres::start();
    let dsn = server.impatient();
    output(tpcc("init", &dsn).args(SMALL).args(["--warehouses", "2", "--split"])).expect("init");

    let mut kinds = std::collections::BTreeSet::new();
    // Repeat until every TPC-C transaction type has occurred. On a busy machine, one run completes only a few.
    for (seed, level) in ["read-committed", "repeatable-read", "serializable"].into_iter().cycle().take(30).enumerate()
    {
        let flags = [
            "--sessions",
            "4",
            "--duration",
            "2s",
            "--output",
            "json",
            "--isolation",
            level,
            "--seed",
            &seed.to_string(),
        ];
        let report: Value = serde_json::from_str(&output(tpcc("run", &dsn).args(flags)).expect(level)).expect("JSON");
        kinds.extend(report["transactions"].as_array().expect("a list").iter().map(|row| row["name"].to_string()));

        if level == "read-committed" {
            assert_eq!(report["errors"], serde_json::json!({}), "nothing deadlocks");
        }
        if level == "serializable" && kinds.len() == 5 {
            break;
        }
    }

    assert_eq!(kinds.len(), 5, "{kinds:?}");
    output(&mut tpcc("check", &dsn)).expect("check");
}

#[tokio::test]
async fn the_check_finds_a_violation_of_each_condition() {
    let server = Postgres::start();
    let dsn = server.address();
    let client = server.connect().await.expect("a session");
    for (condition, damage) in DAMAGES {
        output(tpcc("init", &dsn).args(SMALL)).expect("init");
        client.batch_execute(damage).await.expect(damage);
        let checked = tpcc("check", &dsn).output().expect("check runs");
        let text = String::from_utf8_lossy(&checked.stdout);
        assert!(text.contains(&format!("VIOLATED  {condition}")), "{damage}: {checked:?}");
        assert_eq!(checked.status.code(), Some(1), "{damage}");
    }
}

#[tokio::test]
async fn a_run_fails_without_tables_and_when_orders_are_lost() {
    let server = Postgres::start();
    let dsn = server.address();
    let client = server.connect().await.expect("a session");
    let failure = || output(tpcc("run", &dsn).args(["--duration", "2s"])).expect_err("the run fails").to_string();
    let without_tables = failure();
    assert!(without_tables.contains("tpcc init"), "{without_tables}");
    output(tpcc("init", &dsn).args(SMALL)).expect("init");
    client.batch_execute(LOSE_ORDERS).await.expect("the trigger");
    let with_losses = failure();
    assert!(with_losses.contains("orders are lost"), "{with_losses}");
}
