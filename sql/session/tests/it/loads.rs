//! Checks large COPY and INSERT … SELECT statements on tables with rows, foreign keys, sequences and partitions.

use catalog::error::{SqlResult, SqlState};
use session::{LocalSession, Step};

use super::support::{connect, local, local_with, node, rows};

const PARENT: &str = "CREATE TABLE p (id bigint PRIMARY KEY); INSERT INTO p SELECT generate_series(0, 9)";

/// Runs each statement on its own, and returns the values of the last.
async fn run(session: &mut LocalSession, script: &str) -> String {
    let mut last = String::new();
    for sql in script.split(';') {
        last = rows(session, sql).await.expect(sql).concat().join(" ");
    }
    last
}

async fn copy(session: &mut LocalSession, sql: &str, data: String) -> SqlResult<()> {
    session.simple(sql).await?;
    while let Some(step) = session.next().await? {
        if matches!(step, Step::CopyIn(_)) {
            session.copy_data(data.clone().into()).await?;
            session.copy_done().await?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn the_earliest_orphan_fails_the_whole_load() {
    let local = local();
    let session = &mut connect(&node(&local).await);
    run(session, PARENT).await;
    run(session, "CREATE TABLE c (id int PRIMARY KEY, up int REFERENCES c, p int REFERENCES p)").await;
    // The first round loads files, and the second runs. All rows reference the last one.
    for before in [0, 9000] {
        let insert = |parent: &str| {
            format!("INSERT INTO c SELECT {before} + g, {before} + 9000, {parent} FROM generate_series(1, 9000) g")
        };
        let error = rows(session, &insert("CASE g WHEN 5 THEN 77 WHEN 8500 THEN 66 ELSE 1 END")).await.unwrap_err();
        assert_eq!(error.detail.as_deref(), Some("Key (p)=(77) is not present in table \"p\"."));
        assert_eq!(run(session, "SELECT count(*)::text FROM c").await, before.to_string());
        run(session, &insert("nullif(g % 11, 10)")).await;
    }
    assert_eq!(run(session, "SELECT count(*)::text FROM c").await, "18000");
}

#[tokio::test]
async fn copy_in_a_block_locks_parents_and_names_the_line_of_a_duplicate() {
    for (flush_keys, is_sorted) in [(4000, true), (48_000, false)] {
        let local = local_with(kv::ClientConfig { flush_keys, ..kv::ClientConfig::default() });
        Box::pin(check_copy_in_a_block(&local)).await;
        assert_eq!(local.sorted_requests() > 0, is_sorted);
    }
}

async fn check_copy_in_a_block(local: &kv::local::LocalKv) {
    let node = node(local).await;
    let session = &mut connect(&node);
    let other = &mut connect(&node);
    run(session, PARENT).await;
    run(session, "CREATE TABLE c (id serial PRIMARY KEY, u int UNIQUE, p int REFERENCES p)").await;
    run(session, "INSERT INTO c (u) VALUES (7000); BEGIN").await;
    let lines = |first: i32| String::from_iter((first..first + 5000).map(|u| format!("{u}\t3\n")));
    copy(session, "COPY c (u, p) FROM STDIN", lines(1)).await.unwrap();
    assert_eq!(run(other, "SELECT id::text FROM p WHERE id IN (3, 4) FOR UPDATE SKIP LOCKED").await, "4");
    run(session, "SAVEPOINT s").await;
    let error = copy(session, "COPY c (u, p) FROM STDIN", lines(5001)).await.unwrap_err();
    assert_eq!((error.sqlstate, error.place.as_deref()), (SqlState::UNIQUE_VIOLATION, Some("COPY c, line 2000")));
    assert_eq!(run(session, "ROLLBACK TO s; COMMIT; SELECT count(*)::text, max(id)::text FROM c").await, "5001 5001");
}

#[tokio::test]
async fn a_deferred_key_waits_for_the_commit_and_match_full_holds() {
    let local = local();
    let session = &mut connect(&node(&local).await);
    let schema = "CREATE TABLE p (a int, b int, UNIQUE (a, b));
        CREATE TABLE c (a int, b int, FOREIGN KEY (a, b) REFERENCES p (a, b) MATCH FULL INITIALLY DEFERRED)";
    let insert = |values: &str| format!("INSERT INTO c SELECT {values} FROM generate_series(1, 4100) g");
    run(session, &format!("{schema}; BEGIN; {}; INSERT INTO p VALUES (1, 2); COMMIT", insert("1, 2"))).await;
    run(session, &insert("NULL, NULL")).await;
    let error = rows(session, &insert("1, CASE WHEN g <> 9 THEN 2 END")).await.unwrap_err();
    assert_eq!(error.sqlstate, SqlState::FOREIGN_KEY_VIOLATION);
}

#[tokio::test]
async fn partitions_with_and_without_a_writer_get_their_rows_and_leave_no_gap() {
    let local = local();
    let session = &mut connect(&node(&local).await);
    run(session, PARENT).await;
    let script = "CREATE TABLE c (id serial PRIMARY KEY, p int REFERENCES p) PARTITION BY RANGE (id);
        CREATE TABLE few PARTITION OF c FOR VALUES FROM (1) TO (10);
        CREATE TABLE early PARTITION OF c FOR VALUES FROM (10) TO (5000);
        CREATE TABLE late PARTITION OF c DEFAULT;
        INSERT INTO c (p) SELECT g % 10 FROM generate_series(1, 17000) g;
        SELECT count(*)::text, currval('c_id_seq')::text, nextval('c_id_seq')::text FROM c";
    assert_eq!(run(session, script).await, "17000 17000 17001");
    let error = rows(session, "INSERT INTO c (p) SELECT g / 500 FROM generate_series(1, 5000) g").await.unwrap_err();
    assert_eq!(error.sqlstate, SqlState::FOREIGN_KEY_VIOLATION);
}

#[tokio::test]
async fn a_small_load_leaves_no_lock_after_a_rollback_to_a_savepoint() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    let other = &mut connect(&node);
    run(session, PARENT).await;
    run(session, "BEGIN; SAVEPOINT s; INSERT INTO p SELECT generate_series(10, 4200)").await;
    copy(session, "COPY p FROM STDIN", String::from_iter((5000..9200).map(|id| format!("{id}\n")))).await.unwrap();
    run(session, "ROLLBACK TO s").await;
    assert_eq!(local.sorted_requests(), 0);
    run(other, "SET lock_timeout = '5s'; INSERT INTO p VALUES (10), (4000), (5000), (9000)").await;
    assert_eq!(run(session, "COMMIT; SELECT count(*)::text FROM p").await, "14");
}

#[tokio::test]
async fn a_nested_domain_is_checked_in_the_session() {
    let local = local();
    let session = &mut connect(&node(&local).await);
    run(session, "CREATE DOMAIN d AS int CHECK (VALUE = 1 OR pg_backend_pid() = 0); CREATE TYPE r AS (a d)").await;
    run(session, "CREATE DOMAIN ds AS d[]; CREATE TYPE span AS RANGE (subtype = d)").await;
    run(session, "CREATE TABLE t (list d[], pair r, pairs r[], named ds, span span)").await;
    run(session, "CREATE ROLE ann; GRANT ALL ON t TO ann; SET ROLE ann").await;

    for (column, value) in [("list", "{N}"), ("pair", "(N)"), ("pairs", "{(N)}"), ("named", "{N}"), ("span", "[N,)")] {
        let sql = format!("COPY t ({column}) FROM STDIN");
        copy(session, &sql, value.replace('N', "1")).await.unwrap();
        let error = copy(session, &sql, value.replace('N', "9")).await.unwrap_err();
        assert_eq!(error.sqlstate, SqlState::CHECK_VIOLATION, "{column}");
    }
    assert_eq!(run(session, "SELECT count(*)::text FROM t").await, "5");
}
