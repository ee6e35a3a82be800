//! Checks FlareDB's own bounds on both sides, and that a session keeps many notifications, notices and prepared
//! statements. `tests/psql/queries/limits.sql` has the bounds that PostgreSQL shares.

use catalog::store::{storage_ids, temporary_storage};
use session::LocalSession;

use super::support::{connect, local, node, on_a_server_thread, rows, spilling};

async fn run(session: &mut LocalSession, sql: &str) -> Vec<String> {
    rows(session, sql).await.expect(sql).concat()
}

/// Checks that `statement` runs at `limit`, and fails with `sqlstate` one beyond it.
async fn check_bound(session: &mut LocalSession, limit: usize, sqlstate: &str, statement: impl Fn(usize) -> String) {
    let subject = statement(1);
    assert_eq!(rows(session, &statement(limit)).await.err(), None, "{subject}");

    let error = rows(session, &statement(limit + 1)).await.expect_err(&subject);
    assert_eq!(error.sqlstate.0, sqlstate, "{subject}: {}", error.message);
}

fn nested(open: &str, inner: &str, close: &str, levels: usize) -> String {
    format!("{}{inner}{}", open.repeat(levels), close.repeat(levels))
}

/// Updates `row_count` rows whose trigger notifies, and checks that a listener gets each key once.
async fn check_notifying_update(local: &kv::local::LocalKv, row_count: usize) {
    let node = node(local).await;
    let mut listener = connect(&node);
    let mut writer = connect(&node);
    let schema = format!(
        "CREATE TABLE job (id int PRIMARY KEY, n int);
         INSERT INTO job SELECT generate_series(1, {row_count}), 0;
         CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS
             $$ BEGIN PERFORM pg_notify('jobs', NEW.id::text); RETURN NULL; END $$;
         CREATE TRIGGER tell AFTER UPDATE ON job FOR EACH ROW EXECUTE FUNCTION tell()"
    );
    run(&mut writer, &schema).await;
    run(&mut listener, "LISTEN jobs").await;
    run(&mut writer, "UPDATE job SET n = 1").await;

    let mut keys: Vec<usize> = Vec::new();
    while keys.len() < row_count {
        let delivery = tokio::time::timeout(std::time::Duration::from_secs(30), listener.backend().told());
        delivery.await.expect("all notifications arrive");
        keys.extend(listener.backend().take_notifications().iter().map(|sent| sent.payload.parse::<usize>().unwrap()));
    }
    keys.sort_unstable();
    assert!(keys.into_iter().eq(1..=row_count));
}

#[tokio::test]
async fn a_transaction_notifies_for_each_of_12_000_rows() {
    check_notifying_update(&local(), 12_000).await;
}

#[tokio::test]
async fn notifications_spill_with_their_transaction() {
    check_notifying_update(&spilling(), 2_100).await;
}

#[tokio::test]
async fn a_session_keeps_more_than_10_000_prepared_statements() {
    let local = local();
    let mut session = connect(&node(&local).await);
    for number in 0..=10_000 {
        session.parse(&format!("s{number}"), "SELECT 'x'::text", &[]).await.expect("the statement is prepared");
    }

    assert_eq!(run(&mut session, "EXECUTE s0").await, ["x"]);
    assert_eq!(run(&mut session, "EXECUTE s10000").await, ["x"]);
}

#[tokio::test]
async fn every_notice_that_the_client_asks_for_is_kept() {
    let local = local();
    let mut session = connect(&node(&local).await);
    let block = "DO $$ BEGIN FOR n IN 1..2000 LOOP RAISE DEBUG 'hidden'; RAISE NOTICE '%', n; END LOOP; END $$";
    run(&mut session, block).await;

    assert_eq!(session.backend().notice_count(), 2000);
    assert_eq!(session.take_notices()[1999].message, "2000");
}

