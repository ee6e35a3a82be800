//! Tests the upgrade of object definitions that older builds stored as plain SQL, with unresolved names. The test
//! writes such records directly to the catalog, and checks that a gateway resolves the names.

use std::sync::Arc;

use catalog::{CatalogSnapshot, ObjectDescriptor, TableDescriptor, changes::CatalogChanges, error::SqlState, store};
use kv::{Pd, local::LocalKv};
use session::SqlNode;

use super::support::{connect, local, node, rows};

/// Names and definitions of the objects, in the form in which older builds stored them.
const OBJECTS: [(&str, &str); 4] = [
    ("label", "CREATE FUNCTION label(anyelement) RETURNS text LANGUAGE sql AS $$SELECT 'old'$$"),
    ("broken", "CREATE VIEW broken AS SELECT 1 AS n"),
    ("labels", "CREATE VIEW labels AS SELECT label(n) FROM t"),
    ("first", "CREATE FUNCTION first() RETURNS text RETURN (SELECT label(min(n)) FROM t)"),
];

async fn load(local: &LocalKv) -> CatalogSnapshot {
    store::load(&local.client.begin().await.expect("a transaction")).await.expect("the catalog")
}

/// Creates the test schema, and rewrites its definitions in the old format, with unresolved names. The view `broken` is
/// made to name a missing table.
async fn write_old_catalog(local: &LocalKv, node: &Arc<SqlNode>) {
    let mut session = connect(node);
    let table = ["CREATE SCHEMA app", "SET search_path = app", "CREATE TABLE t (n int, s text CHECK (true))"];
    for statement in table.into_iter().chain(OBJECTS.map(|(_, text)| text)) {
        rows(&mut session, statement).await.expect(statement);
    }
    let catalog = load(local).await;
    let mut changes = CatalogChanges::default();
    let mut table = TableDescriptor::clone(catalog.table("app", "t").expect("the table"));
    (table.family.is_unbound, table.version) = (true, table.version + 1);
    table.columns[1].default = Some("label(1)".into());
    table.checks[0].expr = "s = label(n)".into();
    changes.put.push(Arc::new(table));
    for (name, text) in OBJECTS {
        let old = ObjectDescriptor::clone(catalog.objects().find(|object| object.name == name).expect(name));
        let statements = vec![if name == "broken" { format!("{text} FROM missing") } else { text.to_owned() }];
        changes.namesakes.insert(old.id);
        changes.put_objects.push(Arc::new(ObjectDescriptor {
            statements,
            is_bound: false,
            version: old.version + 1,
            ..old
        }));
    }
    let txn = local.client.begin().await.expect("a transaction");
    let version = store::write((&local.client, &txn), 0, &catalog, &changes, None).await.expect("the change fits");
    store::commit(&txn).await.expect("the change is committed");
    local.pd.publish_catalog(version.number, version.entry).await.expect("the node has the change");
}

#[tokio::test]
async fn old_definitions_are_bound_beside_one_that_cannot_be() {
    let local = local();
    let node = node(&local).await;
    write_old_catalog(&local, &node).await;
    ddl::upgrade::upgrade_definitions(node.gateway()).await.expect("the upgrade ends");
    let upgraded = load(&local).await;
    let unbound = upgraded.objects().filter(|object| object.is_bindable() && !object.is_bound);
    assert_eq!(Vec::from_iter(unbound.map(|object| object.name.as_str())), ["broken"]);
    ddl::upgrade::upgrade_definitions(node.gateway()).await.expect("a second upgrade ends");
    assert_eq!(load(&local).await.version, upgraded.version);

    let mut session = connect(&node);
    for (statement, expected) in [
        ("CREATE FUNCTION app.label(int) RETURNS text RETURN 'new'", ""),
        ("ALTER TABLE app.t RENAME n TO m", ""),
        ("INSERT INTO app.t VALUES (1) RETURNING s", "old"),
        ("SELECT label, app.first() FROM app.labels", "old old"),
    ] {
        assert_eq!(rows(&mut session, statement).await.expect(statement).concat().join(" "), expected);
    }
    let error = rows(&mut session, "INSERT INTO app.t VALUES (2, 'new')").await.expect_err("the check holds");
    assert_eq!(error.sqlstate, SqlState::CHECK_VIOLATION);
    let listing = "SELECT relname FROM pg_class";
    rows(&mut session, listing).await.expect_err("a dump must not omit the broken view");
    rows(&mut session, "DROP VIEW app.broken").await.expect("the broken view can be dropped");
    rows(&mut session, listing).await.expect(listing);
    assert!(!load(&local).await.has_unbound());
}
