//! Backup and restore within the cluster. The command-line tool (`crate`) reads and writes the backup's files.
//!
//! ```text
//!   backup    begin: timestamp, catalog, ranges ─► export of each range, run by run
//!   restore   begin: the cluster must be new, DDL is refused ─► load of each run ─► finish: commit the catalog
//! ```
//!
//! A run is a sorted batch of keys and values. Every step may be repeated, on any node. Rows are invisible until their
//! catalog is written, so a restore is atomic.
//!
//! Each node keeps the backup's snapshot open, which holds garbage collection back, also that of dropped tables. If the
//! GC safe point passes it all the same, the stores refuse the export.
//!
//! With a schedule, one node takes the backups by itself ([`BackupTerm`]), and also stores the changes between them
//! ([`ChangeLog`]). The tool applies those to a backup's runs, so the cluster restores any time in the same way.

mod change_log;
mod fork;
mod job_pause;
mod live_keys;
mod prepared;
mod restore;
mod schedule;
mod snapshot;
mod standby;

use std::time::Duration;

use bytes::Bytes;
use catalog::{
    error::SqlResult,
    garbage,
    store::{self, dropped},
};
use futures::future::BoxFuture;
use gateway::{Gateway, branches::BACKUP_SERVICE_PREFIX, thread::yield_now};
use kv::{ScanOptions, SortedRun, SortedRunBuilder, Txn};
use proto::{
    KeyRange, Timestamp,
    keyspace::{
        FIRST_USER_TABLE, NAMESPACES_KEYSPACE, PREFIX_LEN, SQL_KEYSPACE, keyspace_range, table_prefix, table_range,
    },
};

use self::{restore::wrong_state_error, snapshot::Snapshot};

pub use self::{
    change_log::ChangeLog,
    fork::detach_fork,
    live_keys::{LiveKeys, missing_branches, permanent_catalog},
    restore::{begin_restore, finish_restore, restore_run, split_for_restore},
    schedule::{BackupTerm, backup_schedule, begin_backup_term, check_backup_schedule, set_backup_schedule},
    standby::{apply_log_step, promote, set_standby_error, standby_state},
};

/// How long a node keeps the snapshot of a backup open without a renewal. Long enough for several failovers.
pub(crate) const SNAPSHOT_TERM: Duration = Duration::from_secs(120);
/// Target size of an exported run (a sorted batch of rows). The run ends with the row that reaches this size.
const RUN_BYTES: usize = 16 << 20;

/// The description of a backup that has begun: its snapshot, its catalog, and the key ranges to export.
#[derive(Debug)]
pub struct BackupPlan {
    /// The timestamp of the backup's snapshot.
    pub ts: Timestamp,
    /// An id greater than all row ids and namespace ids in the snapshot.
    pub next_id: u64,
    /// The backup's metadata: the rows of the system tables, and the list of the key-value API's namespaces.
    pub catalog: SortedRun,
    /// The key ranges to export in addition to `catalog`, in key order.
    pub ranges: Vec<KeyRange>,
}

/// Returns the key ranges that a backup holds besides the catalog, in key order: those of the planner's statistics, of
/// the SQL tables with the large objects, and of the public KV service's namespaces.
pub fn data_ranges() -> [KeyRange; 3] {
    [
        table_range(SQL_KEYSPACE, store::STATISTICS),
        KeyRange::new(table_prefix(SQL_KEYSPACE, FIRST_USER_TABLE), keyspace_range(SQL_KEYSPACE).end),
        KeyRange::new(keyspace_range(NAMESPACES_KEYSPACE).end, Bytes::new()),
    ]
}

/// Returns the key ranges of a backup's catalog, in key order.
pub fn catalog_ranges() -> impl Iterator<Item = KeyRange> {
    store::BACKED_UP
        .into_iter()
        .map(|table| table_range(SQL_KEYSPACE, table))
        .chain([keyspace_range(NAMESPACES_KEYSPACE)])
}

async fn catalog_rows(txn: &Txn) -> SqlResult<Vec<(Bytes, Bytes)>> {
    read_rows(txn, catalog_ranges()).await
}

async fn read_rows(txn: &Txn, ranges: impl IntoIterator<Item = KeyRange>) -> SqlResult<Vec<(Bytes, Bytes)>> {
    let mut rows = Vec::new();
    for range in ranges {
        let mut scan = txn.scan(ScanOptions { range, ..Default::default() });
        while let Some(page) = scan.next_page().await? {
            rows.extend(page.rows);
        }
    }
    Ok(rows)
}

/// Returns the prefix of the first index in the key range of a table or an index.
fn first_index_key(range: &KeyRange) -> Vec<u8> {
    let mut key = range.start.to_vec();
    key.resize(PREFIX_LEN, 0);
    key
}

/// Returns `range` minus `holes`. The holes lie inside the range and may overlap.
fn subtract_ranges(range: KeyRange, mut holes: Vec<KeyRange>) -> Vec<KeyRange> {
    holes.sort_by(|a, b| a.start.cmp(&b.start));

    let mut remainder = Vec::new();
    let mut start = range.start;
    for hole in holes {
        remainder.push(KeyRange::new(start.clone(), hole.start));
        start = start.max(hole.end);
    }
    remainder.push(KeyRange::new(start, range.end));

    remainder.retain(|range| !range.is_empty());
    remainder
}

