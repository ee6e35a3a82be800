//! Checks which changes of temporary objects and materialized views stay out of the cluster's catalog.

use std::sync::Arc;

use kv::local::LocalKv;
use session::{LocalSession, SqlNode};

use super::support::{connect, local, node, rows, spilling};

async fn run(session: &mut LocalSession, sql: &str) -> String {
    rows(session, sql).await.expect(sql).concat().join(" ")
}

async fn error_code(session: &mut LocalSession, sql: &str) -> &'static str {
    rows(session, sql).await.expect_err(sql).sqlstate.0
}

fn catalog_version(node: &Arc<SqlNode>) -> u64 {
    node.gateway().known_catalog().version
}

async fn garbage_note_count(local: &LocalKv) -> usize {
    let txn = local.client.begin().await.expect("a transaction");
    catalog::garbage::notes(&txn).await.expect("the notes are read").len()
}

#[tokio::test]
async fn local_objects_take_no_catalog_version_and_one_garbage_note() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    let version = catalog_version(&node);

    for sql in [
        "CREATE TEMP TABLE t (id serial PRIMARY KEY, note text DEFAULT 'x')",
        "CREATE TEMP TABLE child (id int REFERENCES t)",
        "INSERT INTO t DEFAULT VALUES",
        "TRUNCATE t, child RESTART IDENTITY",
        "INSERT INTO t DEFAULT VALUES",
        "CREATE INDEX CONCURRENTLY ON t (note)",
        "REINDEX TABLE CONCURRENTLY t",
        "ALTER TABLE t ALTER id TYPE bigint",
        "COMMENT ON TABLE t IS 'scratch'",
        "CREATE TEMP VIEW v AS TABLE t",
        "CREATE TEMP TABLE gone ON COMMIT DROP AS TABLE t",
        "DROP TABLE child",
    ] {
        run(&mut session, sql).await;
        assert_eq!(catalog_version(&node), version, "{sql}");
    }
    assert_eq!(run(&mut session, "SELECT v::text, t::text FROM v, t").await, "(1,x) (1,x)");
    assert_eq!(garbage_note_count(&local).await, 1);

    let in_own_schema = "SELECT (relnamespace = pg_my_temp_schema() AND relnamespace >= 16384)::text FROM pg_class";
    assert_eq!(run(&mut session, &format!("{in_own_schema} WHERE relname IN ('t', 'v')")).await, "true true");
    assert_eq!(run(&mut connect(&node), "SELECT count(*)::text FROM pg_class WHERE relname = 't'").await, "0");

    run(&mut session, "DISCARD TEMP").await;
    assert_eq!(error_code(&mut session, "TABLE t").await, "42P01");
    assert_eq!(catalog_version(&node), version);
}

#[tokio::test]
async fn local_objects_follow_their_transaction_and_outlast_other_changes() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    run(&mut session, "CREATE TEMP TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    run(&mut session, "PREPARE q AS SELECT count(*)::text FROM t WHERE a = 1").await;

    run(&mut session, "BEGIN; DROP TABLE t; CREATE TEMP TABLE u (a int); ROLLBACK").await;
    run(&mut connect(&node), "CREATE TABLE elsewhere (a int)").await;
    assert_eq!(run(&mut session, "EXECUTE q").await, "1");
    assert_eq!(error_code(&mut session, "TABLE u").await, "42P01");

    run(&mut session, "BEGIN; CREATE TABLE kept (a int); TRUNCATE t; SAVEPOINT s; DROP TABLE t").await;
    run(&mut session, "ROLLBACK TO s; COMMIT").await;
    assert_eq!(run(&mut session, "EXECUTE q").await, "0");
    assert_eq!(run(&mut connect(&node), "SELECT count(*)::text FROM kept").await, "0");

    // A plan that names the table's storage must not survive a change that has no catalog version.
    for expected in ["1", "2"] {
        run(&mut session, "TRUNCATE t").await;
        run(&mut session, &format!("INSERT INTO t VALUES ({expected})")).await;
        assert_eq!(run(&mut session, "SELECT a::text FROM t").await, expected);
    }
}

