//! Prepared transactions on real processes: they keep their locks when all nodes are killed, and any node finishes them.

use anyhow::ensure;
use tests::{
    cluster::{Cluster, READY_LIMIT, refusal, rows},
    wait,
};
use tokio_postgres::Client;

const SCHEMA: &str = "CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1), (2);
    CREATE TABLE child (id int PRIMARY KEY REFERENCES parent);
    CREATE TABLE account (id int PRIMARY KEY, n int); INSERT INTO account VALUES (1, 0), (2, 0), (3, 0);
    CREATE TABLE guarded (id int PRIMARY KEY)";
const KEPT: &str = "BEGIN; INSERT INTO child VALUES (1); UPDATE account SET n = n + 1 WHERE id = 1;
    SELECT FROM account WHERE id = 3 FOR UPDATE; LOCK guarded IN SHARE MODE; PREPARE TRANSACTION 'kept'";
const UNDONE: &str = "BEGIN; UPDATE account SET n = n + 1 WHERE id = 2; PREPARE TRANSACTION 'undone'";
/// The statements that must wait for the prepared transactions.
const BLOCKED: [&str; 6] = [
    "DELETE FROM parent WHERE id = 1",
    "INSERT INTO child VALUES (1)",
    "UPDATE account SET n = 9 WHERE id = 2",
    "UPDATE account SET n = 9 WHERE id = 3",
    "INSERT INTO guarded VALUES (1)",
    "TRUNCATE child",
];

/// Waits until the node `index` lists both transactions, checks their locks, and returns the session.
async fn assert_prepared(cluster: &Cluster, index: usize) -> Client {
    let client = wait::until("the node serves", READY_LIMIT, || async {
        let client = cluster.nodes()[index].connect().await?;
        client.batch_execute("TABLE pg_prepared_xacts; TABLE account; TABLE parent; TABLE child").await?;
        Ok(client)
    })
    .await;
    assert_eq!(rows(&client, "SELECT gid FROM pg_prepared_xacts ORDER BY 1").await, "kept\nundone");
    assert_eq!(rows(&client, "SELECT sum(n), (SELECT count(*) FROM child) FROM account").await, "0|0");
    rows(&client, "SET lock_timeout = '500ms'").await;
    for statement in BLOCKED {
        assert_eq!(refusal(&client, statement).await, "55P03", "{statement}");
    }
    rows(&client, "RESET lock_timeout").await;
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prepared_transactions_outlive_all_nodes() {
    let mut cluster = Cluster::start_ready(3).await;
    let first = cluster.nodes()[0].connect().await.expect("a session");
    for script in [SCHEMA, KEPT, UNDONE] {
        rows(&first, script).await;
    }

    cluster.kill(0);
    assert_prepared(&cluster, 1).await;

    cluster.kill_all(&[1, 2]);
    for index in 0..3 {
        cluster.start(index);
    }
    cluster.wait_ready().await;
    let client = assert_prepared(&cluster, 2).await;
    rows(&client, "COMMIT PREPARED 'kept'").await;
    rows(&client, "ROLLBACK PREPARED 'undone'").await;

    let other = cluster.nodes()[0].connect().await.expect("a session");
    assert_eq!(refusal(&other, "COMMIT PREPARED 'kept'").await, "42704");
    assert_eq!(rows(&other, "SELECT n FROM account ORDER BY id FOR UPDATE").await, "1\n0\n0");
    assert_eq!(refusal(&other, "DELETE FROM parent WHERE id = 1").await, "23503");
    rows(&other, "INSERT INTO guarded VALUES (1); TRUNCATE child").await;
}

/// JDBC reports class 08 as `XAER_RMFAIL`, on which a transaction manager repeats the commit. The session must end,
/// since JDBC would report a 42704 in it as `XAER_RMERR`, which means a rollback.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_without_a_majority_asks_to_be_repeated() {
    let cluster = Cluster::start_ready(3).await;
    let client = cluster.nodes()[0].connect().await.expect("a session");
    rows(&client, "CREATE TABLE payment (id int PRIMARY KEY)").await;
    rows(&client, "BEGIN; INSERT INTO payment VALUES (1); PREPARE TRANSACTION 'order'").await;

    cluster.pause(1);
    cluster.pause(2);
    assert_eq!(refusal(&client, "COMMIT PREPARED 'order'").await, "08007");

    cluster.resume(1);
    cluster.resume(2);
    wait::until("the session ends", READY_LIMIT, || async {
        ensure!(client.is_closed(), "it is open");
        Ok(())
    })
    .await;

    wait::until("the commit is repeated", READY_LIMIT, || async {
        let client = cluster.nodes()[0].connect().await?;
        let Err(error) = client.batch_execute("COMMIT PREPARED 'order'").await else { return Ok(()) };
        let code = error.code().map(|code| code.code());
        assert!(matches!(code, Some("08007" | "42704")), "{error:?}");
        ensure!(code == Some("42704"), "{error:?}");
        Ok(())
    })
    .await;

    let client = cluster.nodes()[0].connect().await.expect("a session");
    assert_eq!(rows(&client, "TABLE payment").await, "1");
}
