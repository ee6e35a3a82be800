//! Reads the changes that bring a backup forward in time.
//!
//! Most of them come from the change feed. Bulk loads, index builds and table rewrites do not: they write below the
//! feed's position, into key ranges that a later catalog commit makes visible. So such a range is read at that commit,
//! and its rows are logged as changes of that commit. So are the tables of a new branch, with all that they inherit.
//! Those of a branch from cluster version 8 count as added when their origin goes.
//!
//! The changes of a span of time depend only on the cluster's history, not on who reads them or in which steps.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult},
    store::{DATABASES, DESCRIPTORS},
};
use kv::{
    Client, ScanOptions,
    feed::{Change, FeedOptions},
};
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, split_table_prefix, table_range, user_table},
    wire::LoggedChange,
};

use super::{
    catalog_ranges, data_ranges,
    live_keys::{LiveKeys, TableStorage},
    prepared::{PreparedNames, are_names_allowed, backup_rows},
    snapshot::Snapshot,
};

/// The system tables whose records own key ranges.
const OWNERS: [u64; 2] = [DESCRIPTORS, DATABASES];

/// A reader of all changes that a restore needs, from a timestamp on.
pub struct ChangeLog {
    client: Client,
    position: Timestamp,
    /// The permanent tables and the databases at `position`, by the keys of their records.
    tables: BTreeMap<Bytes, TableStorage>,
    live_keys: LiveKeys,
    /// Whether an earlier step has had the names of prepared transactions.
    has_logged_names: bool,
}

/// What the catalog commits of one step have changed.
#[derive(Default)]
struct SchemaChanges {
    /// The new states of tables, by commit timestamp and descriptor key. `None` is a dropped or temporary table.
    tables: BTreeMap<(Timestamp, Bytes), Option<TableStorage>>,
    /// The key ranges that have become visible, each with its commit timestamp.
    new_ranges: Vec<(KeyRange, Timestamp)>,
    /// The storage ids that have lost their origin, each with the commit timestamp.
    filled_tables: Vec<(u64, Timestamp)>,
}

impl SchemaChanges {
    fn add(&mut self, Change { key, commit_ts, value, old_value, .. }: Change) -> SqlResult<()> {
        let storage = |record: Option<Bytes>| record.map_or(Ok(None), |record| TableStorage::decode(&key, &record));
        let before = storage(old_value)?;
        let after = storage(value)?;

        let added = after.iter().flat_map(|table| table.ranges_added_since(before.as_ref()));
        self.new_ranges.extend(added.map(|range| (range, commit_ts)));
        let filled = after.iter().flat_map(|branch| branch.filled_since(before.as_ref()));
        self.filled_tables.extend(filled.map(|storage_id| (storage_id, commit_ts)));
        self.tables.insert((commit_ts, key), after);
        Ok(())
    }

    /// Returns the ranges to read whole, by commit timestamp. `tables` has all origins of the step.
    fn ranges_to_copy(&self, tables: &LiveKeys) -> BTreeMap<Timestamp, Vec<KeyRange>> {
        let filled_at = BTreeMap::from_iter(self.filled_tables.iter().copied());
        let has_origin = |(range, commit_ts): &&(KeyRange, Timestamp)| {
            let storage_id = split_table_prefix(&range.start).map_or(0, |(_, storage_id, _)| storage_id);
            tables.is_unfilled(storage_id) && filled_at.get(&storage_id).is_none_or(|filled_ts| commit_ts <= filled_ts)
        };

        let filled = filled_at.iter().map(|(storage_id, ts)| (table_range(SQL_KEYSPACE, *storage_id), *ts));
        let mut ranges = BTreeMap::<_, Vec<_>>::new();
        for (range, commit_ts) in self.new_ranges.iter().filter(|new| !has_origin(new)).cloned().chain(filled) {
            ranges.entry(commit_ts).or_default().push(range);
        }
        ranges
    }

    /// Returns whether `change` is a write of a branch's table after that has lost its origin.
    fn follows_fill(&self, change: &Change) -> bool {
        let is_of = |storage_id: u64| user_table(&change.key) == Some(storage_id);
        self.filled_tables.iter().any(|(storage_id, filled_ts)| change.commit_ts > *filled_ts && is_of(*storage_id))
    }
}

impl ChangeLog {
    /// Creates a reader of the changes after `since`. Fails with 72000 if `since` is below the GC safe point.
    pub async fn open(client: Client, since: Timestamp) -> SqlResult<Self> {
        let txn = client.begin_at(since);
        let mut tables = BTreeMap::new();
        for range in OWNERS.map(|table| table_range(SQL_KEYSPACE, table)) {
            let mut scan = txn.scan(ScanOptions { range, ..Default::default() });
            while let Some(page) = scan.next_page().await? {
                for (key, value) in page.rows {
                    let storage = TableStorage::decode(&key, &value)?;
                    tables.extend(storage.map(|storage| (Bytes::copy_from_slice(&key), storage)));
                }
            }
        }

        let live_keys = LiveKeys::default();
        let mut log = ChangeLog { client, position: since, tables, live_keys, has_logged_names: false };
        log.collect_live_keys();
        Ok(log)
    }

