//! Checks that an old cluster is like a new one: oids wrap, skip those in use, and never tie two objects together. The
//! tests move the stored counter, in place of creating billions of objects.

use std::sync::Arc;

use catalog::{
    error::{Severity, SqlState},
    store::{self, NEXT_ID},
};
use gateway::config::Startup;
use kv::local::LocalKv;
use session::{LocalSession, SqlNode};

use super::support::{connect, local, node, rows};

/// The number of counter values after which the oids repeat.
const CYCLE: u64 = 1 << 32;

/// Creates one of most kinds of objects and parts in the schema that comes first on the search path.
const OBJECTS: &str = "
    CREATE TYPE mood AS ENUM ('sad', 'glad');
    CREATE TABLE parent (id int PRIMARY KEY) PARTITION BY HASH (id);
    CREATE TABLE orders (id serial PRIMARY KEY, state text NOT NULL DEFAULT 'new' CHECK (state <> ''), feeling mood,
        code int UNIQUE DEFERRABLE, parent int REFERENCES parent);
    CREATE TABLE part PARTITION OF parent FOR VALUES WITH (MODULUS 1, REMAINDER 0);
    CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE TRIGGER keep BEFORE INSERT ON parent FOR EACH ROW EXECUTE FUNCTION keep();
    CREATE POLICY everyone ON orders USING (true);
    CREATE VIEW states AS SELECT state FROM orders;
    CREATE OR REPLACE VIEW states AS SELECT state, feeling FROM orders;
    ALTER TYPE mood ADD VALUE 'calm'";

const ALL_OIDS: &str = "
    SELECT oid::text FROM (
        SELECT oid FROM pg_class UNION ALL SELECT oid FROM pg_type UNION ALL SELECT oid FROM pg_constraint
        UNION ALL SELECT oid FROM pg_attrdef UNION ALL SELECT oid FROM pg_trigger UNION ALL SELECT oid FROM pg_policy
        UNION ALL SELECT oid FROM pg_enum UNION ALL SELECT oid FROM pg_rewrite UNION ALL SELECT oid FROM pg_proc
    ) AS catalog_rows";

async fn run(session: &mut LocalSession, sql: &str) -> Vec<String> {
    rows(session, sql).await.expect(sql).concat()
}

fn log_in(node: &Arc<SqlNode>, user: &str, database: &str) -> LocalSession {
    let startup = Startup { user: user.into(), database: database.into(), ..Startup::default() };
    node.connect_local(startup).expect("the session is let in")
}

/// Sets the oid counter, and makes the gateway notice it.
async fn set_counter(local: &LocalKv, session: &mut LocalSession, value: u64) {
    let txn = local.client.begin().await.expect("a transaction");
    store::set_counter(&txn, NEXT_ID, value).expect("the counter is written");
    store::commit(&txn).await.expect("the counter is committed");
    run(session, "CREATE SCHEMA scratch").await;
    run(session, "DROP SCHEMA scratch").await;
}

/// Returns the oids of the rows in the main system tables, in ascending order.
async fn all_oids(session: &mut LocalSession) -> Vec<u32> {
    let mut oids = Vec::from_iter(run(session, ALL_OIDS).await.iter().map(|oid| oid.parse().expect("an oid")));
    oids.sort_unstable();
    oids
}

#[tokio::test]
async fn a_file_node_leads_back_to_its_relation() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE TABLE first (a int); CREATE TEMP TABLE passing (a int)").await;
    let file_nodes = "SELECT relfilenode::text FROM pg_class WHERE relname IN ('first', 'passing') ORDER BY relname";
    let file_nodes = Vec::from_iter(run(&mut session, file_nodes).await.iter().map(|n| n.parse::<u32>().expect(n)));
    assert!(file_nodes.iter().all(|file_node| pg::oids::is_reserved(*file_node)), "{file_nodes:?}");

    run(&mut session, OBJECTS).await;
    let misled = "
        SELECT count(*)::text FROM pg_class WHERE relfilenode <> 0 AND relnamespace = 'public'::regnamespace
            AND pg_filenode_relation(0, relfilenode)::oid IS DISTINCT FROM oid";
    assert_eq!(run(&mut session, misled).await, ["0"]);
}