#[tokio::test]
async fn an_object_that_names_a_permanent_one_is_published_with_what_it_needs() {
    let local = local();
    let first_node = node(&local).await;
    let mut session = connect(&first_node);
    let mut other = connect(&first_node);
    run(&mut other, "CREATE TABLE p (a int); INSERT INTO p VALUES (1); CREATE ROLE reader").await;

    run(&mut session, "CREATE TEMP TABLE t (id serial); INSERT INTO t DEFAULT VALUES").await;
    run(&mut session, "CREATE TEMP TABLE apart (a int)").await;
    run(&mut session, "CREATE TEMP VIEW v AS SELECT a, id FROM p, t").await;
    let names = "SELECT relname::text FROM pg_class WHERE relpersistence = 't' ORDER BY 1";
    assert_eq!(run(&mut other, names).await, "t t_id_seq v");

    assert_eq!(error_code(&mut other, "DROP TABLE p").await, "2BP01");
    run(&mut other, "ALTER TABLE p RENAME TO q").await;
    run(&mut session, "INSERT INTO t DEFAULT VALUES").await;
    assert_eq!(run(&mut session, "SELECT v::text FROM v ORDER BY id").await, "(1,1) (1,2)");

    run(&mut session, "GRANT SELECT ON apart TO reader").await;
    assert_eq!(error_code(&mut other, "DROP ROLE reader").await, "2BP01");

    run(&mut session, "DISCARD TEMP").await;
    assert_eq!(run(&mut other, "SELECT count(*)::text FROM pg_namespace WHERE nspname ~ 'temp'").await, "0");
    run(&mut other, "DROP TABLE q; DROP ROLE reader").await;
}

#[tokio::test]
async fn a_function_is_published_beside_an_overload_that_is_published_already() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE TYPE mood AS ENUM ('glad'); CREATE TABLE p (a int); INSERT INTO p VALUES (1)").await;
    run(&mut session, "CREATE FUNCTION pg_temp.f(int) RETURNS text RETURN 'number'").await;
    run(&mut session, "CREATE FUNCTION pg_temp.f(mood) RETURNS text RETURN 'mood'").await;

    run(&mut session, "CREATE TEMP VIEW v AS SELECT pg_temp.f(a) FROM p").await;
    assert_eq!(run(&mut session, "TABLE v").await, "number");
}

#[tokio::test]
async fn discard_temp_is_part_of_an_implicit_transaction() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE TEMP TABLE t (a int)").await;

    assert_eq!(error_code(&mut session, "INSERT INTO t VALUES (1); DISCARD TEMP; SELECT 1 / 0").await, "22012");
    assert_eq!(run(&mut session, "SELECT count(*)::text FROM t").await, "0");
}

#[tokio::test]
async fn another_sessions_cascade_writes_no_garbage_note_for_a_temporary_table() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    run(&mut session, "CREATE TYPE pair AS (a int, b int)").await;
    run(&mut session, "CREATE TEMP TABLE first (a int); CREATE TEMP TABLE typed OF pair").await;

    run(&mut connect(&node), "DROP TYPE pair CASCADE").await;
    assert_eq!(error_code(&mut session, "TABLE typed").await, "42P01");
    assert_eq!(garbage_note_count(&local).await, 1, "only the block has a note");
}

#[tokio::test]
async fn on_commit_delete_rows_changes_no_catalog() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    run(&mut session, "CREATE TYPE mood AS ENUM ('glad')").await;
    run(&mut session, "CREATE TEMP TABLE t (a int PRIMARY KEY, b mood UNIQUE) ON COMMIT DELETE ROWS").await;

    let version = catalog_version(&node);
    for _ in 0..2 {
        run(&mut session, "BEGIN; INSERT INTO t VALUES (1, 'glad'); UPDATE t SET a = 2").await;
        assert_eq!(run(&mut session, "SELECT t::text FROM t").await, "(2,glad)");
        run(&mut session, "COMMIT").await;
        assert_eq!(run(&mut session, "SELECT count(*)::text FROM t").await, "0");
    }
    assert_eq!(catalog_version(&node), version);
}