/// Fails with 55000 if a backup with this `catalog` would lack the rows of a database.
fn check_has_all_databases(catalog: &SortedRun) -> SqlResult<()> {
    let names = missing_branches(catalog)?;
    if names.is_empty() {
        return Ok(());
    }

    let message = format!("the backup would lack these branches, which are not filled yet: {}", names.join(", "));
    Err(wrong_state_error(&message)
        .with_detail("They were made before the upgrade from release 0.2 was finalized.")
        .with_hint("Drop them, or wait for their jobs in flaredb.jobs, which begin after flaredb.branch_fill_delay."))
}

/// Begins a backup: takes a snapshot. Temporary objects and dropped data are left out. Fails with 55000 during a
/// restore, and while a branch is missing from backups.
pub fn begin_backup(gateway: &Gateway) -> BoxFuture<'_, SqlResult<BackupPlan>> {
    Box::pin(async move {
        store::sequence::flush_all(gateway.client()).await?;
        // Asked before the snapshot: only a log from after the upgrade ends a name.
        let has_prepared_names = prepared::are_names_allowed(gateway.client()).await?;

        let txn = gateway.client().begin().await?;
        hold_snapshot(gateway, txn.start_ts()).await?;
        store::next_id(&txn).await?;

        let mut records = catalog_rows(&txn).await?;
        if has_prepared_names {
            records.extend(prepared::backup_rows(gateway.client(), &txn).await?);
        }
        let records = permanent_catalog(records.iter().map(|(key, value)| (&key[..], &value[..])))?;
        check_has_all_databases(&records)?;

        let live_keys = LiveKeys::of(&records)?;
        let mut holes = Vec::from_iter(garbage::notes(&txn).await?.into_iter().map(|note| note.garbage.keys()));
        dropped::visit(&txn, &mut |storage, _| holes.extend(storage.map(garbage::Garbage::keys))).await?;
        holes.retain(|range| !live_keys.contains(&first_index_key(range)));
        holes.push(store::temporary_storage::rows());

        let [statistics, tables, namespaces] = data_ranges();
        let ranges = [vec![statistics], subtract_ranges(tables, holes), vec![namespaces]].concat();

        // The rows of a standby have ids from its source's PD.
        let source_next_id = store::standby::read_state(&txn).await?.map_or(0, |state| state.next_id);
        let next_id = gateway.config().pd.alloc_ids(1).await?.max(source_next_id);
        Ok(BackupPlan { ts: txn.start_ts(), next_id, catalog: records, ranges })
    })
}

/// Keeps the snapshot of a running backup for another two minutes. Fails with 55000 if the backup has begun before an
/// unsafe recovery.
pub fn renew_backup(gateway: &Gateway, ts: Timestamp) -> BoxFuture<'_, SqlResult<()>> {
    Box::pin(async move {
        if ts < gateway.client().timeline_start().await? {
            return Err(wrong_state_error(
                "the backup was interrupted by an unsafe recovery, and its snapshot is gone",
            ));
        }
        hold_snapshot(gateway, ts).await
    })
}

fn snapshot_service(ts: Timestamp) -> String {
    format!("{BACKUP_SERVICE_PREFIX}at-{}", ts.0)
}

/// Keeps the snapshot `ts` for [`SNAPSHOT_TERM`], with the sources of its branches.
async fn hold_snapshot(gateway: &Gateway, ts: Timestamp) -> SqlResult<()> {
    Ok(gateway.client().set_service_safe_point(&snapshot_service(ts), ts, SNAPSHOT_TERM).await?)
}

/// Releases the snapshot of a backup that has ended.
pub fn end_backup(gateway: &Gateway, ts: Timestamp) -> BoxFuture<'_, SqlResult<()>> {
    Box::pin(async move { Ok(gateway.client().remove_service_safe_point(&snapshot_service(ts)).await?) })
}

/// Returns the first run (sorted batch of rows) of `range` at `ts`, and the start key of the next run. The same
/// rows always give the same runs. Fails with 72000 if the snapshot is too old.
pub fn export(
    gateway: &Gateway,
    ts: Timestamp,
    range: KeyRange,
) -> BoxFuture<'_, SqlResult<(SortedRun, Option<Bytes>)>> {
    Box::pin(async move {
        let snapshot = Snapshot::open(gateway.client(), ts).await?;
        let mut scan = snapshot.rows(&range);

        let mut rows = SortedRunBuilder::default();
        while let Some(page) = scan.next_page().await? {
            for (key, value) in page {
                if rows.bytes() >= RUN_BYTES {
                    return Ok((rows.sort()?, Some(key)));
                }
                rows.push(&key, &value);
            }
            yield_now().await;
        }

        Ok((rows.sort()?, None))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_may_nest_and_touch() {
        let holes =
            vec![KeyRange::new("m", "p"), KeyRange::new("a", "c"), KeyRange::new("n", "o"), KeyRange::new("p", "q")];
        assert_eq!(subtract_ranges(KeyRange::new("a", "z"), holes), [KeyRange::new("c", "m"), KeyRange::new("q", "z")]);
    }
}
