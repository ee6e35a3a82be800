//! Checks that each way to read a row returns its long values, and fetches only those that it needs.

use kv::{ScanOptions, local::LocalKv};
use proto::{
    KeyRange,
    keyspace::{SQL_KEYSPACE, TOAST_INDEX, index_prefix, split_prefix},
};
use session::LocalSession;

use crate::support::{connect, local, node, rows, spilling};

/// Rows 1 to 12 have 600 kB, so that they take two batches. Row 13 has a short value.
const SETUP: &str = "CREATE TABLE d (id int PRIMARY KEY, n int, u int UNIQUE, v text); CREATE INDEX ON d (n);
    INSERT INTO d SELECT i, i, i, repeat(chr(96 + i), 600000) FROM generate_series(1, 12) i;
    INSERT INTO d VALUES (13, 13, 13, 'm')";

/// Runs statements, and returns the values of the last one. A long run of one letter becomes `letter*length`.
async fn run(session: &mut LocalSession, script: &str) -> Vec<String> {
    let mut values = Vec::new();
    for sql in script.split(';') {
        values = rows(session, sql).await.expect(sql).concat();
    }

    let abbreviate = |value: String| {
        let is_long_run = value.len() > 100 && value.bytes().all(|byte| byte == value.as_bytes()[0]);
        if is_long_run { format!("{}*{}", &value[..1], value.len()) } else { value }
    };
    values.into_iter().map(abbreviate).collect()
}

/// Returns the values that [`SETUP`] gives the rows with these letters.
fn values_of(letters: &str) -> Vec<String> {
    letters.chars().map(|letter| if letter == 'm' { "m".to_owned() } else { format!("{letter}*600000") }).collect()
}

/// Deletes the chunks of all tables, so that every fetch fails.
async fn destroy_chunks(local: &LocalKv) {
    let txn = local.client.begin().await.expect("a transaction");
    let range = KeyRange::new(index_prefix(SQL_KEYSPACE, 0, 0), index_prefix(SQL_KEYSPACE + 1, 0, 0));
    let mut scan = txn.scan(ScanOptions { range, keys_only: true, ..Default::default() });
    while let Some(page) = scan.next_page().await.expect("a page") {
        for (key, _) in page.rows {
            let is_chunk = split_prefix(&key).is_some_and(|(_, _, index, _)| index == TOAST_INDEX);
            if is_chunk && proto::keyspace::user_table(&key).is_some() {
                txn.delete(key).expect("a delete");
            }
        }
    }
    txn.commit(kv::CommitOptions::default()).await.expect("a commit");
}

#[tokio::test]
async fn every_access_path_returns_long_values() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, SETUP).await;

    for (query, letters) in [
        ("SELECT v FROM d WHERE id = 2", "b"),
        ("SELECT v FROM d WHERE id IN (1, 2, 13)", "abm"),
        ("SELECT v FROM d WHERE u = 3", "c"),
        ("SELECT v FROM d WHERE id > 0 ORDER BY id", "abcdefghijklm"),
        ("SELECT v FROM d WHERE n > 1 ORDER BY n LIMIT 9", "bcdefghij"),
        ("SELECT v FROM d ORDER BY n + 1 DESC LIMIT 3", "mlk"),
        ("SELECT v FROM d WHERE n % 4 = 1 ORDER BY -n LIMIT 2 OFFSET 1 FOR UPDATE", "ie"),
        ("SELECT v FROM d WHERE v < 'd' ORDER BY -n LIMIT 2", "cb"),
        ("SELECT (SELECT v FROM d ORDER BY abs(n - k) LIMIT 1) FROM unnest('{2,13,5}'::int[]) k", "bme"),
        ("SELECT v FROM d WHERE id = 4 FOR UPDATE", "d"),
        ("SELECT v FROM d WHERE id = 4 FOR KEY SHARE", "d"),
        ("SELECT v FROM d ORDER BY id DESC FOR SHARE", "mlkjihgfedcba"),
        ("SELECT v FROM d WHERE n % 3 <> 0 AND v < 'k' ORDER BY id", "abdeghj"),
        ("SELECT v FROM (VALUES (5), (7)) k (id) JOIN d USING (id) ORDER BY id", "eg"),
        ("UPDATE d SET n = n WHERE id = 6 RETURNING v", "f"),
        ("UPDATE d SET n = n WHERE id < 3 RETURNING old.v", "ab"),
        ("INSERT INTO d VALUES (8) ON CONFLICT (id) DO UPDATE SET n = 8 RETURNING v", "h"),
        ("DELETE FROM d WHERE id BETWEEN 9 AND 10 RETURNING v", "ij"),
    ] {
        for isolation in ["READ COMMITTED", "SERIALIZABLE"] {
            let values = run(&mut session, &format!("BEGIN ISOLATION LEVEL {isolation}; {query}")).await;
            assert_eq!(values, values_of(letters), "{query}, {isolation}");
            run(&mut session, "ROLLBACK").await;
        }
        assert_eq!(run(&mut session, query).await, values_of(letters), "{query}");
    }
}

