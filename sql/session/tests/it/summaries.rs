//! The summaries by which background services find their databases: their check, and their repair.

use std::sync::Arc;

use catalog::{
    changes::CatalogChanges,
    database::{FIRST, NONE},
    store,
    summary::Feature,
};
use futures::future::select;
use proto::wire::CheckTablesRequest;
use session::SqlNode;

use crate::support::{connect, local, node, rows};

const SCHEMA: [&str; 5] = [
    "CREATE EXTENSION pg_cron",
    "CREATE EXTENSION pg_stat_statements",
    "CREATE SUBSCRIPTION s CONNECTION 'host=nowhere' PUBLICATION p WITH (connect = false)",
    "ALTER SUBSCRIPTION s ENABLE",
    "CREATE TABLE t (id int PRIMARY KEY)",
];

async fn faults(node: &Arc<SqlNode>) -> Vec<String> {
    let faults = node.check_tables(&CheckTablesRequest::default()).await.expect("the check runs").faults;
    faults.into_iter().map(|fault| format!("{} {} {}", fault.database, fault.kind, fault.object)).collect()
}

/// Does what `backup schedule set` does in release 0.2: derives the summary of `postgres` from the cluster part alone.
async fn damage(node: &SqlNode) {
    commit(node, &CatalogChanges { database: NONE, renews_summary: true, ..CatalogChanges::default() }).await;
}

async fn commit(node: &SqlNode, changes: &CatalogChanges) {
    let gateway = node.gateway();
    let txn = gateway.client().begin().await.expect("a transaction");
    let version = gateway.write_catalog(&txn, changes, None).await.expect("the change fits");
    store::commit(&txn).await.expect("the change is committed");
    gateway.publish(version).await.expect("the change is published");
}

#[tokio::test]
async fn a_damaged_summary_is_found_and_repaired() {
    let local = local();
    let node = node(&local).await;
    let mut session = connect(&node);
    for statement in SCHEMA {
        rows(&mut session, statement).await.expect(statement);
    }
    assert!(faults(&node).await.is_empty());

    // A backup schedule is set with a change that belongs to no database.
    commit(&node, &CatalogChanges::default()).await;
    assert!(faults(&node).await.is_empty());
    assert!(node.gateway().known_catalog().database_has(FIRST, Feature::Subscriptions));

    damage(&node).await;
    let expected = ["subscriptions", "pg_cron", "pg_stat_statements"].map(|part| format!("postgres summary {part}"));
    assert_eq!(faults(&node).await, expected);

    let gateway = node.gateway();
    let next_version = gateway.known_catalog().version + 1;
    let repaired = Box::pin(gateway.leased_catalog().expect("the node has started").reached(next_version));
    select(gateway::summary_repair::run(Arc::downgrade(gateway)), repaired).await;
    assert!(faults(&node).await.is_empty());
    assert!(gateway.known_catalog().database_has(FIRST, Feature::Cron));

    // This node has no subscriber, which the alert on subscriptions must be able to tell.
    let statuses = system::cluster::subscriptions::status_of_all(gateway).await.expect("the states");
    assert!(matches!(&statuses[..], [status] if status.enabled && !status.is_running), "{statuses:?}");
}
