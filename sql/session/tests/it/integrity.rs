//! Checks that `flaredb.check_table` finds each kind of corruption, and that REINDEX repairs indexes. The tests corrupt
//! tables by writing keys directly in the KV layer.

use std::cell::Cell;

use bytes::Bytes;
use catalog::{TableDescriptor, changes::CatalogChanges, error::SqlState, store, types::Datum};
use kv::{Txn, local::LocalKv};
use session::LocalSession;
use table::{codec::Entry, write::Target};

use super::{
    support::{connect, local, node, rows},
    write_paths::create_types,
};

const SCHEMA: &str = "CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1);
    CREATE TABLE whole (id int PRIMARY KEY, u int, late int, n int NOT NULL CONSTRAINT small CHECK (n < 9),
        p int CONSTRAINT link REFERENCES parent, d positive) PARTITION BY RANGE (id);
    CREATE TABLE t PARTITION OF whole FOR VALUES FROM (0) TO (100);
    CREATE UNIQUE INDEX one ON t (u); ALTER TABLE t ADD CONSTRAINT later UNIQUE (late) DEFERRABLE;
    CREATE INDEX plain ON whole (n DESC); CREATE INDEX partial ON t (abs(u)) WHERE n > 0; CREATE INDEX terms ON t USING gin ((ARRAY[u, u]));
    INSERT INTO whole VALUES (1, 1, 1, 1, 1, 1), (2, NULL, NULL, 0, NULL, NULL)";
const INDEXES: [&str; 5] = ["later", "one", "partial", "t_n_idx", "terms"];

struct Database {
    local: LocalKv,
    session: LocalSession,
    other: LocalSession,
}

impl Database {
    async fn with(schema: &str) -> Database {
        let local = local();
        let node = node(&local).await;
        let mut database = Database { session: connect(&node), other: connect(&node), local };
        create_types(&mut database.session).await;
        for statement in schema.split(';') {
            database.run(statement).await;
        }
        database
    }

    async fn run(&mut self, sql: &str) -> Vec<String> {
        rows(&mut self.session, sql).await.expect(sql).concat()
    }

    async fn faults(&mut self, table: &str) -> Vec<String> {
        self.run(&format!("SELECT kind || ' ' || object FROM flaredb.check_table('{table}') ORDER BY 1")).await
    }

    /// Corrupts the table `t`: lets `write` change its raw keys in a KV transaction, and commits that.
    async fn damage(&self, write: impl FnOnce(&Txn, &Target)) {
        let txn = self.local.client.begin().await.expect("a transaction");
        let catalog = store::load(&txn, catalog::database::FIRST).await.expect("the catalog");
        write(&txn, &Target::new(catalog.table("public", "t").expect("the table").clone()));
        store::commit(&txn).await.expect("the damage is committed");
    }

    /// Marks the indexes of `t` invalid, as if the node had died after the first step of CREATE INDEX CONCURRENTLY.
    async fn invalidate(&mut self) {
        let txn = self.local.client.begin().await.expect("a transaction");
        let catalog = store::load(&txn, catalog::database::FIRST).await.expect("the catalog");
        let mut table = TableDescriptor::clone(catalog.table("public", "t").expect("the table"));
        table.indexes.iter_mut().for_each(|index| (index.public, index.only_pruned) = (false, true));
        table.expression_indexes.iter_mut().for_each(|index| (index.public, index.only_pruned) = (false, true));
        table.version += 1;
        let changes = CatalogChanges { put: vec![table.into()], ..Default::default() };
        store::write((&self.local.client, &txn), &catalog, &changes, None).await.expect("the change fits");
        store::commit(&txn).await.expect("the change is committed");
        self.run("BEGIN; LOCK t; COMMIT").await;
    }

    async fn invalid_indexes(&mut self) -> Vec<String> {
        self.run("SELECT indexrelid::regclass::text FROM pg_index WHERE NOT indisvalid ORDER BY 1").await
    }
}

