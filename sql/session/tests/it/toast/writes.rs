//! Checks that each way to write a row stores, keeps and frees the chunks of its long values.

use bytes::Bytes;
use kv::{ScanOptions, local::LocalKv};
use proto::{
    KeyRange,
    keyspace::{SQL_KEYSPACE, TOAST_INDEX, index_prefix, split_prefix},
};
use session::LocalSession;

use crate::support::{connect, local, node, rows};

struct Database {
    local: LocalKv,
    session: LocalSession,
}

impl Database {
    async fn with(script: &str) -> Database {
        let local = local();
        let session = connect(&node(&local).await);
        let mut database = Database { local, session };
        database.run(script).await;
        database
    }

    /// Runs statements, and returns the values of the last one, which must be of type text.
    async fn run(&mut self, script: &str) -> Vec<String> {
        let mut values = Vec::new();
        for sql in script.split(';') {
            values = rows(&mut self.session, sql).await.expect(sql).concat();
        }
        values
    }

    async fn faults(&mut self, table: &str) -> Vec<String> {
        self.run(&format!("SELECT kind FROM flaredb.check_table('{table}') ORDER BY 1")).await
    }

    /// Returns the keys of the chunks of all tables.
    async fn chunk_keys(&self) -> Vec<Bytes> {
        let txn = self.local.client.begin().await.expect("a transaction");
        let range = KeyRange::new(index_prefix(SQL_KEYSPACE, 0, 0), index_prefix(SQL_KEYSPACE + 1, 0, 0));
        let mut scan = txn.scan(ScanOptions { range, ..Default::default() });
        let mut keys = Vec::new();
        while let Some(page) = scan.next_page().await.expect("a page") {
            keys.extend(page.rows.into_iter().map(|(key, _)| key));
        }
        keys.retain(|key| {
            split_prefix(key).is_some_and(|(_, _, index, rest)| index == TOAST_INDEX && rest.len() == 20)
        });
        keys
    }
}

#[tokio::test]
async fn an_update_rewrites_only_the_long_values_that_it_changes() {
    let mut database = Database::with(
        "CREATE TABLE d (id int PRIMARY KEY, n int, v text); CREATE INDEX ON d (n);
        INSERT INTO d VALUES (1, 0, repeat('x', 5000000))",
    )
    .await;
    let original_keys = database.chunk_keys().await;
    assert_eq!(original_keys.len(), 20);

    for update in [
        "UPDATE d SET n = n + 1 WHERE id = 1",
        "UPDATE d SET n = length(v)",
        "UPDATE d SET v = repeat('x', 5000000)",
        "UPDATE d SET id = 2",
        "INSERT INTO d VALUES (2, 0, repeat('y', 9000)) ON CONFLICT (id) DO UPDATE SET n = 7",
        "BEGIN; SAVEPOINT s; UPDATE d SET v = repeat('z', 9000); ROLLBACK TO s; COMMIT",
    ] {
        database.run(update).await;
        assert_eq!(database.chunk_keys().await, original_keys, "{update}");
    }
    let intact_rows = "SELECT id::text, n::text FROM d WHERE v = repeat('x', 5000000)";
    assert_eq!(database.run(intact_rows).await, ["2", "7"]);

    for (update, chunk_count) in [
        ("UPDATE d SET v = repeat('y', 8193)", 1),
        ("UPDATE d SET v = repeat('y', 8192)", 0),
        ("UPDATE d SET v = repeat('y', 262145)", 2),
        ("ALTER TABLE d DROP v; UPDATE d SET n = 0", 0),
    ] {
        database.run(update).await;
        assert_eq!(database.chunk_keys().await.len(), chunk_count, "{update}");
        assert!(database.faults("d").await.is_empty());
    }
}

#[tokio::test]
async fn a_wide_row_moves_its_largest_values_out() {
    let columns = Vec::from_iter((0..10).map(|number| format!("repeat('{number}', 8000) AS c{number}"))).join(", ");
    let mut database = Database::with(&format!("CREATE TABLE w AS SELECT {columns}")).await;
    assert_eq!(database.chunk_keys().await.len(), 2);
    assert_eq!(database.run("SELECT length(w::text)::text FROM w").await, ["80011"]);
}

