//! Upgrades object definitions that older releases stored as plain SQL, by resolving the names in them. This runs when
//! a gateway starts and after a restore.

use catalog::{
    error::{SqlResult, SqlState},
    store,
    types::{FormatSettings, values},
};
use futures::future::BoxFuture;
use kv::{CommitOptions, CommitTsFloor};

use crate::gateway::Gateway;

/// Maximum attempts to upgrade one database's stored definitions. An attempt fails if another gateway changes the
/// catalog at the same time.
const ATTEMPTS: usize = 20;

impl Gateway {
    /// Upgrades the stored definitions of all databases. Several gateways may do so at once.
    ///
    /// A definition whose names cannot be resolved is logged and skipped. The error of one database is returned after
    /// the others have been upgraded.
    pub fn upgrade_definitions(&self) -> BoxFuture<'_, SqlResult<()>> {
        Box::pin(async move {
            let known = self.known_catalog();
            let databases =
                Vec::from_iter(known.databases().map(|database| database.id).filter(|_| known.has_unbound()));
            let mut result = Ok(());
            for database in databases {
                for attempt in 1..=ATTEMPTS {
                    match self.upgrade_database(database).await {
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

    async fn upgrade_database(&self, database: u32) -> SqlResult<()> {
        let txn = self.client().begin().await?;
        let catalog = store::catch_up(&txn, &self.known_catalog()).await?.of_database(database);
        let now_us = txn.start_ts().physical_ms() as i64 * 1000;
        let changes = catalog.upgrade(&values::facts(&FormatSettings::default(), now_us));
        if changes.is_empty() {
            return Ok(());
        }
        let version = self.write_catalog(&txn, &changes.stored(database), None).await?;
        txn.commit(CommitOptions { floor: CommitTsFloor::Pd, max_commit_ts: None }).await?;
        self.publish(version).await
    }
}
