//! Checks that indexes match their tables (no missing and no dangling entry) and that unique constraints hold, after
//! random statements of several sessions and after CREATE INDEX with concurrent writers.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use catalog::{error::SqlState, store};
use kv::ScanOptions;
use proptest::prelude::*;
use table::{
    codec::{IndexCodec, TableCodec},
    write::expression_indexes,
};

use super::support::{
    connect, local, node, planted_node,
    random::{SESSIONS, SessionStatement, play, run, search},
};

/// Number of random statement sequences to run.
const RUNS: u32 = 10;

const TABLE: &str = "CREATE TABLE r (k int PRIMARY KEY, a int UNIQUE, b int, c text)";
/// A table with deferrable unique constraints: duplicates are allowed until the end of the statement or transaction.
const LATE: &str = "CREATE TABLE s (k int PRIMARY KEY DEFERRABLE, a int UNIQUE DEFERRABLE INITIALLY DEFERRED, b int,
    UNIQUE NULLS NOT DISTINCT (b, a) DEFERRABLE)";
const INDEXES: [&str; 6] = [
    "CREATE INDEX r_b ON r (b DESC, c)",
    "CREATE UNIQUE INDEX r_c ON r (c, a) NULLS NOT DISTINCT",
    "CREATE INDEX r_terms ON r USING gin ((ARRAY[a, b]))",
    "CREATE INDEX r_some ON r (length(c)) WHERE b > 2",
    "CREATE UNIQUE INDEX r_included ON r (a) INCLUDE (c, b)",
    "CREATE INDEX r_some_included ON r (b) INCLUDE (c) WHERE a > 2",
];

async fn pairs(txn: &kv::Txn, range: proto::KeyRange) -> BTreeMap<Bytes, Bytes> {
    let mut scan = txn.scan(ScanOptions { range, ..Default::default() });
    let mut found = BTreeMap::new();
    while let Some(page) = scan.next_page().await.expect("a page") {
        found.extend(page.rows);
    }
    found
}

/// Describes the first mismatch between an index and its table, if there is one.
async fn disagreement(local: &kv::local::LocalKv) -> Option<String> {
    let txn = local.client.begin().await.expect("a snapshot");
    let catalog = store::load(&txn, catalog::database::FIRST).await.expect("the catalog");
    for table in catalog.tables() {
        let codec = TableCodec::new(table);
        let rows = pairs(&txn, table.rows()).await;
        let on_expressions = expression_indexes::of(table).into_iter().map(|index| (*index).clone());
        for index in table.indexes.iter().map(|index| IndexCodec::new(table, index)).chain(on_expressions) {
            let of_row = |(key, value): (&Bytes, &Bytes)| {
                index
                    .entries(&codec.decode(key, value).expect("a row"), key, &*table::expression::DEFAULT_SETTINGS)
                    .expect("entries")
            };
            let all: Vec<_> = rows.iter().flat_map(of_row).map(|entry| (entry.key, entry.value)).collect();
            let expected: BTreeMap<Bytes, Bytes> = all.iter().cloned().collect();
            let stored = pairs(&txn, index.form().range()).await;

            if expected.len() != all.len() {
                return Some(format!("two rows share an entry of {}", index.descriptor.name));
            }
            if let Some(shared) = shared(&index, &stored) {
                return Some(shared);
            }
            // A concurrent build that has failed leaves an invalid index, which may lack entries.
            let is_subset = stored.iter().all(|(key, value)| expected.get(key) == Some(value));
            if !is_subset || (stored.len() < expected.len() && table.is_valid_index(index.descriptor.id)) {
                let name = &index.descriptor.name;
                return Some(format!("{name} has {} entries for {} rows, or others", stored.len(), rows.len()));
            }
        }
    }
    None
}

/// Describes a duplicate value in a unique index, if there is one.
fn shared(index: &IndexCodec, entries: &BTreeMap<Bytes, Bytes>) -> Option<String> {
    let values = entries.keys().map(|key| index.values(key).expect("an entry"));
    let values =
        values.filter(|values| !index.descriptor.nulls_distinct || !values.iter().any(catalog::types::Datum::is_null));
    let values: Vec<_> = values.collect();
    let again = values.windows(2).find(|two| two[0] == two[1]).filter(|_| index.descriptor.unique)?;
    Some(format!("two rows share {:?} in {}", again[0], index.descriptor.name))
}

