//! A cancel request and the timeouts end each wait for a quorum or for PD, and never hide a commit.

use std::time::Duration;

use anyhow::ensure;
use futures::future::join_all;
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, refusal, rows},
    wait::{self, Stopwatch},
};
use tokio_postgres::{Client, NoTls};

/// The waits would end by themselves after 15 s.
const END_LIMIT: Duration = Duration::from_secs(8);

/// What a session runs while the cluster works, and then without a quorum. `#` stands for the number of the session.
const STATEMENTS: [(&str, &str); 15] = [
    ("", "INSERT INTO t VALUES (#)"),
    ("", "INSERT INTO t SELECT #"),
    ("", "BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO t VALUES (#); COMMIT"),
    ("BEGIN; INSERT INTO t VALUES (#)", "COMMIT"),
    ("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM other; INSERT INTO t VALUES (#)", "COMMIT"),
    ("BEGIN; INSERT INTO t VALUES (#); SELECT pg_current_xact_id()", "COMMIT"),
    ("BEGIN; INSERT INTO t VALUES (#); CREATE TABLE new_# ()", "COMMIT"),
    ("BEGIN; INSERT INTO t VALUES (#)", "PREPARE TRANSACTION 'p#'"),
    ("BEGIN; INSERT INTO t VALUES (#); SELECT k FROM locked FOR SHARE", "PREPARE TRANSACTION 'p#'"),
    ("", "INSERT INTO t SELECT # FROM pg_advisory_xact_lock(#)"),
    ("", "BEGIN; LOCK other; INSERT INTO t VALUES (#); COMMIT"),
    ("", "CREATE TABLE new_# (); INSERT INTO t VALUES (#)"),
    ("", "CREATE INDEX ON other (k); INSERT INTO t VALUES (#)"),
    ("", "CREATE ROLE role_#; INSERT INTO t VALUES (#)"),
    ("", "DO $$BEGIN INSERT INTO t VALUES (#); COMMIT; END$$"),
];

#[derive(Clone, Copy, Debug)]
enum Interrupt {
    StatementTimeout,
    TransactionTimeout,
    Cancel,
}

struct Waiter {
    number: usize,
    client: Client,
    statement: String,
    interrupt: Interrupt,
}

impl Waiter {
    async fn open(node: &Node, number: usize, (before, statement): (&str, &str), interrupt: Interrupt) -> Waiter {
        let client = node.connect().await.unwrap();
        rows(&client, &before.replace('#', &number.to_string())).await;
        Waiter { number, client, statement: statement.replace('#', &number.to_string()), interrupt }
    }

    /// Runs the statement, and returns whether it has ended with the error of its interrupt, and not with 08007.
    async fn is_plainly_interrupted(&self) -> bool {
        let (setting, expected) = match self.interrupt {
            Interrupt::StatementTimeout => ("SET statement_timeout = 1000", "57014"),
            Interrupt::TransactionTimeout => ("SET transaction_timeout = 1000", "25P04"),
            Interrupt::Cancel => ("", "57014"),
        };
        rows(&self.client, setting).await;

        let stopwatch = Stopwatch::start();
        let sqlstate = tokio::select! {
            sqlstate = refusal(&self.client, &self.statement) => sqlstate,
            () = self.keep_cancelling(), if matches!(self.interrupt, Interrupt::Cancel) => unreachable!(),
        };

        let outcome =
            format!("{} with {:?}: {sqlstate} after {:?}", self.statement, self.interrupt, stopwatch.elapsed());
        assert!([expected, "08007"].contains(&sqlstate.as_str()) && stopwatch.elapsed() < END_LIMIT, "{outcome}");
        sqlstate == expected
    }

    /// A request that arrives before its statement does nothing.
    async fn keep_cancelling(&self) {
        let mut pacer = wait::Pacer::start();
        loop {
            pacer.next().await;
            self.client.cancel_token().cancel_query(NoTls).await.unwrap();
        }
    }
}

#[tokio::test]
async fn without_a_quorum_each_statement_ends_at_its_interrupt_and_stores_nothing_unless_it_says_so() {
    let cluster = Cluster::start_ready(3).await;
    let node = &cluster.nodes()[0];
    let admin = node.connect().await.unwrap();
    rows(&admin, "CREATE TABLE t (k int PRIMARY KEY); CREATE TABLE other (k int)").await;
    rows(&admin, "CREATE TABLE locked (k int PRIMARY KEY); INSERT INTO locked VALUES (1)").await;

    let mut waiters = Vec::new();
    for interrupt in [Interrupt::StatementTimeout, Interrupt::TransactionTimeout, Interrupt::Cancel] {
        for statements in STATEMENTS {
            waiters.push(Waiter::open(node, waiters.len(), statements, interrupt).await);
        }
    }

    cluster.pause(1);
    cluster.pause(2);
    let outcomes = join_all(waiters.iter().map(Waiter::is_plainly_interrupted)).await;
    let unstored = waiters.iter().zip(outcomes).filter(|(_, is_plain)| *is_plain);
    let unstored = Vec::from_iter(unstored.map(|(waiter, _)| waiter.number.to_string()));
    assert!(unstored.len() > waiters.len() / 2, "most statements have sent nothing that could commit: {unstored:?}");
    drop(waiters);

    // The lock waits for the commits that have gone on in the background.
    cluster.resume(1);
    cluster.resume(2);
    let stored = format!("BEGIN; LOCK t; SELECT k FROM t WHERE k IN ({}); COMMIT", unstored.join(","));
    wait::until("the cluster serves again", READY_LIMIT, || async {
        Ok(node.connect().await?.batch_execute("BEGIN; LOCK t; COMMIT").await?)
    })
    .await;
    assert_eq!(rows(&admin, &stored).await, "");
    assert_eq!(rows(&admin, "SELECT gid FROM pg_prepared_xacts").await, "");
}

#[tokio::test]
async fn a_commit_that_may_be_stored_is_unknown_and_is_settled_in_the_background() {
    let cluster = Cluster::launch_with(1, &[], true);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let writer = node.connect().await.unwrap();
    let observer = node.connect().await.unwrap();
    rows(&writer, "CREATE TABLE t (k int PRIMARY KEY)").await;

    // A timeout that has expired does not disturb a commit that need not wait.
    rows(&writer, "BEGIN; INSERT INTO t VALUES (1); SET LOCAL statement_timeout = 1").await;
    rows(&writer, "COMMIT").await;

    rows(&writer, "BEGIN; INSERT INTO t VALUES (2); SELECT pg_advisory_xact_lock(7); SET statement_timeout = 100")
        .await;
    node.suffer(Some("stall"));
    assert_eq!(refusal(&writer, "COMMIT").await, "08007");

    node.suffer(None);
    let locks = "SELECT mode FROM pg_locks WHERE relation = 't'::regclass";
    wait::until("the locks are free", READY_LIMIT, || async {
        ensure!(rows(&observer, locks).await.is_empty());
        ensure!(rows(&observer, "SELECT pg_try_advisory_xact_lock(7)").await == "t");
        Ok(())
    })
    .await;
    assert_eq!(rows(&observer, "SELECT k FROM t ORDER BY k").await, "1\n2");
    assert_eq!(rows(&writer, "SHOW statement_timeout").await, "0", "the session goes on");
}