    fn collect_live_keys(&mut self) {
        self.live_keys = LiveKeys::default();
        for table in self.tables.values() {
            self.live_keys.add(table);
        }
    }

    /// Returns the timestamp up to which all changes were read.
    pub fn position(&self) -> Timestamp {
        self.position
    }

    /// Passes the changes up to now to `sink`, in bounded pages and in any order. After an error the position is
    /// unchanged, and the next step repeats them. Fails with 72000 if the position is below the GC safe point.
    pub async fn step<E: From<SqlError>>(
        &mut self,
        mut sink: impl AsyncFnMut(Vec<LoggedChange>) -> Result<(), E>,
    ) -> Result<(), E> {
        let until = self.client.timestamp().await.map_err(SqlError::from)?;
        let schema = self.schema_changes(until).await?;
        for table in schema.tables.values().flatten() {
            self.live_keys.add(table);
        }

        let mut prepared = self.prepared_names(until).await?;
        let mut ranges = Vec::from_iter(catalog_ranges().chain(data_ranges()));
        ranges.sort_by(|a, b| a.start.cmp(&b.start));
        let mut feed = self.client.changes(FeedOptions { ranges, since: self.position, until, old_values: false });
        while let Some(page) = feed.next_page().await.map_err(SqlError::from)? {
            if let Some(names) = &mut prepared {
                names.note_commits(&page);
            }

            // Rows of an invisible range are either never needed, or are copied when it becomes visible. Deletions are
            // always kept, because a backup may hold the row.
            let needed = page.into_iter().filter(|change| {
                change.value.is_none() || self.live_keys.allows_key(&change.key) || schema.follows_fill(change)
            });
            let logged = |Change { key, commit_ts, value, .. }| LoggedChange { key, commit_ts: commit_ts.0, value };
            sink(needed.map(logged).collect()).await?;
        }
        let has_names = prepared.is_some();
        if let Some(names) = prepared {
            for change in self.prepared_changes(names, until).await? {
                sink(vec![change]).await?;
            }
        }

        for (commit_ts, ranges) in schema.ranges_to_copy(&self.live_keys) {
            let snapshot = Snapshot::open(&self.client, commit_ts).await?;
            let logged = |(key, value)| LoggedChange { key, commit_ts: commit_ts.0, value: Some(value) };
            for range in ranges {
                let mut rows = snapshot.rows(&range);
                while let Some(page) = rows.next_page().await? {
                    sink(page.into_iter().map(logged).collect()).await?;
                }
            }
        }

        if !schema.tables.is_empty() {
            for ((_, key), table) in schema.tables {
                match table {
                    Some(table) => self.tables.insert(Bytes::copy_from_slice(&key), table),
                    None => self.tables.remove(&key),
                };
            }
            self.collect_live_keys();
        }

        self.has_logged_names = has_names;
        self.position = until;
        Ok(())
    }

    /// Returns the prepared transactions of a step, or `None` if the cluster version keeps them out of the log.
    async fn prepared_names(&self, until: Timestamp) -> SqlResult<Option<PreparedNames>> {
        if !are_names_allowed(&self.client).await? {
            return Ok(None);
        }

        PreparedNames::read(&self.client, self.position, until).await.map(Some)
    }

    /// The first step restates all prepared transactions: a log lacks those from before the upgrade that has allowed them.
    async fn prepared_changes(&self, names: PreparedNames, until: Timestamp) -> SqlResult<Vec<LoggedChange>> {
        let snapshot = self.client.begin_at(until);
        let mut changes = names.changes(&self.client, &snapshot).await?;
        if !self.has_logged_names {
            let restated = |(key, value)| LoggedChange { key, commit_ts: until.0, value: Some(value) };
            changes.extend(backup_rows(&self.client, &snapshot).await?.into_iter().map(restated));
        }
        Ok(changes)
    }

    async fn schema_changes(&self, until: Timestamp) -> SqlResult<SchemaChanges> {
        let ranges = Vec::from(OWNERS.map(|table| table_range(SQL_KEYSPACE, table)));
        let mut feed = self.client.changes(FeedOptions { ranges, since: self.position, until, old_values: true });
        let mut schema = SchemaChanges::default();
        while let Some(page) = feed.next_page().await? {
            page.into_iter().try_for_each(|change| schema.add(change))?;
        }
        Ok(schema)
    }
}