#[tokio::test]
async fn a_second_cycle_skips_the_oids_in_use() {
    let local = local();
    let mut session = connect(&node(&local).await);
    let builtin_oids = all_oids(&mut session).await;
    set_counter(&local, &mut session, 2 * CYCLE - 20).await;
    run(&mut session, OBJECTS).await;
    let first_oids = all_oids(&mut session).await;

    set_counter(&local, &mut session, 3 * CYCLE - 20).await;
    run(&mut session, "CREATE SCHEMA later; SET search_path = later").await;
    run(&mut session, OBJECTS).await;
    let mut new_oids = all_oids(&mut session).await;
    new_oids.retain(|oid| builtin_oids.binary_search(oid).is_err());
    assert_eq!(new_oids.len(), 2 * (first_oids.len() - builtin_oids.len()));
    assert!(new_oids.is_sorted_by(|earlier, later| earlier < later), "two rows have one oid: {new_oids:?}");
    assert!(new_oids.iter().all(|oid| *oid >= pg::oids::FIRST_USER && !pg::oids::is_reserved(*oid)), "{new_oids:?}");

    run(&mut session, "DROP SCHEMA later CASCADE; RESET search_path").await;
    assert_eq!(all_oids(&mut session).await, first_oids);
}

#[tokio::test]
async fn dropping_a_table_leaves_the_defaults_of_others() {
    let local = local();
    let mut session = connect(&node(&local).await);
    set_counter(&local, &mut session, CYCLE + 20_000).await;
    run(&mut session, "CREATE TABLE orders (id int, state text DEFAULT 'new')").await;

    for distance in [400_000, CYCLE] {
        set_counter(&local, &mut session, CYCLE + 20_000 + distance).await;
        run(&mut session, "CREATE TEMP TABLE x (p int, q int DEFAULT 0) ON COMMIT DROP").await;
        assert_eq!(run(&mut session, "INSERT INTO orders (id) VALUES (1) RETURNING state").await, ["new"]);
    }
}

#[tokio::test]
async fn objects_and_databases_work_at_any_age() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE ROLE ann; CREATE ROLE bob").await;

    for age in [999_990, 1_300_000, 24_000_000, (1 << 31) - 20, 2_979_999_980] {
        set_counter(&local, &mut session, CYCLE + age).await;
        run(&mut session, &format!("CREATE SCHEMA s{age}; SET search_path = s{age}")).await;
        run(&mut session, OBJECTS).await;
        run(&mut session, "INSERT INTO orders (feeling) VALUES ('calm')").await;
        assert_eq!(run(&mut session, "SELECT sum(id)::text, min(state) FROM orders").await, ["1", "new"]);

        run(&mut session, &format!("CREATE DATABASE ann{age} OWNER ann")).await;
        run(&mut session, &format!("CREATE DATABASE bob{age} OWNER bob")).await;
        run(&mut session, "SET ROLE bob").await;
        let error = rows(&mut session, &format!("DROP DATABASE ann{age}")).await.expect_err("bob is not the owner");
        assert_eq!(error.sqlstate, catalog::error::SqlState::INSUFFICIENT_PRIVILEGE);
        run(&mut session, "RESET ROLE").await;
    }
}

#[tokio::test]
async fn an_index_does_not_take_over_the_entries_of_a_dropped_one() {
    let local = local();
    let mut session = connect(&node(&local).await);
    run(&mut session, "CREATE TABLE t (a int, b int); INSERT INTO t VALUES (1, 2)").await;

    let mut oids = Vec::new();
    for (cycle, column) in [(1, "a"), (2, "b")] {
        set_counter(&local, &mut session, cycle * CYCLE + 50_000).await;
        run(&mut session, &format!("CREATE INDEX i ON t ({column})")).await;
        oids.extend(run(&mut session, "SELECT 'i'::regclass::oid::text").await);
        run(&mut session, "DROP INDEX i").await;
    }
    assert_ne!(oids[0], oids[1]);
}

#[tokio::test]
async fn a_transaction_does_not_draw_the_oids_that_it_has_freed() {
    let local = local();
    let mut session = connect(&node(&local).await);
    let table_oid = "SELECT 't'::regclass::oid::text";
    set_counter(&local, &mut session, CYCLE + 50_000).await;
    run(&mut session, "CREATE TABLE t (a int)").await;
    let dropped_oid = run(&mut session, table_oid).await;

    set_counter(&local, &mut session, 2 * CYCLE + 50_000).await;
    run(&mut session, "DROP TABLE t; CREATE TABLE t (b text)").await;
    assert_ne!(run(&mut session, table_oid).await, dropped_oid);
}

