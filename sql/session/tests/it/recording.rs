//! Tests that a change feed has a transaction's changes of published tables in the order of execution, also if the
//! transaction spills its writes.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot,
    store::decoding_notes,
    types::{FormatSettings, text},
};
use proto::{Timestamp, keyspace::split_prefix};
use replication::changes::{self, Assembler, Event};
use session::LocalSession;
use session::SqlNode;
use table::codec::TableCodec;

use super::support::{connect, flushing, local, node, rows, spilling};

/// The start of an interval with at most one transaction that changes the schema, which must be the last.
pub struct Observation {
    client: kv::Client,
    catalog: Arc<CatalogSnapshot>,
    since: Timestamp,
}

impl Observation {
    /// Starts the interval now.
    pub async fn begin(local: &kv::local::LocalKv, node: &SqlNode) -> Self {
        let client = local.client.clone();
        let catalog = node.gateway().known_database(catalog::database::FIRST);
        let since = client.timestamp().await.expect("a timestamp");
        Observation { client, catalog, since }
    }

    /// Returns the changes since the start, as `t +1,a` for an insert, `t -1,a` for a delete and both for an update.
    pub async fn changes(mut self) -> Vec<String> {
        let tables = self.catalog.tables().map(|table| table.rows());
        let mut ranges = Vec::from_iter(tables.chain([decoding_notes::range(catalog::database::FIRST)]));
        ranges.sort_by(|a, b| a.start.cmp(&b.start));
        let until = self.client.timestamp().await.expect("a timestamp");
        let mut scan = self.client.changes(kv::FeedOptions { ranges, since: self.since, until, old_values: true });

        let mut writes = Vec::new();
        while let Some(page) = scan.next_page().await.expect("the feed") {
            for change in page {
                let change_writes = changes::writes(&change).expect("a history");
                writes.extend(change_writes.into_iter().map(|write| (change.commit_ts, write)));
            }
        }
        writes.sort_by_key(|(commit_ts, write)| (*commit_ts, write.sequence, write.key.clone()));

        let mut events = Vec::new();
        for transaction in writes.chunk_by(|a, b| a.0 == b.0) {
            let mut assembler = Assembler::default();
            for (_, write) in transaction {
                assembler.push(write.clone(), &mut events).expect("a note");
            }
            assembler.finish(&mut events);
        }
        events.into_iter().filter_map(|event| self.describe(event)).collect()
    }

    fn describe(&mut self, event: Event) -> Option<String> {
        let change = match event {
            Event::Row(change) => change,
            Event::Truncate(truncation) => return Some(format!("truncate {}", truncation.tables.len())),
            Event::Message(message) => return Some(format!("message {}", message.prefix)),
            Event::Definitions(definitions) => {
                definitions.apply(Arc::make_mut(&mut self.catalog));
                return None;
            }
        };

        let (_, storage_id, ..) = split_prefix(&change.old.as_ref().or(change.new.as_ref())?.0)?;
        let table = self.catalog.tables().find(|table| table.storage_id == storage_id)?;

        let mut line = table.name.clone();
        for (sign, row) in [(" -", &change.old), (" +", &change.new)] {
            let Some((key, value)) = row else { continue };
            let row = TableCodec::new(table).decode(key, value).expect("a row");
            for (number, (at, column)) in table.visible().enumerate() {
                line += if number == 0 { sign } else { "," };
                text::format(&row[at], column.column_type, &FormatSettings::default(), &mut line);
            }
        }
        self.catalog.publishes(table.id).then_some(line)
    }
}

const SETUP: &str = "DROP TABLE IF EXISTS t, u, child CASCADE; CREATE TABLE t (id int PRIMARY KEY, v int UNIQUE);
    CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES t ON DELETE CASCADE ON UPDATE CASCADE)";