#[tokio::test]
async fn a_columnar_scan_fetches_long_values_that_a_block_cannot_hold() {
    let local = local();
    let mut session = connect(&node(&local).await);
    let total = "SELECT sum(length(v))::text FROM c";
    let setup = "CREATE TABLE c (id int PRIMARY KEY, v text);
        INSERT INTO c SELECT i, 'x' FROM generate_series(1, 100) i; SET flaredb.columnar = force";
    run(&mut session, setup).await;
    assert_eq!(run(&mut session, total).await, ["100"]);

    run(&mut session, "UPDATE c SET v = repeat('y', 1000001) WHERE id <= 6").await;
    assert_eq!(run(&mut session, total).await, ["6000100"]);
    assert_eq!(run(&mut session, &format!("{total} WHERE id IN (1, 2, 50)")).await, ["2000003"]);
    assert_eq!(run(&mut session, "SELECT sum(id)::text FROM c").await, ["5050"]);
}

#[tokio::test]
async fn a_long_value_that_is_not_needed_is_not_read() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, SETUP).await;
    destroy_chunks(&local).await;

    for statement in [
        "SELECT n FROM d WHERE id = 1",
        "SELECT id FROM d ORDER BY n + 1 DESC LIMIT 10",
        "SELECT * FROM d ORDER BY n + 1 DESC LIMIT 1",
        "SELECT id FROM d FOR UPDATE",
        "SELECT v FROM d WHERE n + 1 = 14",
        "SELECT count(*) FROM d WHERE n > 12 AND v LIKE 'm%'",
        "UPDATE d SET n = n + 1 WHERE id = 1 RETURNING n",
        "UPDATE d SET n = n + 1 RETURNING n",
        "INSERT INTO d VALUES (2) ON CONFLICT (id) DO UPDATE SET n = d.n + 1",
        "INSERT INTO d VALUES (2) ON CONFLICT DO NOTHING RETURNING v",
        "MERGE INTO d USING (VALUES (3)) s (id) ON d.id = s.id WHEN MATCHED THEN UPDATE SET n = 0",
        "ANALYZE d",
        "DELETE FROM d WHERE id = 4",
        "DELETE FROM d WHERE id > 9 RETURNING id",
    ] {
        run(&mut session, statement).await;
    }

    for query in ["SELECT v FROM d WHERE id = 1", "SELECT max(v) FROM d", "UPDATE d SET n = 0 RETURNING v"] {
        assert_eq!(rows(&mut session, query).await.expect_err(query).sqlstate.0, "XX001", "{query}");
    }
}

#[tokio::test]
async fn a_reader_gets_the_long_values_of_the_version_that_it_sees() {
    for local in [local(), spilling()] {
        let node = node(&local).await;
        let mut reader = connect(&node);
        let mut writer = connect(&node);
        run(&mut reader, SETUP).await;

        // A lock finds a version whose chunks are newer than the cursor's snapshot.
        run(&mut reader, "BEGIN; DECLARE locking CURSOR FOR SELECT v FROM d WHERE n = 1 FOR UPDATE").await;
        run(&mut reader, "DECLARE plain CURSOR FOR SELECT v FROM d WHERE n = 1").await;
        run(&mut writer, "UPDATE d SET v = repeat('x', 9000) WHERE id = 1").await;
        assert_eq!(run(&mut reader, "FETCH locking").await, ["x*9000"]);
        assert_eq!(run(&mut reader, "FETCH plain").await, values_of("a"));

        // The transaction itself deletes the chunks that its cursor has yet to read.
        let script = "UPDATE d SET v = repeat('y', 9000) WHERE id = 2;
            DECLARE own CURSOR FOR SELECT v FROM d WHERE id IN (2, 3) ORDER BY id;
            DELETE FROM d WHERE id IN (2, 3); FETCH ALL own";
        assert_eq!(run(&mut reader, script).await, ["y*9000", "c*600000"]);

        run(&mut reader, "ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
        run(&mut writer, "DELETE FROM d WHERE id = 4; ALTER TABLE d ALTER n TYPE bigint").await;
        assert_eq!(run(&mut reader, "SELECT v FROM d WHERE id IN (4, 5) ORDER BY id").await, values_of("de"));
    }
}

#[tokio::test]
async fn triggers_policies_and_statistics_see_long_values() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, SETUP).await;

    let statistics = "CREATE INDEX initials ON d (left(v, 1)); ANALYZE d;
        SELECT n_distinct::text FROM pg_stats WHERE tablename = 'initials'";
    assert_eq!(run(&mut session, statistics).await, ["-1"]);

    let function = "CREATE FUNCTION measure() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN NEW.n = length(OLD.v) + length(NEW.v); RETURN NEW; END $$";
    rows(&mut session, function).await.expect("a function");
    let script =
        "DROP INDEX initials; CREATE TRIGGER measure BEFORE UPDATE ON d FOR EACH ROW EXECUTE FUNCTION measure();
        UPDATE d SET u = 0 WHERE id = 1 RETURNING n::text";
    assert_eq!(run(&mut session, script).await, ["1200000"]);

    let script = "DROP TRIGGER measure ON d; CREATE ROLE tenant; GRANT ALL ON d TO tenant;
        ALTER TABLE d ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON d USING (true) WITH CHECK (v LIKE 'b%');
        SET ROLE tenant; UPDATE d SET n = 0 WHERE id = 2";
    run(&mut session, script).await;
    let error = rows(&mut session, "UPDATE d SET n = 0 WHERE id = 3").await.expect_err("the policy forbids it");
    assert_eq!(error.sqlstate.0, "42501");
}
