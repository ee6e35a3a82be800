//! Upgrades the definitions that older releases stored: resolves the names in plain SQL, and adds the missing
//! [partition constraints](partition_constraint). This runs when a gateway starts and after a restore.
//!
//! Also takes definitions from the [dialect](pg::dialect) of PostgreSQL 15 to that of 18: before an upgrade is
//! finalized, and after the restore of an older backup.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    Table,
    error::{SqlError, SqlResult, SqlState},
    store,
    types::{FormatSettings, values},
    user_types,
};
use futures::future::BoxFuture;
use gateway::Gateway;
use kv::{CommitOptions, CommitTsFloor};
use proto::version::Feature;
use table::{
    expression::DEFAULT_SETTINGS,
    write::{Target, target::Violation},
};

use super::PendingDdl;
use crate::{index::reindex::Rebuild, integrity::index::Batches, partition::partition_constraint};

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
/// partition key depends on a result that changes, or if this release cannot load an object.
pub fn prepare_for_postgres18(gateway: &Gateway) -> BoxFuture<'_, SqlResult<()>> {
    Box::pin(async move {
        let databases = databases_named(gateway, None);
        let mut blockers = BTreeSet::new();
        for (id, name) in &databases {
            let changes = user_types::in_session(*id, async {
                let catalog = gateway.known_database(*id);
                user_types::learn(&catalog);
                let mut changes = catalog.unreadable_objects();
                changes.extend(catalog.tables().flat_map(|table| catalog.dialect_changes_of_keys(table)));
                changes
            });
            for change in changes.await.into_iter().filter(|change| change.blocks_upgrade) {
                blockers.insert(format!("{} in database {name}: {}", change.object, change.detail));
            }
        }
        refuse_any(
            blockers,
            "the upgrade cannot be finalized: these definitions depend on what PostgreSQL 18 changes",
            "Drop them, and create them again afterwards. See the view flaredb.upgrade_check.",
        )?;
        for (id, _) in databases {
            upgrade_database(gateway, id, &[Step::Keywords]).await?;
        }
        Ok(())
    })
}

/// Converts what was restored from a backup of the cluster version `version`, if that had the dialect of PostgreSQL 15
/// and this cluster has not: quotes the newer keywords, and then does [`repair_restored`]. Converts the database
/// `only`, or else all.
pub fn convert_restored<'a>(gateway: &'a Gateway, version: u32, only: Option<&'a str>) -> BoxFuture<'a, SqlResult<()>> {
    Box::pin(async move {
        if version >= Feature::Postgres18.since() || pg::dialect::is_postgres15() {
            return Ok(());
        }
        for (id, _) in databases_named(gateway, only) {
            upgrade_database(gateway, id, &[Step::Keywords, Step::Names, Step::PartitionConstraints]).await?;
        }
        repair_restored(gateway, only).await
    })
}

/// Rebuilds the indexes whose entries PostgreSQL 15 may have computed otherwise, in the database `only` or else in all.
/// It may be repeated at any time. In the end it fails with 55000 if something needs an administrator: an index that
/// cannot be rebuilt, rows that now belong to another partition, or an object that this release cannot load.
pub fn repair_restored<'a>(gateway: &'a Gateway, only: Option<&'a str>) -> BoxFuture<'a, SqlResult<()>> {
    Box::pin(async move {
        if pg::dialect::is_postgres15() {
            return Ok(());
        }
        let mut faults = BTreeSet::new();
        for (id, name) in databases_named(gateway, only) {
            let found = user_types::in_session(id, repair_database(gateway, id)).await?;
            faults.extend(found.into_iter().map(|fault| format!("database {name}: {fault}")));
        }
        refuse_any(
            faults,
            "the backup is restored, but queries may fail or miss rows because of what PostgreSQL 18 changes",
            "Drop these indexes and objects. Delete the rows that flaredb.check_table names, and insert them again.",
        )
    })
}

/// Returns the id and name of the database `only`, or else of all.
fn databases_named(gateway: &Gateway, only: Option<&str>) -> Vec<(u32, String)> {
    let catalog = gateway.known_catalog();
    let mut all = Vec::from_iter(catalog.databases().map(|database| (database.id, database.name)));
    all.retain(|(_, name)| only.is_none_or(|only| only == name));
    all
}

/// Fails with 55000 if there are any `faults`, and lists the first of them.
fn refuse_any(faults: BTreeSet<String>, message: &str, hint: &str) -> SqlResult<()> {
    const MAX_LISTED: usize = 20;
    if faults.is_empty() {
        return Ok(());
    }
    let detail = Vec::from_iter(faults.into_iter().take(MAX_LISTED)).join("\n");
    Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_detail(detail).with_hint(hint))
}

/// Does [`repair_restored`] for one database, and describes what it could not repair.
async fn repair_database(gateway: &Gateway, database: u32) -> SqlResult<Vec<String>> {
    let catalog = gateway.known_database(database);
    user_types::learn(&catalog);
    let unreadable = catalog.unreadable_objects();
    let mut faults = Vec::from_iter(unreadable.iter().map(|change| format!("{}: {}", change.object, change.detail)));
    for table in Vec::from_iter(catalog.tables()) {
        let mut changes = catalog.dialect_changes_of_keys(table);
        changes.retain(|change| change.blocks_upgrade);
        if changes.iter().any(|change| change.index.is_none()) {
            for partition in catalog.with_partitions(table.id) {
                if partition.family.partitioned_by.is_none() && has_misplaced_row(gateway, partition).await? {
                    faults.push(format!("partition {} has rows that belong to another", partition.shown_name()));
                }
            }
        }
        let stale = BTreeSet::from_iter(changes.iter().filter_map(|change| change.index));
        if stale.is_empty() || table.family.partitioned_by.is_some() {
            continue;
        }
        let target = Target::new(Arc::clone(table));
        for index in &target.indexes {
            if !index.descriptor.public || !stale.contains(&index.descriptor.id) {
                continue;
            }
            let rebuild = Rebuild { target: &target, index, evaluator: &*DEFAULT_SETTINGS };
            if let Err(error) = rebuild.beside_writers(gateway).await {
                faults.push(format!("index {} cannot be rebuilt: {}", index.descriptor.name, error.message));
            }
        }
    }
    Ok(faults)
}

/// Returns whether a row of `partition` lies outside of its bound.
async fn has_misplaced_row(gateway: &Gateway, partition: &Table) -> SqlResult<bool> {
    let txn = gateway.client().begin().await?;
    let target = Target::new(Arc::clone(partition));
    let mut batches = Batches::new(&txn, partition.rows());
    while let Some(batch) = batches.next().await? {
        for (key, value) in batch {
            let row = target.codec.decode(&key, &value)?;
            if target.violations(&row, &*DEFAULT_SETTINGS).any(|(kind, _)| matches!(kind, Violation::Partition)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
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
