//! A node loads only the databases that it uses, and a change costs its own size. Two SQL nodes share one store.

use std::sync::Arc;

use catalog::LeasedCatalog;
use gateway::config::Startup;
use proto::wire::CheckTablesRequest;
use session::{LocalSession, SqlNode};

use crate::support::{connect, local, node, rows};

fn connect_to(node: &Arc<SqlNode>, database: &str) -> LocalSession {
    let startup = Startup { user: "postgres".into(), database: database.into(), ..Startup::default() };
    node.connect_local(startup).expect("the session is let in")
}

/// Starts two nodes. The store passes requests on to one gateway, the second, so only the first can take strong locks.
async fn two_nodes(local: &kv::local::LocalKv) -> (Arc<SqlNode>, Arc<SqlNode>) {
    let first = node(local).await;
    let second = node(local).await;
    local.service.serve_gateway(second.gateway().clone());
    (first, second)
}

fn leased(node: &SqlNode) -> &LeasedCatalog {
    node.gateway().leased_catalog().expect("the node has started")
}

fn id_of(node: &SqlNode, database: &str) -> u32 {
    node.gateway().known_catalog().database(database).expect("the database").id
}

async fn run(session: &mut LocalSession, sql: &str) -> Vec<String> {
    rows(session, sql).await.expect(sql).concat()
}

/// Returns the size of the newest journal entry, in bytes.
async fn last_entry_bytes(node: &SqlNode) -> usize {
    let txn = node.gateway().client().begin().await.unwrap();
    let key = catalog::journal::entry_key(node.gateway().known_catalog().version);
    txn.get(&key).await.unwrap().expect("the entry").len()
}

#[tokio::test]
async fn changes_of_one_database_leave_the_others_alone() {
    let local = local();
    let (first, second) = two_nodes(&local).await;
    let mut admin = connect(&first);
    run(&mut admin, "CREATE DATABASE app").await;
    let mut other = connect(&second);
    run(&mut other, "CREATE TABLE t (v text)").await;
    run(&mut other, "BEGIN; INSERT INTO t VALUES ('kept')").await;
    let version = leased(&second).version_of(catalog::database::FIRST);

    let mut app = connect_to(&first, "app");
    run(&mut app, "CREATE EXTENSION citext; CREATE TABLE t (v citext); DROP TABLE t; CREATE TABLE u (v citext)").await;
    app.close().await;
    assert_eq!(leased(&second).version_of(catalog::database::FIRST), version);

    run(&mut admin, "CREATE DATABASE copy TEMPLATE app").await;
    assert!(!leased(&second).is_loaded(id_of(&second, "app")) && !leased(&second).is_loaded(id_of(&second, "copy")));
    run(&mut admin, "DROP DATABASE app").await;

    assert_eq!(run(&mut other, "COMMIT; SELECT v FROM t").await, ["kept"]);
    let mut copy = connect_to(&second, "copy");
    assert_eq!(run(&mut copy, "INSERT INTO u VALUES ('A'); SELECT v::text FROM u WHERE v = 'a'").await, ["A"]);
}

#[tokio::test]
async fn copies_of_a_database_with_extensions_end_no_transaction_elsewhere() {
    let local = local();
    let (first, second) = two_nodes(&local).await;
    let mut admin = connect(&first);
    run(&mut admin, "CREATE DATABASE app").await;

    let mut app = connect_to(&first, "app");
    for extension in ["uuid-ossp", "citext", "pg_trgm", "pgcrypto", "hstore"] {
        run(&mut app, &format!("CREATE EXTENSION \"{extension}\"")).await;
    }
    let create_table = |number| format!("CREATE TABLE t{number} (id uuid PRIMARY KEY DEFAULT uuid_generate_v4());");
    run(&mut app, &String::from_iter((0..100).map(create_table))).await;
    app.close().await;

    let mut other = connect(&second);
    run(&mut other, "CREATE TABLE t (v text)").await;
    run(&mut other, "BEGIN; SELECT pg_advisory_lock(1); INSERT INTO t VALUES ('kept')").await;
    for number in 1..=4 {
        run(&mut admin, &format!("CREATE DATABASE app{number} TEMPLATE app")).await;
        assert!(last_entry_bytes(&first).await < 1_000, "the entry has no record of the copy");
        assert!(!leased(&second).is_loaded(id_of(&second, &format!("app{number}"))));
    }

    assert_eq!(run(&mut other, "COMMIT; SELECT v, pg_advisory_unlock(1)::text FROM t").await, ["kept", "true"]);
    assert_eq!([&first, &second].map(|node| leased(node).lapses()), [0, 0]);
    let mut copy = connect_to(&second, "app4");
    assert_eq!(run(&mut copy, "INSERT INTO t99 DEFAULT VALUES RETURNING length(id::text)::text").await, ["36"]);
}

