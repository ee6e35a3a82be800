//! Upgrades the definitions that older releases stored: resolves the names in plain SQL, and adds the missing
//! [partition constraints](partition_constraint). This runs when a gateway starts and after a restore.
//!
//! Also takes definitions from the [dialect](pg::dialect) of PostgreSQL 15 to that of 18: before an upgrade is
//! finalized, and after the restore of an older backup.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    store,
    types::{FormatSettings, values},
};
use futures::future::BoxFuture;
use gateway::Gateway;
use kv::{CommitOptions, CommitTsFloor};
use proto::version::Feature;
use table::{expression::DEFAULT_SETTINGS, write::Target};

use super::PendingDdl;
use crate::{index::reindex::Rebuild, partition::partition_constraint};

/// Maximum attempts to upgrade one database's stored definitions. An attempt fails if another gateway changes the
/// catalog at the same time.
const ATTEMPTS: usize = 20;

/// A part of the upgrade, which has its own transaction.
#[derive(Clone, Copy)]
enum Step {
    Names,
    PartitionConstraints,
    Keywords,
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
            result = result.and(upgrade_database(gateway, database, &[Step::Names, Step::PartitionConstraints]).await);
        }
        result
    })
}

/// Prepares all databases for the dialect of PostgreSQL 18. Fails with 55000, and changes nothing, if an index or a
/// partition key depends on a result that changes.
pub fn prepare_for_postgres18(gateway: &Gateway) -> BoxFuture<'_, SqlResult<()>> {
    /// The maximum number of definitions that the error lists.
    const MAX_LISTED: usize = 20;
    Box::pin(async move {
        let (databases, mut blockers) = (Vec::from_iter(gateway.known_catalog().databases()), Vec::new());
        for database in &databases {
            let catalog = gateway.known_database(database.id);
            catalog::user_types::learn(&catalog);
            let changes = catalog.tables().flat_map(|table| catalog.dialect_changes_of_keys(table));
            for change in changes.filter(|change| change.affects_keys).take(MAX_LISTED - blockers.len()) {
                blockers.push(format!("{} in database {}: {}", change.object, database.name, change.detail));
            }
        }
        if !blockers.is_empty() {
            let message = "the upgrade cannot be finalized: these keys depend on results that PostgreSQL 18 changes";
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_detail(blockers.join("\n"))
                .with_hint("Drop them, and create them again afterwards. See the view flaredb.upgrade_check."));
        }
        for database in databases {
            upgrade_database(gateway, database.id, &[Step::Keywords]).await?;
        }
        Ok(())
    })
}

/// Converts what was restored from a backup of the cluster version `version`, if that had the dialect of PostgreSQL 15
/// and this cluster has not: quotes the newer keywords, and rebuilds the indexes whose entries may differ. Converts the
/// database `only`, or else all. Fails with 23505 if rows now collide in a unique index.
pub fn convert_restored<'a>(gateway: &'a Gateway, version: u32, only: Option<&'a str>) -> BoxFuture<'a, SqlResult<()>> {
    Box::pin(async move {
        if version >= Feature::Postgres18.since() || pg::dialect::is_postgres15() {
            return Ok(());
        }
        let mut databases = Vec::from_iter(gateway.known_catalog().databases());
        databases.retain(|database| only.is_none_or(|name| name == database.name));
        for database in databases {
            upgrade_database(gateway, database.id, &[Step::Keywords]).await?;
            catalog::user_types::in_session(database.id, rebuild_changed_indexes(gateway, database.id)).await?;
        }
        Ok(())
    })
}

async fn rebuild_changed_indexes(gateway: &Gateway, database: u32) -> SqlResult<()> {
    let catalog = gateway.known_database(database);
    catalog::user_types::learn(&catalog);
    for table in Vec::from_iter(catalog.tables()) {
        let mut changes = catalog.dialect_changes_of_keys(table);
        changes.retain(|change| change.affects_keys);
        for change in changes.iter().filter(|change| change.index.is_none()) {
            tracing::warn!(
                object = change.object,
                detail = change.detail,
                "restored rows may lie in the wrong partition"
            );
        }
        let stale = BTreeSet::from_iter(changes.iter().filter_map(|change| change.index));
        if stale.is_empty() || table.family.partitioned_by.is_some() {
            continue;
        }
        let target = Target::new(Arc::clone(table));
        for index in &target.indexes {
            if index.descriptor.public && stale.contains(&index.descriptor.id) {
                Rebuild { target: &target, index, evaluator: &*DEFAULT_SETTINGS }.beside_writers(gateway).await?;
            }
        }
    }
    Ok(())
}

async fn upgrade_database(gateway: &Gateway, database: u32, steps: &[Step]) -> SqlResult<()> {
    for step in steps {
        let mut attempts = 1;
        while let Err(error) = upgrade_step(gateway, database, *step).await {
            if error.sqlstate != SqlState::SERIALIZATION_FAILURE || attempts == ATTEMPTS {
                return Err(error);
            }
            attempts += 1;
        }
    }
    Ok(())
}

async fn upgrade_step(gateway: &Gateway, database: u32, step: Step) -> SqlResult<()> {
    let txn = gateway.client().begin().await?;
    let catalog = store::catch_up(&txn, &gateway.known_catalog()).await?.of_database(database);
    let now_us = txn.start_ts().physical_ms() as i64 * 1000;
    let changes = match step {
        Step::Names => catalog.upgrade(&values::session_snapshot(&FormatSettings::default(), now_us)),
        Step::Keywords => catalog.quote_newer_keywords(),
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