/// Generates a random statement on the table with deferrable constraints, for a random session.
fn late_statement() -> impl Strategy<Value = SessionStatement> {
    let text = (0u8..12, 0i32..12, 0i32..12, 0i32..5).prop_map(|(kind, k, a, b)| {
        let a = if a == 0 { "NULL".to_owned() } else { a.to_string() };
        match kind {
            0..3 => format!("INSERT INTO s VALUES ({k}, {a}, {b})"),
            3 => format!("INSERT INTO s VALUES ({k}, {a}, NULL), ({b}, {k}, {k})"),
            4 => format!("UPDATE s SET a = {a} WHERE k = {k}"),
            5 => format!("UPDATE s SET a = {k} - a, b = {b} WHERE b = {b}"),
            6 => "UPDATE s SET k = 11 - k".to_owned(),
            7 => format!("UPDATE s SET k = k + 1, a = a + 1 WHERE k >= {k}"),
            8 => format!("UPDATE s SET k = {k} WHERE a = {a}"),
            9 => format!("INSERT INTO s SELECT k + 1, a + {b}, b FROM s WHERE k = {k}"),
            10 => format!("DELETE FROM s WHERE a = {a} OR k = {k}"),
            _ => format!("DELETE FROM s WHERE k = {k}"),
        }
    });

    let other = prop::sample::select(vec![
        "BEGIN",
        "BEGIN",
        "BEGIN ISOLATION LEVEL REPEATABLE READ",
        "BEGIN ISOLATION LEVEL SERIALIZABLE",
        "COMMIT",
        "COMMIT",
        "COMMIT",
        "ROLLBACK",
        "SAVEPOINT s",
        "ROLLBACK TO s",
        "SET CONSTRAINTS ALL DEFERRED",
        "SET CONSTRAINTS ALL IMMEDIATE",
        "TRUNCATE s",
        "ALTER TABLE s DROP CONSTRAINT s_b_a_key",
        "ALTER TABLE s ADD UNIQUE NULLS NOT DISTINCT (b, a) DEFERRABLE",
    ]);
    (0..SESSIONS, prop_oneof![4 => text, 3 => other.prop_map(str::to_owned)])
}

/// Generates a random statement on the table `r`, for a random session.
fn statement() -> impl Strategy<Value = SessionStatement> {
    let text = (0u8..9, 0i32..12, 0i32..12, 0i32..6, 0u8..5).prop_map(|(kind, k, a, b, c)| {
        let c = if c == 0 { "NULL".to_owned() } else { format!("'{}'", "x".repeat(c.into())) };
        let a = if a == 0 { "NULL".to_owned() } else { a.to_string() };
        match kind {
            0 | 1 => format!("INSERT INTO r VALUES ({k}, {a}, {b}, {c})"),
            2 => format!("INSERT INTO r VALUES ({k}, {a}, {b}, {c}) ON CONFLICT (a) DO UPDATE SET k = {b}, c = {c}"),
            3 => format!("INSERT INTO r VALUES ({k}, {a}, {b}, {c}), ({b}, {k}, {k}, {c}) ON CONFLICT DO NOTHING"),
            4 => format!("UPDATE r SET a = {a}, c = {c} WHERE k = {k}"),
            5 => format!("UPDATE r SET b = b + 1, k = k + {b} WHERE b = {b}"),
            6 => format!("UPDATE r SET c = {c} WHERE a = {a}"),
            7 => format!("DELETE FROM r WHERE a = {a} OR k = {k}"),
            _ => format!("DELETE FROM r WHERE k = {k}"),
        }
    });

    let other = prop::sample::select(vec![
        "BEGIN",
        "BEGIN",
        "COMMIT",
        "COMMIT",
        "ROLLBACK",
        "SAVEPOINT s",
        "ROLLBACK TO s",
        "DROP INDEX IF EXISTS r_b",
        INDEXES[0],
        "CREATE INDEX CONCURRENTLY r_b ON r (b DESC, c) INCLUDE (a)",
        "DROP INDEX IF EXISTS r_terms",
        "CREATE INDEX CONCURRENTLY r_terms ON r USING gin ((ARRAY[a, b]))",
        "TRUNCATE r",
    ]);
    let any = prop_oneof![6 => text, 2 => other.prop_map(str::to_owned)];
    (0..SESSIONS, any)
}

async fn agrees_after(statements: &[SessionStatement], plant: catalog::planted::PlantedSlot) -> Option<String> {
    let local = local();
    let node = planted_node(&local, plant).await;
    match play(&node, [TABLE, LATE].into_iter().chain(INDEXES), statements).await {
        None => disagreement(&local).await,
        fault => fault,
    }
}