#[tokio::test]
async fn a_session_ends_when_the_oid_of_its_temporary_table_is_used_again() {
    let local = local();
    let node = node(&local).await;
    let mut owner = connect(&node);
    let mut other = connect(&node);
    run(&mut owner, "CREATE TEMP TABLE first (a int)").await;
    set_counter(&local, &mut other, CYCLE + 50_000).await;
    run(&mut owner, "CREATE TEMP TABLE t (a int)").await;

    set_counter(&local, &mut other, 2 * CYCLE + 50_000).await;
    run(&mut other, "CREATE TABLE t (a text); INSERT INTO t VALUES ('permanent')").await;
    let error = rows(&mut owner, "DELETE FROM t").await.expect_err("the temporary table is hidden");
    assert_eq!((error.sqlstate, error.severity), (SqlState::PROGRAM_LIMIT_EXCEEDED, Severity::Fatal));

    owner.close().await;
    assert_eq!(run(&mut other, "TABLE t").await, ["permanent"]);
}

#[tokio::test]
async fn children_stay_in_the_order_of_their_creation_across_the_wrap() {
    let local = local();
    let mut session = connect(&node(&local).await);
    set_counter(&local, &mut session, 2 * CYCLE - 100).await;
    run(&mut session, "CREATE TABLE parent (a text); CREATE TABLE older () INHERITS (parent)").await;
    set_counter(&local, &mut session, 2 * CYCLE).await;
    run(&mut session, "CREATE TABLE newer () INHERITS (parent)").await;

    run(&mut session, "INSERT INTO newer VALUES ('newer'); INSERT INTO older VALUES ('older')").await;
    assert_eq!(run(&mut session, "TABLE parent").await, ["older", "newer"]);
}

#[tokio::test]
async fn the_counter_moves_past_the_oids_of_a_restored_database() {
    let local = local();
    let mut session = connect(&node(&local).await);
    set_counter(&local, &mut session, CYCLE + 50_000).await;
    run(&mut session, "CREATE TABLE restored (a int DEFAULT 1)").await;
    set_counter(&local, &mut session, 2 * CYCLE - 100).await;

    let txn = local.client.begin().await.expect("a transaction");
    let catalog = store::load(&txn, catalog::database::FIRST).await.expect("the catalog");
    store::ids::skip_past(&local.client, &catalog).await.expect("the counter is moved");
    run(&mut session, "CREATE TABLE later (a int)").await;

    let is_next = "SELECT ('later'::regclass::oid::int8 - max(oid)::int8 = 1)::text FROM pg_attrdef";
    assert_eq!(run(&mut session, is_next).await, ["true"]);
}

#[tokio::test]
async fn subscriptions_of_two_databases_never_have_one_oid() {
    let local = local();
    let node = node(&local).await;
    let mut first = connect(&node);
    run(&mut first, "CREATE DATABASE other").await;
    let mut second = log_in(&node, "postgres", "other");

    for (cycle, session) in [(1, &mut first), (2, &mut second)] {
        set_counter(&local, session, cycle * CYCLE + 50_000).await;
        run(session, "CREATE SUBSCRIPTION s CONNECTION 'host=nowhere' PUBLICATION p WITH (connect = false)").await;
    }
    assert_eq!(run(&mut first, "SELECT count(DISTINCT roname)::text FROM pg_replication_origin").await, ["2"]);
}

#[tokio::test]
async fn a_new_role_does_not_inherit_the_temporary_objects_of_a_dropped_one() {
    let local = local();
    let node = node(&local).await;
    let mut admin = connect(&node);
    run(&mut admin, "CREATE TABLE shared (a int)").await;
    set_counter(&local, &mut admin, CYCLE + 50_000).await;
    run(&mut admin, "CREATE ROLE ann LOGIN").await;
    let mut orphan = log_in(&node, "ann", "postgres");
    run(&mut orphan, "CREATE TEMP TABLE t AS SELECT 'kept'::text AS a").await;

    // The view names a permanent table, so it is published, and `t` with it.
    run(&mut admin, "DROP ROLE ann").await;
    run(&mut orphan, "CREATE TEMP VIEW v AS SELECT t.a FROM t, shared").await;
    set_counter(&local, &mut admin, 2 * CYCLE + 50_000).await;
    run(&mut admin, "CREATE ROLE ann").await;

    let owners = "SELECT (relowner = 'ann'::regrole)::text FROM pg_class WHERE relname IN ('t', 'v')";
    assert_eq!(run(&mut admin, owners).await, ["false", "false"]);
    assert_eq!(run(&mut orphan, "TABLE t").await, ["kept"]);
}
