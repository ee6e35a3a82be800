//! Finds the keys that were written since a flashback's time. The change feed skips the indexes and regions without
//! such writes, but may have to scan the others. So most of the search is done before the tables are locked.

use std::collections::BTreeSet;

use catalog::{error::SqlResult, large_object};
use gateway::thread::yield_now;
use kv::{Client, feed::FeedOptions};
use proto::{
    Timestamp,
    keyspace::{SQL_KEYSPACE, TOAST_INDEX, index_range},
};
use table::spill::{Sorter, SpillSpace};

use super::Plan;

/// An index of a storage: (storage id, index id).
pub(super) type IndexId = (u64, u32);

/// Returns the index that `key` belongs to.
pub(super) fn index_of(key: &[u8]) -> IndexId {
    proto::keyspace::split_prefix(key).map_or((0, 0), |(_, storage_id, index, _)| (storage_id, index))
}

impl Plan {
    /// Returns the indexes whose keys go back, including those of rows and long values.
    pub(super) fn restored_indexes(&self) -> BTreeSet<IndexId> {
        let mut indexes = BTreeSet::new();
        for table in self.tables() {
            let ids = (0..=TOAST_INDEX).chain(table.stored_indexes().map(|(index, _)| index));
            indexes.extend(ids.map(|index| (table.storage_id, index)));
        }
        if let Some(storage_id) = self.large_objects() {
            indexes.extend(large_object::CONTENT_INDEXES.map(|index| (storage_id, index)));
        }
        indexes
    }
}

/// The keys that were written since a time, in memory or in temporary files.
pub struct Search {
    client: Client,
    since: Timestamp,
    /// The `searched` indexes are complete up to this timestamp.
    pub(super) until: Timestamp,
    searched: BTreeSet<IndexId>,
    /// Each key once for each of its writes.
    pub(super) keys: Sorter,
    /// The start timestamps of the transactions that have written them.
    writers: Sorter,
    pub(super) space: SpillSpace,
}

impl Search {
    /// Begins a search for the writes after `since`.
    pub fn new(client: &Client, since: Timestamp, space: SpillSpace) -> Self {
        let [keys, writers] = [(); 2].map(|()| Sorter::new(&space, None));
        Search { client: client.clone(), since, until: since, searched: BTreeSet::new(), keys, writers, space }
    }

    /// Searches all that `plan` needs, up to now.
    pub async fn catch_up(&mut self, plan: &Plan) -> SqlResult<()> {
        let restored = plan.restored_indexes();
        // The rows of the storage that goes are searched for their transactions alone.
        let emptied = plan.emptied_tables().map(|table| (table.storage_id, 0));
        let wanted = BTreeSet::from_iter(restored.iter().copied().chain(emptied));

        let now = self.client.timestamp().await?;
        self.read_feed(&wanted & &self.searched, (self.until, now), &restored).await?;
        self.read_feed(&wanted - &self.searched, (self.since, now), &restored).await?;
        self.searched = wanted;
        self.until = now;
        Ok(())
    }

    async fn read_feed(
        &mut self,
        indexes: BTreeSet<IndexId>,
        (since, until): (Timestamp, Timestamp),
        restored: &BTreeSet<IndexId>,
    ) -> SqlResult<()> {
        if indexes.is_empty() {
            return Ok(());
        }

        let ranges = indexes.iter().map(|(storage_id, index)| index_range(SQL_KEYSPACE, *storage_id, *index)).collect();
        let mut feed = self.client.changes(FeedOptions { ranges, since, until, old_values: false });
        while let Some(page) = feed.next_page().await? {
            for writer in BTreeSet::from_iter(page.iter().map(|change| change.start_ts)) {
                self.writers.push(&writer.0.to_be_bytes(), |_| {})?;
            }
            for change in page.iter().filter(|change| restored.contains(&index_of(&change.key))) {
                self.keys.push(&change.key, |_| {})?;
            }
            yield_now().await;
        }
        Ok(())
    }

    /// Counts the transactions whose writes were found. The search cannot go on afterwards.
    pub(super) fn count_writers(&mut self) -> SqlResult<u64> {
        let mut count = 0;
        let mut last = Vec::new();
        while let Some((writer, _)) = self.writers.read()? {
            count += u64::from(writer != last);
            writer.clone_into(&mut last);
        }
        Ok(count)
    }
}