/// Runs random statements on a gateway. The error describes the fault that they found.
fn find_fault(statement: impl Strategy<Value = SessionStatement>) -> Result<(), String> {
    let plant = catalog::planted::PlantedSlot::default();
    search(RUNS, statement, async |statements| agrees_after(&statements, plant).await)
}

#[test]
fn indexes_agree_with_their_tables() {
    find_fault(statement()).expect("they agree");
}

#[test]
fn values_are_not_shared_in_the_end() {
    find_fault(late_statement()).expect("they are not");
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_forgotten_entry_is_found() {
    let plant = catalog::planted::PlantedSlot::of(catalog::planted::Planted::ForgetEntry);
    let check = async |statements: Vec<SessionStatement>| agrees_after(&statements, plant).await;

    // Nobody reads the statements that find it.
    let max_shrink_iters = 0;
    crate::support::random::search_and_shrink(RUNS, max_shrink_iters, statement(), check).expect_err("it is found");
}

#[tokio::test]
async fn an_index_is_built_under_writers() {
    let local = local();
    let node = node(&local).await;
    let mut maker = connect(&node);
    run(&mut maker, "CREATE TABLE w (k int PRIMARY KEY, v int, n int)").await.expect("a table");
    run(&mut maker, "INSERT INTO w SELECT g, g, 0 FROM generate_series(1, 2500) AS g").await.expect("rows");

    let done = std::cell::Cell::new(false);
    let write = async |offset: i32| {
        let mut session = connect(&node);
        let mut written = 0;
        while !done.get() {
            let k = (written * 37 + offset) % 3000;
            let sql = match written % 4 {
                0 => format!("UPDATE w SET v = v + 10000, n = n + 1 WHERE k = {k}"),
                1 => format!("DELETE FROM w WHERE k = {}", k + 1),
                2 => format!("INSERT INTO w VALUES ({}, {}, 1)", k + 1, 100_000 + written * 10 + offset),
                _ => format!("UPDATE w SET k = k + 10000 WHERE k = {k}"),
            };
            let _ = run(&mut session, &sql).await;
            written += 1;
            tokio::task::yield_now().await;
        }
        written
    };

    let make = async {
        run(&mut maker, "CREATE INDEX w_n ON w (n)").await.expect("an index");
        run(&mut maker, "CREATE UNIQUE INDEX w_v ON w (v)").await.expect("a unique index");
        run(&mut maker, "CREATE UNIQUE INDEX CONCURRENTLY ON w (v) WHERE n >= 0").await.expect("a partial index");
        done.set(true);
    };

    let ((), one, two) = futures::join!(make, write(1), write(2));
    assert!(one + two > 0);
    assert_eq!(disagreement(&local).await, None);
}

/// How long a test waits for the entries of an aborted index build to be deleted. The server delays that deletion on
/// purpose.
const GARBAGE_MAX: Duration = Duration::from_secs(60);

/// Counts the committed entries of all secondary indexes of a table's storage.
async fn entries(local: &kv::local::LocalKv, storage_id: u64) -> usize {
    let range = proto::KeyRange::new(
        proto::keyspace::index_prefix(proto::keyspace::SQL_KEYSPACE, storage_id, 1),
        proto::keyspace::table_range(proto::keyspace::SQL_KEYSPACE, storage_id).end,
    );
    pairs(&local.client.begin().await.expect("a snapshot"), range).await.len()
}

#[allow(clippy::disallowed_methods, reason = "threads of the real runtime do the work that is waited for")]
async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let waited = async {
        while !is_so().await {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(GARBAGE_MAX, waited).await.expect(what);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_build_that_ends_early_leaves_nothing() {
    let local = local();
    let node = node(&local).await;
    let mut maker = connect(&node);
    let mut other = connect(&node);
    run(&mut maker, "CREATE TABLE t (k int PRIMARY KEY, v int, s text)").await.expect("a table");
    let rows = "INSERT INTO t SELECT g, g, repeat('x', 200) || g FROM generate_series(1, 200000) AS g";
    run(&mut maker, rows).await.expect("rows");
    let txn = local.client.begin().await.expect("a snapshot");
    let storage_id = store::load(&txn, catalog::database::FIRST)
        .await
        .expect("the catalog")
        .table("public", "t")
        .expect("the table")
        .storage_id;

    for build in
        ["CREATE INDEX t_s ON t (s, v)", "CREATE UNIQUE INDEX t_s ON t (s)", "CREATE INDEX CONCURRENTLY t_s ON t (s)"]
    {
        run(&mut maker, "SET statement_timeout = '20ms'").await.expect("a setting");
        assert_eq!(run(&mut maker, build).await.expect_err(build).sqlstate, SqlState::QUERY_CANCELED);
        run(&mut maker, "SET statement_timeout = 0").await.expect("a setting");
        if build.contains("CONCURRENTLY") {
            // The build leaves an invalid index, unless it was cancelled before its first step.
            run(&mut maker, "DROP INDEX IF EXISTS t_s").await.expect("it is dropped");
        }
        let count_indexes = "SELECT count(*) FROM pg_class WHERE relname = 't_s'";
        assert_eq!(run(&mut other, count_indexes).await.expect("an answer"), Some(0), "{build}");
        run(&mut other, "UPDATE t SET s = 'y' WHERE k = 1").await.expect("nobody keeps writers off");
    }

    run(&mut maker, "SET statement_timeout = '20ms'").await.expect("a setting");
    let late = run(&mut maker, "CREATE INDEX t_s ON t (s)").await.expect_err("it takes longer");
    assert!(late.to_string().contains("statement timeout"), "{late}");
    // The entries of the dropped invalid index stay for as long as the past does.
    local.pd.set_safe_point(local.client.timestamp().await.expect("a timestamp"));
    until("the entries are gone", async || entries(&local, storage_id).await == 0).await;

    run(&mut maker, "SET statement_timeout = 0").await.expect("a setting");
    run(&mut maker, "CREATE INDEX t_s ON t (s)").await.expect("it is built in the end");
    assert_eq!(disagreement(&local).await, None);
}

#[tokio::test]
async fn an_older_snapshot_uses_a_new_index_only_of_an_unchanged_table() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    for sql in [
        "CREATE TABLE t (k int PRIMARY KEY, v int)",
        "INSERT INTO t VALUES (1, 7)",
        "BEGIN ISOLATION LEVEL REPEATABLE READ",
    ] {
        run(&mut session, sql).await.expect(sql);
    }

    assert_eq!(run(&mut session, "SELECT k FROM t WHERE v = 7").await.expect("a row"), Some(1));
    run(&mut session, "CREATE INDEX t_v ON t (v)").await.expect("an index");
    assert_eq!(run(&mut session, "SELECT k FROM t WHERE v = 7").await.expect("a row"), Some(1));

    for sql in ["ROLLBACK", "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT k FROM t"] {
        run(&mut session, sql).await.expect(sql);
    }
    run(&mut connect(&node), "UPDATE t SET v = 8").await.expect("a change behind the snapshot");
    run(&mut session, "CREATE INDEX t_v ON t (v)").await.expect("an index");
    assert_eq!(run(&mut session, "SELECT k FROM t WHERE v = 7").await.expect("the row without its entry"), Some(1));
    run(&mut session, "ROLLBACK").await.expect("an end");

    for sql in ["BEGIN ISOLATION LEVEL REPEATABLE READ", "CREATE INDEX t_v ON t (v)"] {
        run(&mut session, sql).await.expect(sql);
    }
    assert_eq!(run(&mut session, "SELECT k FROM t WHERE v = 8").await.expect("a row"), Some(1));
}

/// Simulates a gateway that dies after committing a schema change, which releases the table lock, but before publishing
/// it. The next holder of the lock must see the change anyway.
#[tokio::test]
async fn the_next_holder_of_a_table_lock_knows_a_change_that_was_never_published() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE TABLE t (k int PRIMARY KEY)").await.expect("a table");

    let txn = local.client.begin().await.expect("a transaction");
    let catalog = store::load(&txn, catalog::database::FIRST).await.expect("the catalog");
    let mut table = catalog::TableDescriptor::clone(catalog.tables().next().expect("the table"));
    (table.columns[0].name, table.version) = ("renamed".to_owned(), table.version + 1);
    let changes = catalog::changes::CatalogChanges { put: vec![table.into()], ..Default::default() };
    store::write((&local.client, &txn), &catalog, &changes, None).await.expect("the change fits");
    store::commit(&txn).await.expect("the change is committed");

    let counted = run(&mut session, "BEGIN; LOCK t; SELECT count(renamed) FROM t").await;
    assert_eq!(counted.expect("the column has its new name"), Some(0));
}