/// Statements, with ` / ` between them, and their changes. `t` has the rows (1, 1) and (2, 2), and `child` has (7, 2).
#[rustfmt::skip]
const TRANSACTIONS: [(&str, &str); 13] = [
    ("INSERT INTO t VALUES (9, 9), (8, 8) / UPDATE t SET v = 7 WHERE id = 9 / DELETE FROM t WHERE id = 9",
        "t +9,9; t +8,8; t -9,9 +9,7; t -9,7"),
    ("DELETE FROM t WHERE id = 1 / INSERT INTO t VALUES (1, 5) / UPDATE t SET id = 6 WHERE id = 1 / \
        UPDATE t SET v = v WHERE id = 6",
        "t -1,1; t +1,5; t -1,5 +6,5; t -6,5 +6,5"),
    ("UPDATE t SET id = id + 1", "t -2,2 +3,2; t -1,1 +2,1; child -7,2 +7,3"),
    ("UPDATE t SET v = v + 1 WHERE id IN (1, 2)", "t -2,2 +2,3; t -1,1 +1,2"),
    ("DROP TABLE child / UPDATE t SET v = 3 - v", "t -1,1; t -2,2 +2,1; t +1,2"),
    ("DELETE FROM t WHERE id = 2", "t -2,2; child -7,2"),
    ("UPDATE t SET v = 3 WHERE id = 1 / SAVEPOINT s / UPDATE t SET v = 4 WHERE id = 1 / DELETE FROM t / \
        ROLLBACK TO s / UPDATE t SET v = 5 WHERE id = 1",
        "t -1,1 +1,3; t -1,3 +1,5"),
    ("DELETE FROM child / TRUNCATE t CASCADE / INSERT INTO t VALUES (2, 2), (1, 1) / \
        UPDATE t SET id = 3 WHERE id = 1 / DELETE FROM t WHERE v = 2",
        "child -7,2; truncate 2; t +2,2; t +1,1; t -1,1 +3,1; t -2,2"),
    ("CREATE TABLE u (id int PRIMARY KEY, v int) / INSERT INTO u VALUES (1, 1) / SAVEPOINT s / \
        ALTER TABLE u RENAME TO x / INSERT INTO x VALUES (2, 2) / ROLLBACK TO s / UPDATE u SET v = 5 WHERE id = 1",
        "u +1,1; u -1,1 +1,5"),
    ("INSERT INTO t VALUES (3, 3) / ALTER TABLE t ALTER v TYPE text USING v || 'x' / DELETE FROM t WHERE id = 3 / \
        ALTER TABLE t DROP v / INSERT INTO t VALUES (4) / DROP TABLE t CASCADE",
        "t +3,3; t -3,3x; t +4"),
    ("CREATE MATERIALIZED VIEW m AS TABLE t / CREATE TABLE u AS TABLE t / \
        REFRESH MATERIALIZED VIEW m", "u +1,1; u +2,2"),
    ("CREATE SCHEMA first / SET LOCAL search_path = first, public / \
        CREATE TABLE t AS SELECT 5 FROM t WHERE id = 1", "t +5"),
    ("SELECT pg_logical_emit_message(true, 'a', 'x') / DELETE FROM child / SAVEPOINT s / \
        SELECT pg_logical_emit_message(true, 'b', 'x'), pg_logical_emit_message(false, 'c', 'x') / ROLLBACK TO s",
        "message c; message a; child -7,2"),
];

async fn run(session: &mut LocalSession, statements: &str) {
    for statement in statements.split(" / ") {
        rows(session, statement).await.expect(statement);
    }
}

async fn check_transactions(local: kv::local::LocalKv) {
    let node = node(&local).await;
    let mut session = connect(&node);
    run(&mut session, "CREATE PUBLICATION everything FOR ALL TABLES").await;
    for (statements, expected) in TRANSACTIONS {
        run(&mut session, &format!("{SETUP} / INSERT INTO t VALUES (1, 1), (2, 2); INSERT INTO child VALUES (7, 2)"))
            .await;
        let observation = Observation::begin(&local, &node).await;
        run(&mut session, &format!("BEGIN / {statements} / COMMIT")).await;
        assert_eq!(observation.changes().await.join("; "), expected, "{statements}");
    }
}

