//! Checks that a definition that cannot be read fails only itself. The tests damage descriptors in the KV layer.

use std::sync::Arc;

use catalog::{ObjectDescriptor, changes::CatalogChanges, store};
use session::LocalSession;

use super::support::{connect, local, node, rows};

const SCHEMA: [&str; 10] = [
    "CREATE TABLE healthy (n int)",
    "CREATE TABLE t (n int, m int)",
    "CREATE VIEW bad_view AS SELECT n FROM t",
    "CREATE VIEW above AS SELECT n FROM bad_view",
    "CREATE FUNCTION bad_function(int) RETURNS int RETURN 1",
    "CREATE TYPE bad_type AS ENUM ('a')",
    "CREATE TRIGGER bad_trigger BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()",
    "CREATE RULE bad_rule AS ON DELETE TO t DO NOTHING",
    "CREATE STATISTICS bad_statistics ON n, m FROM t",
    "COMMENT ON VIEW bad_view IS 'a second statement'",
];

/// Returns a session of a database in which no object whose name begins with `bad_` can be read.
async fn damaged_database() -> (kv::local::LocalKv, LocalSession) {
    let local = local();
    let mut session = connect(&node(&local).await);
    for sql in SCHEMA {
        run(&mut session, sql).await;
    }

    let txn = local.client.begin().await.expect("a transaction");
    let catalog = store::load(&txn, catalog::database::FIRST).await.expect("the catalog");
    let mut changes = CatalogChanges::default();
    for object in catalog.objects().filter(|object| object.name.starts_with("bad_")) {
        let mut damaged = ObjectDescriptor { version: object.version + 1, ..ObjectDescriptor::clone(object) };
        damaged.statements[0].push_str(" (");
        changes.base.namesakes.insert(object.id);
        changes.put_objects.push(Arc::new(damaged));
    }
    store::write((&local.client, &txn), &catalog, &changes, None).await.expect("the change fits");
    store::commit(&txn).await.expect("the change is committed");

    // A strong lock brings the gateway's catalog up to date.
    run(&mut session, "BEGIN; LOCK healthy; COMMIT").await;
    (local, session)
}

async fn run(session: &mut LocalSession, sql: &str) -> Vec<String> {
    rows(session, sql).await.expect(sql).concat()
}

#[tokio::test]
async fn the_system_tables_list_unreadable_objects() {
    let (_local, mut session) = damaged_database().await;
    let columns = "SELECT column_name::text FROM information_schema.columns WHERE table_name = 'healthy'";
    assert_eq!(run(&mut session, columns).await, ["n"]);

    for (table, column) in [
        ("pg_class", "relname"),
        ("pg_proc", "proname"),
        ("pg_type", "typname"),
        ("pg_trigger", "tgname"),
        ("pg_rewrite", "rulename"),
        ("pg_statistic_ext", "stxname"),
    ] {
        let names = run(&mut session, &format!("SELECT {column}::text FROM {table}")).await;
        assert!(names.iter().any(|name| name.starts_with("bad_")), "{table}");
    }
    for table in ["pg_depend", "pg_description", "pg_constraint", "pg_attrdef", "pg_cast", "pg_operator", "pg_enum"] {
        run(&mut session, &format!("SELECT count(*) FROM {table}")).await;
    }
}

#[tokio::test]
async fn uses_and_dumps_of_unreadable_objects_fail() {
    let (_local, mut session) = damaged_database().await;
    for sql in [
        "TABLE bad_view",
        "TABLE above",
        "SELECT bad_function(1)",
        "UPDATE t SET n = 1",
        "SELECT pg_get_viewdef('bad_view'::regclass)",
        "SELECT pg_get_function_sqlbody(oid) FROM pg_proc WHERE proname = 'bad_function'",
        "SELECT pg_get_expr(typdefaultbin, 0) FROM pg_type WHERE typname = 'bad_type'",
        "SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgname = 'bad_trigger'",
        "SELECT pg_get_ruledef(oid) FROM pg_rewrite WHERE rulename = 'bad_rule'",
        "SELECT pg_get_statisticsobjdef(oid) FROM pg_statistic_ext",
    ] {
        assert!(rows(&mut session, sql).await.is_err(), "{sql}");
    }
}

#[tokio::test]
async fn unreadable_objects_can_be_replaced_and_dropped() {
    let (_local, mut session) = damaged_database().await;
    for sql in [
        "CREATE OR REPLACE VIEW bad_view AS SELECT m AS n FROM t",
        "DROP FUNCTION bad_function",
        "DROP TYPE bad_type",
        "DROP TRIGGER bad_trigger ON t",
        "DROP RULE bad_rule ON t",
        "DROP STATISTICS bad_statistics",
        "INSERT INTO t VALUES (1, 2)",
    ] {
        run(&mut session, sql).await;
    }
    assert_eq!(run(&mut session, "SELECT n::text FROM above").await, ["2"]);
}
