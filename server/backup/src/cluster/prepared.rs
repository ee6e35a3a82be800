//! Puts prepared transactions into backups and the change log, as [foreign records](catalog::store::foreign_prepared).
//!
//! A transaction's own record is deleted some time after its commit. In between, a copy that has the rows must not call
//! the transaction undecided, or somebody would repeat it. So the name goes with the commit itself.
//!
//! Only a standby uses the locks, and it stops only at the end of a step. So a transaction that ends within the step
//! that has prepared it is logged by name alone, and its writes are in the log once.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::{
    error::SqlResult,
    store::{
        PREPARED_TRANSACTIONS, foreign_prepared,
        prepared::{self, PreparedRecord},
    },
};
use kv::{
    Client, Txn,
    feed::{Change, FeedOptions},
};
use proto::{
    Timestamp,
    keyspace::{SQL_KEYSPACE, index_range},
    version::Feature,
    wire::LoggedChange,
};

/// The most bytes of the locks of all waiting transactions together. A restore sends them with the catalog, in one message.
const MAX_LOCKS_BYTES: u64 = 16 << 20;

/// Returns whether backups may have the names. It asks PD, because this node may not have heard of an upgrade yet.
pub(super) async fn are_names_allowed(client: &Client) -> SqlResult<bool> {
    let pd = client.pd();
    let is_known = pd.known_cluster_version().allows(Feature::LoggedPrepares);
    Ok(is_known || pd.cluster_version().await?.allows(Feature::LoggedPrepares))
}

/// Returns the foreign records of `records`, which `snapshot` sees. Other waiting transactions have `bytes` of locks.
async fn foreign_rows(snapshot: &Txn, records: Vec<PreparedRecord>, mut bytes: u64) -> SqlResult<Vec<(Bytes, Bytes)>> {
    let mut rows = Vec::new();
    for record in records {
        let mut locks = None;
        if bytes + record.locks_bytes <= MAX_LOCKS_BYTES {
            bytes += record.locks_bytes;
            locks = record.read_locks(snapshot).await?;
        }

        let value = match locks {
            Some(locks) => foreign_prepared::with_locks(&record, locks),
            None => foreign_prepared::name_only(&record),
        };
        rows.push((foreign_prepared::key(&record), value));
    }
    Ok(rows)
}

/// Returns the rows that a backup at `snapshot` has for the transactions whose commit it lacks.
pub(super) async fn backup_rows(client: &Client, snapshot: &Txn) -> SqlResult<Vec<(Bytes, Bytes)>> {
    let mut undecided = Vec::new();
    for record in prepared::read(snapshot).await? {
        if client.may_commit_above(&record.txn(), snapshot.start_ts()).await? {
            undecided.push(record);
        }
    }
    foreign_rows(snapshot, undecided, 0).await
}

/// The prepared transactions of one step of the change log.
#[derive(Default)]
pub(super) struct PreparedNames {
    /// The keys of the names whose commit may lie in the step, by start timestamp.
    undecided: BTreeMap<Timestamp, Bytes>,
    /// The records that the step has written, with their commit timestamps, by the keys of their names.
    new_records: BTreeMap<Bytes, (PreparedRecord, Timestamp)>,
    /// The names that the step has ended, each with the earliest timestamp of that.
    ends: BTreeMap<Bytes, Timestamp>,
}

impl PreparedNames {
    /// Reads the records that exist at `since`, or are written or deleted up to `until`.
    pub(super) async fn read(client: &Client, since: Timestamp, until: Timestamp) -> SqlResult<Self> {
        let mut names = PreparedNames::default();
        for record in prepared::read(&client.begin_at(since)).await? {
            names.undecided.insert(Timestamp(record.start_ts), foreign_prepared::key(&record));
        }

        let ranges = vec![index_range(SQL_KEYSPACE, PREPARED_TRANSACTIONS, 0)];
        let mut feed = client.changes(FeedOptions { ranges, since, until, old_values: true });
        while let Some(page) = feed.next_page().await? {
            page.into_iter().try_for_each(|change| names.add_record_change(change))?;
        }
        Ok(names)
    }