/// Returns the key and value of a row, followed by those of its index entries. A negative number stands for NULL.
fn records(target: &Target, values: [i32; 6]) -> Vec<(Bytes, Bytes)> {
    let row = values.map(|value| if value < 0 { Datum::Null } else { Datum::Int4(value) });
    let key = target.codec.key(&row).expect("a key");
    let entries = target
        .indexes
        .iter()
        .flat_map(|index| index.entries(&row, &key, &catalog::types::FormatSettings::default()).expect("entries"));
    let entries = entries.map(|Entry { key, value, .. }| (key, value));
    [(key.clone(), target.codec.value(&row).expect("a value"))].into_iter().chain(entries).collect()
}

fn put(txn: &Txn, records: &[(Bytes, Bytes)]) {
    records.iter().for_each(|(key, value)| txn.put(key.clone(), value.clone()).expect("a write"));
}

#[tokio::test]
async fn each_violated_constraint_is_found() {
    for (row, fault) in [
        ([3, 1, 3, 1, 1, 1], "unique t.one"),
        ([3, 3, 1, 1, 1, 1], "unique t.later"),
        ([3, 3, 3, -1, 1, 1], "not_null t.n"),
        ([3, 3, 3, 9, 1, 1], "check t.small"),
        ([3, 3, 3, 1, 7, 1], "foreign_key t.link"),
        ([3, 3, 3, 1, 1, 0], "domain t.d"),
        ([100, 3, 3, 1, 1, 1], "partition t"),
    ] {
        let mut database = Database::with(SCHEMA).await;
        assert!(database.faults("whole").await.is_empty());

        database.damage(|txn, target| put(txn, &records(target, row))).await;
        assert_eq!(database.faults("whole").await, [fault]);
        if fault.starts_with("unique") {
            let refused = rows(&mut database.session, "REINDEX TABLE t").await.expect_err("there are duplicates");
            assert_eq!(refused.sqlstate, SqlState::UNIQUE_VIOLATION);
        }
    }
}

#[tokio::test]
async fn bytes_that_do_not_decode_are_found() {
    let mut database = Database::with(SCHEMA).await;
    let garble = |txn: &Txn, target: &Target| {
        let keys = records(target, [3, 3, 3, 1, 1, 1]).into_iter().take(2);
        put(txn, &Vec::from_iter(keys.map(|(key, _)| (key, Bytes::from_static(b"\xff\xff")))));
    };
    database.damage(garble).await;
    assert_eq!(database.faults("t").await, ["corrupt_row t", "dangling_entry t.one"]);
}

#[tokio::test]
async fn damage_to_each_kind_of_index_is_found_and_repaired() {
    let all = |kind: &str| INDEXES.map(|index| format!("{kind} t.{index}")).to_vec();
    let mut database = Database::with(SCHEMA).await;
    for (round, scope) in
        (1..).zip(["TABLE t", "TABLE CONCURRENTLY whole", "SCHEMA public", "DATABASE CONCURRENTLY postgres"])
    {
        let reindex = format!("REINDEX {scope}");
        let new = 10 * round;
        for (row, stored, faults) in [
            ([new, new, new, 1, 1, 1], 0..1, all("missing_entry")),
            ([new + 1, new + 1, new + 1, 1, 1, 1], 1..6, all("dangling_entry")),
            ([new, new + 2, new + 2, 2, 1, 1], 0..1, [all("dangling_entry"), all("missing_entry")].concat()),
        ] {
            database.damage(|txn, target| put(txn, &records(target, row)[stored])).await;
            assert_eq!(database.faults("whole").await, faults);

            database.run("BEGIN; REINDEX TABLE t").await;
            assert!(database.faults("t").await.is_empty());
            database.run("ROLLBACK").await;

            database.run("REINDEX INDEX plain").await;
            assert_eq!(database.faults("t").await.len(), faults.len() / 5 * 4, "only one index is rebuilt");
            database.run(&reindex).await;
            assert!(database.faults("t").await.is_empty(), "{reindex}");
        }
    }
}

const COUNTERS: &str = "CREATE TABLE t (k int PRIMARY KEY, v int, n int); CREATE UNIQUE INDEX a ON t (v); CREATE INDEX b ON t (n) WHERE v > 0";
const FILL: &str = "INSERT INTO t SELECT g, g, 0 FROM generate_series(1, 2500) g";

