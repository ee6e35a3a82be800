//! Puts the names of prepared transactions into backups and the change log, as records of
//! [lost ones](catalog::store::lost_prepared).
//!
//! A transaction's own record is deleted some time after its commit. In between, a copy that has the rows must not call
//! the transaction lost, or somebody would repeat it. So the name goes with the commit itself.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::{
    error::SqlResult,
    store::{
        PREPARED_TRANSACTIONS, lost_prepared,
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

/// Returns whether backups may have the names. It asks PD, because this node may not have heard of an upgrade yet.
pub(super) async fn are_names_allowed(client: &Client) -> SqlResult<bool> {
    let pd = client.pd();
    let is_known = pd.known_cluster_version().allows(Feature::LoggedPrepares);
    Ok(is_known || pd.cluster_version().await?.allows(Feature::LoggedPrepares))
}

/// Returns the rows that a backup at `snapshot` has for the transactions whose commit it lacks.
pub(super) async fn backup_rows(client: &Client, snapshot: &Txn) -> SqlResult<Vec<(Bytes, Bytes)>> {
    let mut rows = Vec::new();
    for record in prepared::read(snapshot).await? {
        if client.may_commit_above(&record.txn(), snapshot.start_ts()).await? {
            rows.push((lost_prepared::key(&record), lost_prepared::value(&record)));
        }
    }
    Ok(rows)
}

/// The prepared transactions of one step of the change log.
#[derive(Default)]
pub(super) struct PreparedNames {
    /// The keys of the names whose commit may lie in the step, by start timestamp.
    undecided: BTreeMap<Timestamp, Bytes>,
    changes: Vec<LoggedChange>,
}

impl PreparedNames {
    /// Reads the records that exist at `since`, or are written or deleted up to `until`.
    pub(super) async fn read(client: &Client, since: Timestamp, until: Timestamp) -> SqlResult<Self> {
        let mut names = PreparedNames::default();
        for record in prepared::read(&client.begin_at(since)).await? {
            names.undecided.insert(Timestamp(record.start_ts), lost_prepared::key(&record));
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
        let key = lost_prepared::key(&record);

        self.undecided.insert(Timestamp(record.start_ts), key.clone());
        let value = change.value.map(|_| lost_prepared::value(&record));
        self.changes.push(LoggedChange { key, commit_ts: change.commit_ts.0, value });
        Ok(())
    }

    /// Adds the names that exist at `ts`. A log lacks those from before the upgrade that has allowed them.
    pub(super) async fn restate(&mut self, client: &Client, ts: Timestamp) -> SqlResult<()> {
        for (key, value) in backup_rows(client, &client.begin_at(ts)).await? {
            self.changes.push(LoggedChange { key, commit_ts: ts.0, value: Some(value) });
        }
        Ok(())
    }

    /// Ends the names of the transactions that have committed one of `writes`.
    pub(super) fn note_commits(&mut self, writes: &[Change]) {
        for write in writes {
            if let Some(key) = self.undecided.remove(&write.start_ts) {
                self.changes.push(LoggedChange { key, commit_ts: write.commit_ts.0, value: None });
            }
        }
    }

    /// Returns what the log gets.
    pub(super) fn changes(&self) -> &[LoggedChange] {
        &self.changes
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

        let changes = names.changes();
        assert!(changes.iter().all(|change| change.key == lost_prepared::key(&record)));
        let history = Vec::from_iter(changes.iter().map(|change| (change.commit_ts, change.value.is_some())));
        assert_eq!(history, [(11, true), (15, false)]);
    }
}