    fn add_record_change(&mut self, change: Change) -> SqlResult<()> {
        // A record is inserted and deleted, but never replaced.
        let Some(stored) = change.value.as_ref().or(change.old_value.as_ref()) else { return Ok(()) };
        let record = PreparedRecord::from_stored(stored)?;
        let key = foreign_prepared::key(&record);

        self.undecided.insert(Timestamp(record.start_ts), key.clone());
        match change.value {
            Some(_) => drop(self.new_records.insert(key, (record, change.commit_ts))),
            None => self.end(key, change.commit_ts),
        }
        Ok(())
    }

    fn end(&mut self, key: Bytes, ts: Timestamp) {
        self.ends.entry(key).and_modify(|earliest| *earliest = ts.min(*earliest)).or_insert(ts);
    }

    /// Ends the names of the transactions that have committed one of `writes`.
    pub(super) fn note_commits(&mut self, writes: &[Change]) {
        for write in writes {
            if let Some(key) = self.undecided.remove(&write.start_ts) {
                self.end(key, write.commit_ts);
            }
        }
    }

    /// Returns the changes of the transactions that have ended.
    fn changes_of_ended(&self) -> Vec<LoggedChange> {
        let mut changes = Vec::new();
        for (key, end_ts) in &self.ends {
            if let Some((record, commit_ts)) = self.new_records.get(key).filter(|(_, commit_ts)| commit_ts < end_ts) {
                let value = Some(foreign_prepared::name_only(record));
                changes.push(LoggedChange { key: key.clone(), commit_ts: commit_ts.0, value });
            }
            changes.push(LoggedChange { key: key.clone(), commit_ts: end_ts.0, value: None });
        }
        changes
    }

    /// Returns what the log gets from a step that ends at `snapshot`.
    pub(super) async fn changes(mut self, client: &Client, snapshot: &Txn) -> SqlResult<Vec<LoggedChange>> {
        let mut older_bytes = 0;
        for record in prepared::read(snapshot).await? {
            let key = foreign_prepared::key(&record);
            // A rollback frees the rows before it deletes the record, and the log may have their next writer already.
            if !client.may_commit_above(&record.txn(), snapshot.start_ts()).await? {
                self.end(key, snapshot.start_ts());
            } else if !self.new_records.contains_key(&key) {
                older_bytes += record.locks_bytes;
            }
        }

        let waiting = self.new_records.iter().filter(|(key, _)| !self.ends.contains_key(*key));
        let rows =
            foreign_rows(snapshot, waiting.map(|(_, (record, _))| record.clone()).collect(), older_bytes).await?;

        let mut changes = self.changes_of_ended();
        for (key, value) in rows {
            changes.push(LoggedChange { commit_ts: self.new_records[&key].1.0, key, value: Some(value) });
        }
        Ok(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_ends_with_the_commit_although_its_record_stays() {
        let mut record = PreparedRecord::named("order");
        record.start_ts = 10;
        let insert = Change { commit_ts: Timestamp(11), value: Some(record.to_stored().into()), ..Change::default() };
        let write = |start_ts, commit_ts| Change {
            start_ts: Timestamp(start_ts),
            commit_ts: Timestamp(commit_ts),
            ..Change::default()
        };

        let mut names = PreparedNames::default();
        names.add_record_change(insert).unwrap();
        names.note_commits(&[write(12, 13), write(10, 15), write(10, 15)]);

        let changes = names.changes_of_ended();
        assert!(changes.iter().all(|change| change.key == foreign_prepared::key(&record)));
        let history = Vec::from_iter(changes.iter().map(|change| (change.commit_ts, change.value.is_some())));
        assert_eq!(history, [(11, true), (15, false)]);
    }
}