#[tokio::test]
async fn each_path_keeps_rows_and_chunks_together() {
    let mut database = Database::with(
        "CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p VALUES (1), (2);
        CREATE TABLE d (id int PRIMARY KEY, n int, p int REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE,
            v text CHECK (v <> ''), b bytea, size int GENERATED ALWAYS AS (length(v)) STORED) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF d FOR VALUES FROM (0) TO (1000); CREATE TABLE high PARTITION OF d DEFAULT;
        INSERT INTO d SELECT i, 0, 1 + i % 2, repeat('v', 9000 + i), convert_to(repeat('b', 9000 + i), 'UTF8')
            FROM generate_series(1, 200) i",
    )
    .await;

    for (statement, row_count) in [
        ("CREATE INDEX ON low USING hash (v); CREATE INDEX CONCURRENTLY ON low USING hash (b)", "200"),
        ("CREATE INDEX ON d ((n + length(v))); UPDATE d SET n = n + 1", "200"),
        ("UPDATE d SET id = id + 1000 WHERE id > 190", "200"),
        ("UPDATE p SET id = 3 WHERE id = 2", "200"),
        ("ALTER TABLE d ALTER n TYPE bigint; REINDEX TABLE low", "200"),
        ("DELETE FROM p WHERE id = 1", "100"),
        ("DELETE FROM d WHERE id > 100", "50"),
    ] {
        database.run(statement).await;
        assert!(database.faults("d").await.is_empty(), "{statement}");
        let intact_rows = "SELECT count(*)::text FROM d WHERE v = repeat('v', 9000 + id % 1000) AND length(b) = size";
        assert_eq!(database.run(intact_rows).await, [row_count], "{statement}");
    }
    assert_eq!(database.run("SELECT id::text FROM d WHERE b = convert_to(repeat('b', 9007), 'UTF8')").await, ["7"]);
}

#[tokio::test]
async fn an_exclusion_constraint_checks_rows_with_long_values() {
    let mut database = Database::with(
        "CREATE TABLE d (r int4range, v text); INSERT INTO d VALUES ('[1,5)', repeat('x', 9000));
        ALTER TABLE d ADD EXCLUDE USING gist (r WITH &&); ALTER TABLE d ADD EXCLUDE ((md5(v)) WITH =);
        INSERT INTO d VALUES ('[5,9)', repeat('y', 9000))",
    )
    .await;

    for write in [
        "INSERT INTO d VALUES ('[4,5)', 'short')",
        "INSERT INTO d VALUES ('[20,21)', repeat('x', 9000))",
        "UPDATE d SET r = '[1,6)' WHERE r = '[1,5)'",
    ] {
        assert_eq!(rows(&mut database.session, write).await.expect_err(write).sqlstate.0, "23P01", "{write}");
    }
    assert!(database.faults("d").await.is_empty());
}

#[tokio::test]
async fn a_unique_key_may_be_computed_from_a_long_value() {
    let mut database = Database::with(
        "CREATE TABLE d (n int, v text); CREATE UNIQUE INDEX ON d (md5(v));
        INSERT INTO d VALUES (0, repeat('x', 9000))",
    )
    .await;

    let rows = "INSERT INTO d SELECT 1, repeat(letter, 9000) FROM unnest('{x,y,y}'::text[]) letter";
    assert_eq!(database.run(&format!("{rows} ON CONFLICT DO NOTHING RETURNING left(v, 1)")).await, ["y"]);
    assert_eq!(database.chunk_keys().await.len(), 2);
    assert!(database.faults("d").await.is_empty());
}

#[tokio::test]
async fn a_failing_row_shows_the_start_of_a_kept_value() {
    let mut database = Database::with(
        "CREATE TABLE d (id int PRIMARY KEY, n int CHECK (n >= 0), v text);
        INSERT INTO d VALUES (1, 0, repeat('x', 9000))",
    )
    .await;

    let detail = format!("Failing row contains (1, -1, {}...).", "x".repeat(64));
    for update in ["UPDATE d SET n = n - 1 WHERE id = 1", "UPDATE d SET n = n - 1"] {
        let error = rows(&mut database.session, update).await.expect_err(update);
        assert_eq!(error.detail.as_ref(), Some(&detail), "{update}");
    }
}

#[tokio::test]
async fn a_written_row_has_the_ctid_that_a_scan_finds() {
    let mut database = Database::with("CREATE TABLE d (n int, v text)").await;
    for write in ["INSERT INTO d VALUES (1, repeat('x', 9000))", "UPDATE d SET n = 2"] {
        let ctid = database.run(&format!("{write} RETURNING ctid::text")).await;
        assert_eq!(database.run("SELECT ctid::text FROM d").await, ctid);
        assert_eq!(database.run("SELECT ctid::text FROM d WHERE v LIKE 'x%'").await, ctid);
    }
}

#[tokio::test]
async fn missing_and_orphaned_chunks_are_found() {
    let mut database = Database::with("CREATE TABLE d (v text); INSERT INTO d VALUES (repeat('x', 9000))").await;
    let key = database.chunk_keys().await.remove(0);
    let txn = database.local.client.begin().await.expect("a transaction");
    txn.put([&key[..key.len() - 1], &[9]].concat(), Bytes::from_static(b"stray")).expect("a write");
    txn.delete(key).expect("a write");
    catalog::store::commit(&txn).await.expect("the damage is committed");

    assert_eq!(database.faults("d").await, ["corrupt_row", "orphaned_chunk"]);
    let error = rows(&mut database.session, "SELECT v FROM d").await.expect_err("the chunk is missing");
    assert_eq!(error.sqlstate, catalog::error::SqlState::DATA_CORRUPTED);
}