#[tokio::test]
async fn an_invalid_index_becomes_valid_unless_it_has_duplicates() {
    for option in ["", "CONCURRENTLY"] {
        let mut database = Database::with(COUNTERS).await;
        database.invalidate().await;
        database.run(&format!("{FILL}; INSERT INTO t VALUES (0, 2000, 0)")).await;
        assert!(database.faults("t").await.is_empty(), "an invalid index promises nothing");

        let refused = rows(&mut database.session, &format!("REINDEX INDEX {option} a")).await.expect_err("a duplicate");
        assert_eq!(refused.detail.as_deref(), Some("Key (v)=(2000) is duplicated."));
        database.run("REINDEX TABLE CONCURRENTLY t").await;
        assert_eq!(database.invalid_indexes().await, ["a", "b"]);

        database.run("DELETE FROM t WHERE k = 2000").await;
        database.run(&format!("REINDEX INDEX {option} a")).await;
        assert_eq!(database.invalid_indexes().await, ["b"]);

        database.run("REINDEX TABLE t").await;
        assert!(database.invalid_indexes().await.is_empty() && database.faults("t").await.is_empty());
        assert_eq!(database.run("SELECT k::text FROM t WHERE v = 2000").await, ["0"]);
    }
}

#[tokio::test]
async fn rebuilds_and_checks_run_beside_a_writer() {
    let mut database = Database::with(COUNTERS).await;
    database.invalidate().await;
    database.run(FILL).await;

    let done = Cell::new(false);
    let Database { session, other, .. } = &mut database;
    let write = async {
        let mut count = 0;
        while !done.get() {
            let k = count * 37 % 2500;
            let sql = match count % 3 {
                0 => format!("DELETE FROM t WHERE k = {k}"),
                1 => format!("INSERT INTO t VALUES ({0}, -{0}, 0)", 3000 + count),
                _ => format!("UPDATE t SET v = v + 10000, n = n + 1 WHERE k = {k}"),
            };
            rows(other, &sql).await.expect("no writer fails");
            count += 1;
            tokio::task::yield_now().await;
        }
        count
    };

    let rebuild = async {
        for index in ["a", "b", "a"] {
            rows(session, &format!("REINDEX INDEX CONCURRENTLY {index}")).await.expect("it is rebuilt");
            let faults = rows(session, "SELECT * FROM flaredb.check_table('t')").await.expect("the check runs");
            assert!(faults.is_empty(), "{faults:?}");
        }
        done.set(true);
    };

    assert!(futures::join!(write, rebuild).0 > 3);
    assert!(database.invalid_indexes().await.is_empty());
}

#[tokio::test]
async fn reindex_rewrites_a_table_whose_keys_have_another_collator_version() {
    let schema = r#"CREATE TABLE t (k text COLLATE "en-x-icu" PRIMARY KEY, v text COLLATE "sv-x-icu" UNIQUE);
        CREATE INDEX lowered ON t (lower(k)); INSERT INTO t VALUES ('B', 'ä'), ('a', 'z')"#;
    for statement in ["REINDEX TABLE t", "REINDEX INDEX CONCURRENTLY lowered", "REINDEX SCHEMA public"] {
        let mut database = Database::with(schema).await;

        let txn = database.local.client.begin().await.expect("a transaction");
        let catalog = store::load(&txn, catalog::database::FIRST).await.expect("the catalog");
        let mut table = TableDescriptor::clone(catalog.table("public", "t").expect("the table"));
        let kind = catalog::annotation::AnnotationKind::CollatorVersion;
        table.annotate(kind, table.indexes[0].id, Some("icu4x-1.0.0".into()));
        table.version += 1;
        let changes = CatalogChanges { put: vec![table.into()], ..Default::default() };
        store::write((&database.local.client, &txn), &catalog, &changes, None).await.expect("the change fits");
        store::commit(&txn).await.expect("the change is committed");
        database.run("BEGIN; LOCK t; COMMIT").await;

        for refused in ["SELECT k FROM t WHERE v = 'z'", "INSERT INTO t VALUES ('c')", "SELECT count(*) FROM t"] {
            let error = rows(&mut database.session, refused).await.expect_err(refused);
            assert_eq!(error.sqlstate, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
        }

        database.run(statement).await;
        assert_eq!(database.run("SELECT k FROM t WHERE v > 'y' ORDER BY v").await, ["a", "B"]);
        assert!(database.faults("t").await.is_empty());
    }
}
