//! Features that monitoring and dump tools need: cluster-wide statistics, exported snapshots, and the progress of ALTER
//! COLUMN TYPE.

use std::time::Duration;

use anyhow::ensure;
use tests::{
    cluster::{Cluster, connect, refusal, rows},
    wait,
};
use tokio_postgres::Client;

/// The time limit for the cluster's background work.
const LIMIT: Duration = Duration::from_secs(60);

async fn sessions(cluster: &Cluster) -> [Client; 3] {
    let connect = |node: usize| async move { cluster.nodes()[node].connect().await.expect("the node serves") };
    [connect(0).await, connect(1).await, connect(2).await]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stashed_advice_reaches_the_cached_plans_of_other_nodes() {
    let cluster = Cluster::start_ready(3).await;
    let [operator, application, viewer] = sessions(&cluster).await;
    rows(&operator, "CREATE EXTENSION pg_stat_statements; CREATE EXTENSION pg_stash_advice").await;
    rows(&operator, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2)").await;

    let count = application.prepare("SELECT count(*) FROM t WHERE id = $1").await.unwrap();
    for _ in 0..3 {
        application.execute(&count, &[&1_i32]).await.unwrap();
    }

    let query_id = rows(&operator, "SELECT query_id FROM flaredb.statements WHERE calls = 3").await;
    rows(&operator, "SELECT pg_create_advice_stash('fixes')").await;
    rows(&operator, &format!("SELECT pg_set_stashed_advice('fixes', {query_id}, 'SEQ_SCAN(t)')")).await;
    rows(&operator, "ALTER SYSTEM SET pg_stash_advice.stash_name = 'fixes'").await;
    application.execute(&count, &[&1_i32]).await.unwrap();

    let plans = format!(
        "SELECT string_agg(calls || ' ' || advice, ', ' ORDER BY calls) FROM flaredb.statement_plans \
         WHERE query_id = {query_id}"
    );
    assert_eq!(rows(&viewer, &plans).await, "1 SEQ_SCAN(t), 3 INDEX_SCAN(t public.t_pkey)");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statistics_add_up_over_nodes() {
    let cluster = Cluster::start_ready(3).await;
    let [a, b, viewer] = sessions(&cluster).await;

    let setup = "CREATE EXTENSION pg_stat_statements; CREATE ROLE clerk; CREATE TABLE t (id int PRIMARY KEY, n int UNIQUE, m int)";
    rows(&a, setup).await;
    rows(&a, "INSERT INTO t VALUES (1, 1, 1)").await;
    rows(&b, "INSERT INTO t VALUES (2, 2, 2)").await;
    rows(&b, "INSERT INTO t VALUES (2, 0, 0), (3, 3, 3) ON CONFLICT (id) DO UPDATE SET m = 5").await;
    rows(&a, "DELETE FROM t WHERE n = 1").await;
    rows(&b, "SELECT sum(m) FROM t").await;

    let table =
        "SELECT n_tup_ins, n_tup_upd, n_tup_del, n_live_tup, seq_scan, last_analyze IS NULL FROM pg_stat_user_tables";
    assert_eq!(rows(&viewer, table).await, "3|1|1|2|1|t");
    assert_eq!(rows(&viewer, "SELECT idx_scan FROM pg_stat_user_indexes WHERE indexrelname = 't_n_key'").await, "1");

    let inserts = "SELECT query, calls, rows, min_exec_time > 0 FROM pg_stat_statements WHERE calls = 2";
    assert_eq!(rows(&viewer, inserts).await, "INSERT INTO t VALUES ($1, $2, $3)|2|2|t");
    // Each commit takes a Raft round, wherever its leader is.
    assert_eq!(rows(&viewer, "SELECT sequential_round_trips >= 2 FROM pg_stat_statements WHERE calls = 2").await, "t");
    let plan = rows(&a, "EXPLAIN ANALYZE UPDATE t SET m = 6 WHERE id = 2").await;
    assert!(plan.contains("Sequential Round Trips: "), "{plan}");

    rows(&b, "SET ROLE clerk").await;
    assert_eq!(
        rows(&b, "SELECT DISTINCT query FROM pg_stat_statements WHERE userid = 10").await,
        "<insufficient privilege>"
    );
    assert!(refusal(&b, "SELECT pg_stat_statements_reset()").await.contains("42501"));
    assert!(refusal(&b, "SELECT * FROM flaredb.statements").await.contains("42501"));

    rows(&viewer, "SELECT pg_stat_reset(), pg_stat_statements_reset(); ANALYZE t").await;
    assert_eq!(rows(&viewer, table).await, "0|0|0|2|0|f");
    assert_eq!(rows(&viewer, "SELECT count(*) FROM pg_stat_statements WHERE query LIKE 'INSERT%'").await, "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn counters_follow_the_events_of_other_nodes() {
    let cluster = Cluster::start_ready(3).await;
    let [a, b, viewer] = sessions(&cluster).await;

    let table = "SELECT n_live_tup, n_mod_since_analyze FROM pg_stat_user_tables";
    rows(&a, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)").await;
    rows(&b, "TRUNCATE t").await;
    rows(&a, "INSERT INTO t VALUES (1), (2)").await;
    assert_eq!(rows(&viewer, table).await, "2|5");
    rows(&b, "ANALYZE t").await;
    assert_eq!(rows(&viewer, table).await, "2|0");

    // A deadlock counts once although a function catches it, and an error that only claims to be one does not count.
    rows(&a, "BEGIN; SELECT * FROM t WHERE id = 1 FOR UPDATE").await;
    rows(&b, "BEGIN; SELECT * FROM t WHERE id = 2 FOR UPDATE").await;
    let lock = "DO 'BEGIN PERFORM * FROM t FOR UPDATE; EXCEPTION WHEN deadlock_detected THEN RAISE; END'; ROLLBACK";
    let (first, second) = tokio::join!(a.batch_execute(lock), b.batch_execute(lock));
    assert_ne!(first.is_ok(), second.is_ok());
    assert!(refusal(&viewer, "DO 'BEGIN RAISE deadlock_detected; END'").await.contains("40P01"));

    let database = "SELECT deadlocks, sessions_killed, session_time > active_time, idle_in_transaction_time > 0 \
        FROM pg_stat_database WHERE datname = current_database()";
    rows(&viewer, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE state LIKE '%aborted%'").await;
    wait::until("the session has ended", LIMIT, || async {
        let shown_rows = rows(&viewer, database).await;
        ensure!(shown_rows == "1|1|t|t", "{shown_rows}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exported_snapshot_is_imported_on_another_node() {
    let cluster = Cluster::start_ready(3).await;
    let [exporter, writer, importer] = sessions(&cluster).await;
    rows(&writer, "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2)").await;
    rows(&exporter, "BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    let set = format!("SET TRANSACTION SNAPSHOT '{}'", rows(&exporter, "SELECT pg_export_snapshot()").await);
    rows(&writer, "UPDATE t SET n = 10 WHERE id = 1; INSERT INTO t VALUES (3, 3)").await;

    let import = format!("ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ; {set}");
    rows(&importer, &import).await;
    rows(&importer, "UPDATE t SET n = 20 WHERE id = 2").await;
    assert_eq!(rows(&importer, "SELECT sum(n), count(*) FROM t").await, "21|2");
    assert!(refusal(&importer, "UPDATE t SET n = n + 1 WHERE id = 1").await.contains("40001"));
    assert!(refusal(&importer, &format!("ROLLBACK; BEGIN; {set}")).await.contains("0A000"));
    rows(&exporter, "COMMIT; BEGIN; SELECT * FROM t").await;
    assert!(refusal(&importer, &import).await.contains("22023"));

    check_import_before_first_load(&cluster, &writer).await;
}

/// Imports a snapshot on a node that loads the database only after newer schema changes.
async fn check_import_before_first_load(cluster: &Cluster, admin: &Client) {
    rows(admin, "CREATE DATABASE late").await;
    let address = |node: usize| format!("{} dbname=late", cluster.nodes()[node].connection());
    let writer = connect(&address(0)).await.expect("the node serves");
    rows(&writer, "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2)").await;

    let exporter = connect(&address(0)).await.expect("the node serves");
    rows(&exporter, "BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    let snapshot = rows(&exporter, "SELECT pg_export_snapshot()").await;
    rows(&writer, "UPDATE t SET n = 10 WHERE id = 1").await;
    rows(&writer, "CREATE INDEX ON t (n)").await;
    rows(&writer, "CREATE TABLE u AS SELECT 1 AS id").await;

    let importer = connect(&address(2)).await.expect("the node serves");
    rows(&importer, "SET enable_seqscan = off").await;
    rows(&importer, &format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{snapshot}'")).await;
    assert_eq!(rows(&importer, "SELECT id FROM t WHERE n = 1").await, "1");
    assert_eq!(rows(&importer, "SELECT count(*) FROM u").await, "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_type_copies_beside_a_writer_and_keeps_its_rows() {
    let cluster = Cluster::start_ready(3).await;
    let [changer, writer, viewer] = sessions(&cluster).await;

    rows(
        &writer,
        "CREATE TABLE t (id int PRIMARY KEY, n int UNIQUE); INSERT INTO t SELECT i, i FROM generate_series(1, 100) i",
    )
    .await;

    rows(&writer, "BEGIN; UPDATE t SET n = -1 WHERE id = 1; UPDATE t SET n = 1 WHERE id = 2").await;
    tokio::join!(rows(&changer, "ALTER TABLE t ALTER id TYPE bigint"), async {
        // ALTER must copy the rows before it takes its table lock. Otherwise the writer's open transaction would block
        // the copy.
        wait::until("the rows are copied", LIMIT, || async {
            let copied = rows(&viewer, "SELECT command, heap_tuples_written FROM pg_stat_progress_cluster").await;
            ensure!(copied == "ALTER TABLE|100", "{copied}");
            Ok(())
        })
        .await;
        rows(&writer, "DELETE FROM t WHERE id = 3; INSERT INTO t VALUES (101, 3); COMMIT").await;
    });

    assert_eq!(
        rows(&viewer, "SELECT count(*), sum(id), sum(n), pg_typeof(min(id)) FROM t").await,
        "100|5148|5047|bigint"
    );
    assert_eq!(rows(&viewer, "SELECT sum(id) FROM t WHERE n IN (1, 2, 3)").await, "103");
}