#[tokio::test]
async fn on_commit_delete_rows_also_deletes_spilled_rows() {
    let local = spilling();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE TEMP TABLE t (a int PRIMARY KEY) ON COMMIT DELETE ROWS").await;
    run(&mut session, "BEGIN; INSERT INTO t SELECT generate_series(1, 2000); COMMIT").await;
    assert_eq!(run(&mut session, "SELECT count(*)::text FROM t").await, "0");
}

#[tokio::test]
async fn refresh_concurrently_writes_only_the_rows_that_differ() {
    const REFRESH: &str = "REFRESH MATERIALIZED VIEW CONCURRENTLY m";
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    run(&mut session, "CREATE TABLE t (k int, v numeric)").await;
    run(&mut session, "INSERT INTO t VALUES (1, NULL), (2, 1.0), (3, 3), (NULL, 0)").await;
    run(&mut session, "CREATE MATERIALIZED VIEW m AS TABLE t").await;
    assert_eq!(error_code(&mut session, REFRESH).await, "55000");
    run(&mut session, "CREATE UNIQUE INDEX ON m (k)").await;

    let version = catalog_version(&node);
    let old_xmin = run(&mut session, "SELECT xmin::text FROM m WHERE k = 1").await;
    run(&mut session, "UPDATE t SET v = 1.00 WHERE k = 2; UPDATE t SET k = NULL, v = 0 WHERE k = 3").await;
    run(&mut session, REFRESH).await;
    assert_eq!(run(&mut session, "SELECT m::text FROM m ORDER BY k").await, "(1,) (2,1.00) (,0) (,0)");
    assert_eq!(run(&mut session, &format!("SELECT k::text FROM m WHERE xmin::text = '{old_xmin}'")).await, "1");
    assert_eq!(catalog_version(&node), version);
    assert_eq!(error_code(&mut session, "DELETE FROM m").await, "42809");

    run(&mut session, "INSERT INTO t VALUES (2, 1.00)").await;
    assert_eq!(error_code(&mut session, REFRESH).await, "21000");
    run(&mut session, "DELETE FROM t WHERE k = 2; INSERT INTO t VALUES (1, 5)").await;
    assert_eq!(error_code(&mut session, REFRESH).await, "23505");
}

#[tokio::test]
async fn rollback_to_after_truncate_moves_no_rows() {
    const SUMMARY: &str = "SELECT pg_relation_filenode('t')::text, count(*)::text FROM t";
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE TABLE t (a int PRIMARY KEY)").await;
    run(&mut session, "BEGIN; TRUNCATE t; INSERT INTO t SELECT generate_series(1, 2000)").await;

    let before = run(&mut session, SUMMARY).await;
    let note_count = garbage_note_count(&local).await;
    run(&mut session, "SAVEPOINT s; INSERT INTO t VALUES (0); ROLLBACK TO s").await;
    assert_eq!(run(&mut session, SUMMARY).await, before);
    assert_eq!(garbage_note_count(&local).await, note_count, "no copy of the table was loaded");
}

#[tokio::test]
async fn a_temporary_schema_is_not_renamed_or_commented() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE TEMP TABLE t (a int)").await;

    let schema = run(&mut session, "SELECT pg_my_temp_schema()::regnamespace::text").await;
    assert_eq!(error_code(&mut session, &format!("ALTER SCHEMA {schema} RENAME TO lasting")).await, "0A000");
    assert_eq!(error_code(&mut session, &format!("COMMENT ON SCHEMA {schema} IS 'mine'")).await, "0A000");
}