#[tokio::test]
async fn keys_and_messages_have_a_greatest_length() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE TABLE page (url text COLLATE \"C\" PRIMARY KEY)").await;

    // A key has a prefix, and two bytes that end the text.
    let longest_text = 8192 - proto::keyspace::PREFIX_LEN - 2;
    let insert = |bytes| format!("INSERT INTO page VALUES (repeat('x', {bytes}))");
    check_bound(&mut session, longest_text, "54000", insert).await;

    let message = |bytes| format!("SELECT pg_logical_emit_message(true, '', repeat('x', {bytes})) IS NULL");
    check_bound(&mut session, 8_000_000, "54000", message).await;

    let shards = |count| format!("CREATE INDEX ON page (url) WITH (hash_shards = {count})");
    run(&mut session, "DELETE FROM page").await;
    check_bound(&mut session, 128, "22023", shards).await;
}

#[test]
fn nesting_has_a_greatest_depth() {
    on_a_server_thread(check_nesting);
}

async fn check_nesting() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE EXTENSION ltree").await;

    let blocks = |levels| format!("DO '{}'", nested("BEGIN ", "", "END; ", levels));
    check_bound(&mut session, 1000, "54001", blocks).await;

    let xpath = |levels| format!("SELECT xpath_exists('{}', '<a/>')", nested("(", "/a", ")", levels));
    check_bound(&mut session, 499, "54001", xpath).await;

    let text_query = |levels| format!("SELECT '{}'::ltxtquery IS NULL", nested("(", "a", ")", levels));
    check_bound(&mut session, 256, "54000", text_query).await;

    let words = |count: usize| format!("SELECT 'a{}'::ltxtquery IS NULL", "|a".repeat(count - 1));
    check_bound(&mut session, 8193, "54000", words).await;

    let operators = |count: usize| format!("SELECT '1{}'::jsonpath IS NULL", "+1".repeat(count));
    check_bound(&mut session, 10_000, "54001", operators).await;
}

#[tokio::test]
async fn plan_advice_has_bounds() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE EXTENSION pg_stash_advice; SELECT FROM pg_create_advice_stash('s')").await;
    let set = |advice: String| format!("SELECT set_config('pg_plan_advice.advice', {advice}, true)");
    let padded = |bytes: usize| format!("rpad('SEQ_SCAN(t)', {bytes})");

    check_bound(&mut session, 64 << 10, "54000", |bytes| set(padded(bytes))).await;

    let lists = |levels| set(format!("'JOIN_ORDER({})'", nested("(", "t", ")", levels)));
    check_bound(&mut session, 100, "54000", lists).await;

    // The stash and each of its four entries take 16 bytes beside their text.
    let stash = |query_id: u32, bytes| format!("SELECT FROM pg_set_stashed_advice('s', {query_id}, {})", padded(bytes));
    for query_id in 1..4 {
        run(&mut session, &stash(query_id, 64 << 10)).await;
    }
    check_bound(&mut session, (64 << 10) - 5 * 16 - "s".len(), "54000", |bytes| stash(4, bytes)).await;
}

#[tokio::test]
async fn max_prepared_transactions_bounds_the_prepared_transactions() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "ALTER SYSTEM SET max_prepared_transactions = 1").await;
    check_bound(&mut session, 1, "53200", |number| format!("BEGIN; PREPARE TRANSACTION 'p{number}'")).await;
}

#[tokio::test]
async fn shapes_have_bounds() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE EXTENSION postgis").await;

    let geohash = |characters| format!("SELECT ST_GeoHash(ST_Point(10, 50), {characters})");
    check_bound(&mut session, 100, "0A000", geohash).await;

    let coordinate = |exponent| format!("SELECT ST_AsText('POINT(1e{exponent} 0)'::geometry)");
    check_bound(&mut session, 100, "0A000", coordinate).await;

    let collection =
        |levels| format!("SELECT ST_IsEmpty('{}'::geometry)", nested("GEOMETRYCOLLECTION(", "POINT(0 0)", ")", levels));
    check_bound(&mut session, 32, "22023", collection).await;
}

