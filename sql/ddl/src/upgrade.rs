//! Upgrades the definitions that older releases stored: resolves the names in plain SQL, and adds the missing
//! [partition constraints](partition_constraint). This runs when a gateway starts and after a restore.

use catalog::{
    error::{SqlResult, SqlState},
    store,
    types::{FormatSettings, values},
};
use futures::future::BoxFuture;
use gateway::Gateway;
use kv::{CommitOptions, CommitTsFloor};

use super::PendingDdl;
use crate::partition::partition_constraint;

/// Maximum attempts to upgrade one database's stored definitions. An attempt fails if another gateway changes the
/// catalog at the same time.
const ATTEMPTS: usize = 20;

/// A part of the upgrade, which has its own transaction.
enum Step {
    Names,
    PartitionConstraints,
}

/// Upgrades the stored definitions of all databases. Several gateways may do so at once.
///
/// A definition whose names cannot be resolved is logged and skipped. The error of one database is returned after
/// the others have been upgraded.
pub fn upgrade_definitions(gateway: &Gateway) -> BoxFuture<'_, SqlResult<()>> {
    Box::pin(async move {
        let catalog = gateway.known_catalog();
        let has_unbound = catalog.has_unbound();
        let is_old = |id: &u32| has_unbound || !partition_constraint::missing(&gateway.known_database(*id)).is_empty();
        let databases = Vec::from_iter(catalog.databases().map(|database| database.id).filter(is_old));
        let mut result = Ok(());
        for database in databases {
            for attempt in 1..=ATTEMPTS {
                match upgrade_database(gateway, database).await {
                    Err(error) if error.sqlstate == SqlState::SERIALIZATION_FAILURE && attempt < ATTEMPTS => {}
                    outcome => {
                        result = result.and(outcome);
                        break;
                    }
                }
            }
        }
        result
    })
}

async fn upgrade_database(gateway: &Gateway, database: u32) -> SqlResult<()> {
    upgrade_step(gateway, database, Step::Names).await?;
    upgrade_step(gateway, database, Step::PartitionConstraints).await
}

async fn upgrade_step(gateway: &Gateway, database: u32, step: Step) -> SqlResult<()> {
    let txn = gateway.client().begin().await?;
    let catalog = store::catch_up(&txn, &gateway.known_catalog()).await?.of_database(database);
    let now_us = txn.start_ts().physical_ms() as i64 * 1000;
    let changes = match step {
        Step::Names => catalog.upgrade(&values::session_snapshot(&FormatSettings::default(), now_us)),
        Step::PartitionConstraints => {
            let mut pending = PendingDdl::new(&catalog);
            partition_constraint::update(gateway, &mut pending, partition_constraint::missing(&catalog)).await?;
            pending.changes
        }
    };
    if changes.is_empty() {
        return Ok(());
    }
    let version = gateway.write_catalog(&txn, &changes.stored(database), None).await?;
    txn.commit(CommitOptions { floor: CommitTsFloor::Pd, max_commit_ts: None }).await?;
    gateway.publish(version).await
}