#[tokio::test]
async fn changes_come_in_the_order_of_execution() {
    check_transactions(local()).await;
}

#[tokio::test]
async fn changes_survive_spills() {
    check_transactions(spilling()).await;
}

#[tokio::test]
async fn changes_survive_background_flushes() {
    check_transactions(flushing()).await;
}

#[tokio::test]
async fn a_row_with_a_full_history_keeps_every_change() {
    for local in [local(), spilling()] {
        let node = node(&local).await;
        let mut session = connect(&node);
        run(&mut session, "CREATE TABLE t (id int PRIMARY KEY, n int, v text) / CREATE PUBLICATION p FOR TABLE t")
            .await;
        let observation = Observation::begin(&local, &node).await;
        run(&mut session, "BEGIN / INSERT INTO t VALUES (1, 0, repeat('x', 8000))").await;
        run(&mut session, "DO $$ BEGIN FOR i IN 1..60 LOOP UPDATE t SET n = i WHERE id = 1; END LOOP; END $$").await;
        run(&mut session, "SAVEPOINT s / DELETE FROM t / ROLLBACK TO s / UPDATE t SET n = 61 WHERE id = 1").await;
        run(&mut session, "UPDATE t SET id = 2 / UPDATE t SET id = 1 / DELETE FROM t / COMMIT").await;
        let updates = String::from_iter((0..61).map(|n| format!("t -1,{n}, +1,{},; ", n + 1)));
        let expected = format!("t +1,0,; {updates}t -1,61, +2,61,; t -2,61, +1,61,; t -1,61,");
        assert_eq!(observation.changes().await.join("; ").replace('x', ""), expected);
    }
}

#[tokio::test]
async fn no_change_violates_an_exclusion_constraint() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    run(&mut session, "CREATE TABLE t (id int PRIMARY KEY, n int, EXCLUDE USING gist (int4range(n, n + 2) WITH &&))")
        .await;
    run(&mut session, "INSERT INTO t VALUES (1, 0), (2, 2) / CREATE PUBLICATION p FOR TABLE t").await;

    for (statement, expected) in [
        ("UPDATE t SET n = n + 1", "t -2,2 +2,3; t -1,0 +1,1"),
        ("UPDATE t SET n = n + 1 WHERE id IN (1, 2)", "t -2,3 +2,4; t -1,1 +1,2"),
        ("UPDATE t SET n = n - 1", "t -1,2 +1,1; t -2,4 +2,3"),
        ("UPDATE t SET n = 4 - n", "t -1,1; t -2,3 +2,1; t +1,3"),
    ] {
        let observation = Observation::begin(&local, &node).await;
        run(&mut session, statement).await;
        assert_eq!(observation.changes().await.join("; "), expected, "{statement}");
    }

    let swap = "MERGE INTO t USING (VALUES (1), (2)) AS s (id) ON s.id = t.id WHEN MATCHED THEN UPDATE SET n = 4 - n";
    assert!(format!("{:?}", rows(&mut session, swap).await).contains("23P01"));
}

#[tokio::test]
async fn a_recorded_table_that_is_dropped_again_can_be_prepared_unless_it_has_long_values() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    run(&mut session, "CREATE PUBLICATION p FOR ALL TABLES").await;

    run(&mut session, "BEGIN / CREATE TABLE t (v text) / INSERT INTO t VALUES ('x') / DROP TABLE t").await;
    run(&mut session, "PREPARE TRANSACTION 'short' / COMMIT PREPARED 'short'").await;

    let insert = "INSERT INTO t SELECT string_agg(md5(n::text), '') FROM generate_series(1, 1000) n";
    run(&mut session, &format!("BEGIN / CREATE TABLE t (v text) / {insert} / DROP TABLE t")).await;
    let error = rows(&mut session, "PREPARE TRANSACTION 'dropped'").await.expect_err("its long value would be lost");
    assert_eq!(error.sqlstate.0, "0A000");
}