#[tokio::test]
async fn storage_ids_end_where_those_of_temporary_tables_begin() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE TABLE early (n int)").await;

    let next_id = storage_ids::next(&local.client.begin().await.unwrap()).await.unwrap();
    let take = async |count| storage_ids::StorageIdAllocator::default().take(&local.client, count).await;
    assert_eq!(take(temporary_storage::FIRST_STORAGE_ID - next_id).await.unwrap(), next_id);
    assert_eq!(take(1).await.unwrap_err().sqlstate.0, "54000");
}

#[tokio::test]
async fn a_cluster_has_200_replication_slots() {
    let local = local();
    let mut session = connect(&node(&local).await);
    let create = |number| format!("SELECT FROM pg_create_logical_replication_slot('s{number}', 'pgoutput')");
    for number in 1..200 {
        run(&mut session, &create(number)).await;
    }

    check_bound(&mut session, 200, "53400", create).await;
}

#[tokio::test]
#[ignore = "too slow for each change: ./dev compat tests"]
async fn a_session_has_20_000_advisory_locks_and_pg_locks_shows_them() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "SELECT count(pg_advisory_lock(n)) FROM generate_series(1, 19999) n").await;
    check_bound(&mut session, 20_000, "53200", |key| format!("SELECT pg_advisory_lock({key})")).await;

    assert_eq!(run(&mut session, "SELECT count(*)::text FROM pg_locks WHERE locktype = 'advisory'").await, ["20000"]);
}

#[tokio::test]
async fn a_comment_has_up_to_8_000_000_bytes_and_one_transaction_writes_more_of_them_than_its_buffer_holds() {
    let local = local();
    let mut session = connect(&node(&local).await);
    let comment = |table: usize, bytes: usize| {
        format!("DO $$ BEGIN EXECUTE format('COMMENT ON TABLE t{table} IS %L', repeat('x', {bytes})); END $$")
    };

    run(&mut session, "BEGIN").await;
    for table in 0..9 {
        run(&mut session, &format!("CREATE TABLE t{table} (n int)")).await;
        run(&mut session, &comment(table, 7_900_000)).await;
    }
    run(&mut session, "COMMIT").await;
    let length = "SELECT length(obj_description('t8'::regclass, 'pg_class'))::text";
    assert_eq!(run(&mut session, length).await, ["7900000"]);

    let error = rows(&mut session, &comment(0, 8_000_001)).await.expect_err("the comment is too long");
    assert_eq!(error.sqlstate.0, "54000");
    assert!(error.message.starts_with("definition is too big"), "{}", error.message);
}

#[test]
fn a_tsquery_nests_about_1_000_levels_and_a_jsonpath_10_000() {
    on_a_server_thread(check_tsquery_and_jsonpath);
}

async fn check_tsquery_and_jsonpath() {
    let local = local();
    let mut session = connect(&node(&local).await);
    let tsquery = |levels: usize| format!("SELECT numnode('a{}'::tsquery)", " | a".repeat(levels));
    let jsonpath = |levels: usize| format!("SELECT '{}'::jsonpath IS NULL", nested("(", "1", ")", levels));

    for (shallow, deep) in [(tsquery(950), tsquery(1050)), (jsonpath(9950), jsonpath(10_050))] {
        run(&mut session, &shallow).await;
        assert_eq!(rows(&mut session, &deep).await.unwrap_err().sqlstate.0, "54001");
    }

    // The stored text of such a path has two pairs of parentheses for each level, and must still be read back.
    run(&mut session, "CREATE TABLE paths (path jsonpath)").await;
    let signs = |levels| format!("INSERT INTO paths VALUES ('{}')", nested("(-", "$", ").a", levels));
    check_bound(&mut session, 5_000, "54001", signs).await;
    run(&mut session, "SELECT length(path::text) FROM paths").await;
}