#[tokio::test]
async fn the_integrity_check_reaches_a_database_that_is_not_loaded() {
    let local = local();
    let (first, second) = two_nodes(&local).await;
    run(&mut connect(&first), "CREATE DATABASE app").await;
    run(&mut connect_to(&first, "app"), "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await;

    assert!(!leased(&second).is_loaded(id_of(&second, "app")));
    let request = CheckTablesRequest { database: "app".into(), table: String::new() };
    assert_eq!(second.check_tables(&request).await.unwrap().tables, 1);
}

#[tokio::test]
async fn a_database_is_dropped_with_the_temporary_tables_of_a_lost_session() {
    let local = local();
    let node = node(&local).await;
    let mut admin = connect(&node);
    run(&mut admin, "CREATE DATABASE app").await;

    // A temporary table that names a shared type is published, and stays if its session is not closed.
    let mut lost = connect_to(&node, "app");
    run(&mut lost, "CREATE TYPE mood AS ENUM ('calm'); CREATE TEMP TABLE t (id serial, m mood)").await;
    drop(lost);
    assert_eq!(leased(&node).load(id_of(&node, "app")).await.unwrap().tables().count(), 1);

    run(&mut admin, "DROP DATABASE app").await;
}

#[tokio::test]
async fn a_large_change_is_read_by_the_next_statement_of_its_database() {
    let local = local();
    let (first, second) = two_nodes(&local).await;
    let mut writer = connect(&first);
    let mut reader = connect(&second);
    run(&mut writer, "CREATE TABLE t (a text); INSERT INTO t VALUES ('a')").await;
    assert_eq!(run(&mut reader, "SELECT * FROM t").await, ["a"]);

    let function =
        format!("CREATE FUNCTION f() RETURNS int LANGUAGE sql AS $$SELECT length('{}')$$", "x".repeat(300_000));
    run(&mut writer, &format!("{function}; ALTER TABLE t ADD b text DEFAULT 'b'")).await;
    assert!(last_entry_bytes(&first).await < 1_000, "the entry has only keys");
    run(&mut writer, "ALTER TABLE t ADD c text DEFAULT 'c'").await;

    assert!(!leased(&second).is_ready(catalog::database::FIRST));
    assert_eq!(run(&mut reader, "SELECT *, f()::text FROM t").await, ["a", "b", "c", "300000"]);
}

/// A node that is cut off cannot read it.
#[tokio::test]
async fn a_rollback_does_not_read_the_catalog() {
    let local = local();
    let (first, second) = two_nodes(&local).await;
    let mut writer = connect(&first);
    let mut reader = connect(&second);
    run(&mut reader, "BEGIN").await;

    let body = "x".repeat(300_000);
    run(&mut writer, &format!("CREATE FUNCTION f() RETURNS int LANGUAGE sql AS $$SELECT length('{body}')$$")).await;
    assert!(!leased(&second).is_ready(catalog::database::FIRST));

    run(&mut reader, "ROLLBACK;").await;
    assert!(!leased(&second).is_ready(catalog::database::FIRST));
    assert_eq!(run(&mut reader, "SELECT f()::text").await, ["300000"]);
}

#[tokio::test]
async fn a_role_is_kept_by_its_objects_in_a_database_that_is_not_loaded() {
    let local = local();
    let (first, second) = two_nodes(&local).await;
    let mut admin = connect(&second);
    run(&mut admin, "CREATE ROLE ann").await;
    run(&mut admin, "CREATE DATABASE app").await;
    let mut app = connect_to(&first, "app");
    run(&mut app, "CREATE TABLE t (); CREATE TABLE u (); ALTER TABLE t OWNER TO ann; GRANT SELECT ON u TO ann").await;

    let error = rows(&mut admin, "DROP ROLE ann").await.unwrap_err();
    assert_eq!(error.detail.as_deref(), Some("2 objects in database app"));
    run(&mut app, "DROP TABLE t").await;
    let error = rows(&mut admin, "DROP ROLE ann").await.unwrap_err();
    assert_eq!(error.detail.as_deref(), Some("1 object in database app"));
    assert!(!leased(&second).is_loaded(id_of(&second, "app")));

    app.close().await;
    run(&mut admin, "DROP DATABASE app").await;
    run(&mut admin, "DROP ROLE ann").await;
}

#[tokio::test]
async fn idle_databases_are_evicted_and_a_new_one_costs_the_same() {
    const DATABASES: usize = 540;

    let local = local();
    let node = node(&local).await;
    let mut admin = connect(&node);
    let mut entry_sizes = Vec::new();
    for number in 1_000..1_000 + DATABASES {
        run(&mut admin, &format!("CREATE DATABASE d{number}")).await;
        entry_sizes.push(last_entry_bytes(&node).await);
    }
    assert!(entry_sizes[DATABASES - 1] < entry_sizes[0] + 16, "{entry_sizes:?}");

    let mut oldest = connect_to(&node, "d1000");
    run(&mut oldest, "CREATE TABLE t AS SELECT 'kept' AS v").await;
    oldest.close().await;
    drop(oldest);
    for number in 1_001..1_000 + DATABASES {
        node.open_database(&format!("d{number}")).await.unwrap();
    }

    leased(&node).evict_idle();
    assert!(!leased(&node).is_loaded(id_of(&node, "d1000")));
    assert!(leased(&node).is_loaded(catalog::database::FIRST), "a session has it open");
    assert_eq!(run(&mut connect_to(&node, "d1000"), "SELECT v FROM t").await, ["kept"]);
}
