//! Reads one interval of time from the change feed: its schema changes, and the writes to the tables that are
//! published at each moment. Most intervals have no schema change, so the first attempt reads both in one scan.
//!
//! All publications of the database count here, not only the reader's, so that positions are the same for all readers.
//! An interval consists of whole milliseconds.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use catalog::{
    CatalogSnapshot, Table,
    descriptor::PRIMARY_INDEX,
    error::SqlResult,
    shared_map::SharedMap,
    store::{
        self,
        decoding_notes::{self, RowWrite},
        past::{self, CatalogDiff},
    },
};
use kv::{ChangeScan, Client, FeedOptions};
use pg::ObjectKind;
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, index_range},
};
use table::spill::SpillSpace;

use crate::{
    changes,
    lsn::last_ts_before_ms,
    relation::publications_named,
    sorted_writes::{CommitId, WriteSorter},
};

/// The most milliseconds with schema changes, in any database, that one step covers.
const MAX_SCHEMA_MILLISECONDS: usize = 1 << 14;
/// A step ends once it has this many versions of the database's catalog, which it keeps in memory.
const MAX_CATALOGS: usize = 256;
/// Each time that a step has collected this many bytes of writes, it gives up about the later half of its interval. So
/// its temporary files grow only with the logarithm of the backlog, or with the largest transaction. A smaller value
/// would cost more scans of the tables.
const SHORTENING_BYTES: usize = 1 << 30;

/// Where a decoder reads changes.
#[derive(Clone)]
pub struct ChangeSource {
    /// The client through which the stores are read.
    pub client: Client,
    /// The id of the database whose changes are read.
    pub database: u32,
    /// The memory and temporary files for sorting.
    pub spill: SpillSpace,
}

/// One version of a database's catalog.
pub(crate) struct CatalogVersion {
    pub catalog: CatalogSnapshot,
    /// The storage ids of the tables that have rows and are in some publication.
    published_storage_ids: SharedMap<u64, ()>,
    /// The storage ids that have entered or left `published_storage_ids` with this version.
    changed_storage_ids: Vec<u64>,
}

impl CatalogVersion {
    fn new(catalog: CatalogSnapshot) -> Arc<Self> {
        let mut published = SharedMap::default();
        for storage_id in all_published_storage_ids(&catalog) {
            published.insert(storage_id, ());
        }
        Arc::new(CatalogVersion { catalog, published_storage_ids: published, changed_storage_ids: Vec::new() })
    }

    /// Returns the next version, whose `catalog` differs from this one's by `diff`.
    fn next(&self, catalog: CatalogSnapshot, diff: &CatalogDiff) -> Arc<Self> {
        let is_of_publication =
            |id: &u32| is_publication_part(&self.catalog, *id) || is_publication_part(&catalog, *id);
        let [old, new] = match diff {
            CatalogDiff::Ids(ids) if !ids.iter().any(is_of_publication) => {
                [&self.catalog, &catalog].map(|side| published_storage_ids_of(side, ids))
            }
            _ => [self.published_storage_ids.keys().copied().collect(), all_published_storage_ids(&catalog)],
        };

        let mut published = self.published_storage_ids.clone();
        let changed_storage_ids = Vec::from_iter(old.symmetric_difference(&new).copied());
        for storage_id in &changed_storage_ids {
            if new.contains(storage_id) {
                published.insert(*storage_id, ());
            } else {
                published.remove(storage_id);
            }
        }
        Arc::new(CatalogVersion { catalog, published_storage_ids: published, changed_storage_ids })
    }

    fn is_published(&self, storage_id: u64) -> bool {
        self.published_storage_ids.get(&storage_id).is_some()
    }
}

fn publishable_tables(catalog: &CatalogSnapshot) -> impl Iterator<Item = &Table> {
    catalog.tables().filter(|table| table.is_publishable() && table.family.partitioned_by.is_none())
}

/// Returns true for the id of a publication, or of its entry for a table or a schema.
fn is_publication_part(catalog: &CatalogSnapshot, id: u32) -> bool {
    use ObjectKind::{Publication, PublishedSchema, PublishedTable};
    catalog.object(id).is_some_and(|object| matches!(object.kind, Publication | PublishedSchema | PublishedTable))
}

fn all_published_storage_ids(catalog: &CatalogSnapshot) -> BTreeSet<u64> {
    let tables = catalog.publications().flat_map(|(publication, _)| catalog.included_tables(publication));
    tables.filter(|table| table.family.partitioned_by.is_none()).map(|table| table.storage_id).collect()
}

/// Like [`all_published_storage_ids`], for the tables with these ids and their partitions.
fn published_storage_ids_of(catalog: &CatalogSnapshot, ids: &[u32]) -> BTreeSet<u64> {
    let tables = ids.iter().flat_map(|id| catalog.with_partitions(*id));
    let published = tables.filter(|table| table.family.partitioned_by.is_none() && catalog.publishes(table.id));
    published.map(|table| table.storage_id).collect()
}

fn table_row_range(storage_id: u64) -> KeyRange {
    index_range(SQL_KEYSPACE, storage_id, PRIMARY_INDEX)
}

/// The place of a reader between two steps.
pub(crate) struct FeedCursor {
    /// All commits up to this timestamp have been read. It is the last one of a millisecond.
    pub since: Timestamp,
    /// The published tables at `since`.
    pub version: Arc<CatalogVersion>,
    /// A catalog at or before `since`. It may have changes of temporary tables that `version` lacks.
    latest_catalog: CatalogSnapshot,
}

impl FeedCursor {
    /// Loads the catalog at `since`, which shares descriptors with the database's `present` one. Fails with 72000 if
    /// garbage collection has passed that timestamp.
    pub async fn new(client: &Client, present: &CatalogSnapshot, since: Timestamp) -> SqlResult<Self> {
        let latest = store::load_past(&client.begin_at(since), present).await?;
        Ok(FeedCursor { since, version: CatalogVersion::new(latest.clone()), latest_catalog: latest })
    }
}

/// The commits of one interval.
pub(crate) struct DecodingStep {
    /// The end of the interval, inclusive. `writes` may end with later commits, which are incomplete.
    pub until: Timestamp,
    pub writes: WriteSorter,
    /// The schema changes that the reader has not reached yet, each with the catalog after it.
    versions: VecDeque<(CommitId, Arc<CatalogVersion>)>,
    /// The newest catalog that was read, and its commit timestamp.
    latest_catalog: (Timestamp, CatalogSnapshot),
    /// By storage id, the transactions that wrote a table while it was published, and have committed afterwards.
    late_commits: BTreeMap<u64, BTreeSet<CommitId>>,
    volume: StepVolume,
}

impl DecodingStep {
    /// Reads the commits after `cursor`, up to `until` or an earlier timestamp that bounds the step's size.
    ///
    /// Fails with 42704 if a table was written while one of `publications` did not exist, and with 53100 if the disk
    /// is full.
    pub async fn read(
        source: &ChangeSource,
        cursor: &FeedCursor,
        until: Timestamp,
        publications: &[String],
    ) -> SqlResult<DecodingStep> {
        let client = &source.client;
        let mut step = DecodingStep::new(source, cursor, until);
        let has_publications = publications_named(&cursor.version.catalog, publications).is_ok();
        if !has_publications || !step.read_writes(source, cursor, Some(past::version_range())).await? {
            step = DecodingStep::new(source, cursor, until);
            step.read_catalogs(client, cursor).await?;
            step.check_publications(client, cursor, publications).await?;
            step.read_writes(source, cursor, None).await?;
        }

        step.read_late_commits(client, cursor).await?;
        Ok(step)
    }

    fn new(source: &ChangeSource, cursor: &FeedCursor, until: Timestamp) -> Self {
        let writes = WriteSorter::new(&source.spill);
        let latest = (cursor.since, cursor.latest_catalog.clone());
        let (versions, late_commits, volume) = Default::default();
        DecodingStep { until, writes, versions, latest_catalog: latest, late_commits, volume }
    }

    /// Reads the notes and the rows of the published tables. Gives up and returns false at a change in `unchanged`.
    async fn read_writes(
        &mut self,
        source: &ChangeSource,
        cursor: &FeedCursor,
        unchanged: Option<KeyRange>,
    ) -> SqlResult<bool> {
        let mut intervals = published_intervals(cursor, &self.versions, self.until);
        let always = unchanged.iter().cloned().chain([decoding_notes::range(source.database)]);
        intervals.entry((cursor.since, self.until)).or_default().extend(always);

        for ((since, until), ranges) in intervals {
            let Some(mut scan) = start_feed_scan(&source.client, ranges, since, until.min(self.until), true) else {
                continue;
            };
            while let Some(page) = scan.next_page().await? {
                if unchanged.as_ref().is_some_and(|range| page.iter().any(|change| range.contains(&change.key))) {
                    return Ok(false);
                }
                page.iter().try_for_each(|change| self.add(change))?;
            }
        }
        Ok(true)
    }

    async fn read_late_commits(&mut self, client: &Client, cursor: &FeedCursor) -> SqlResult<()> {
        for (storage_id, mut commits) in std::mem::take(&mut self.late_commits) {
            // If the table was published again before a commit, its rows have been read already.
            commits.retain(|commit| {
                let earlier = self.versions.iter().rfind(|(version, _)| version.commit_ts < commit.commit_ts);
                !earlier.map_or(&cursor.version, |(_, version)| version).is_published(storage_id)
            });

            let Some((first, last)) = commits.first().zip(commits.last()) else { continue };
            let since = first.commit_ts.prev();
            let until = last.commit_ts.min(self.until);
            let Some(mut scan) = start_feed_scan(client, vec![table_row_range(storage_id)], since, until, true) else {
                continue;
            };
            while let Some(page) = scan.next_page().await? {
                let mut late = page.iter().filter(|change| commits.contains(&CommitId::of(change)));
                late.try_for_each(|change| self.add(change))?;
            }
        }
        Ok(())
    }

    fn add(&mut self, change: &kv::Change) -> SqlResult<()> {
        if change.commit_ts > self.until {
            return Ok(());
        }

        let commit = CommitId::of(change);
        let writes = changes::writes(change)?;
        if let [RowWrite { sequence: decoding_notes::BEFORE_ALL, new: Some(note), .. }] = &writes[..] {
            for storage_id in decoding_notes::unpublished_in(note)? {
                self.late_commits.entry(storage_id).or_default().insert(commit);
            }
        }

        self.writes.push(commit, &writes)?;
        if let Some(middle_ms) = self.volume.add(change) {
            self.until = self.until.min(last_ts_before_ms(middle_ms + 1));
        }
        Ok(())
    }

    async fn read_catalogs(&mut self, client: &Client, cursor: &FeedCursor) -> SqlResult<()> {
        let Some(mut scan) = start_feed_scan(client, vec![past::version_range()], cursor.since, self.until, false)
        else {
            return Ok(());
        };

        let mut commits = BTreeMap::<u64, Vec<CommitId>>::new();
        while let Some(page) = scan.next_page().await? {
            for change in &page {
                commits.entry(change.commit_ts.physical_ms()).or_default().push(CommitId::of(change));
                if commits.len() > MAX_SCHEMA_MILLISECONDS
                    && let Some((last_ms, _)) = commits.pop_last()
                {
                    self.until = self.until.min(last_ts_before_ms(last_ms));
                }
            }
        }

        for (unix_ms, mut commits) in commits {
            if self.versions.len() >= MAX_CATALOGS {
                self.until = last_ts_before_ms(unix_ms);
                break;
            }

            commits.sort_unstable();
            for commit in commits {
                let txn = client.begin_at(commit.commit_ts);
                if let Some(diff) = past::advance(&txn, &mut self.latest_catalog.1).await? {
                    let previous = self.versions.back().map_or(&cursor.version, |(_, version)| version);
                    let version = previous.next(self.latest_catalog.1.clone(), &diff);
                    self.versions.push_back((commit, version));
                }
                self.latest_catalog.0 = commit.commit_ts;
            }
        }
        Ok(())
    }

    /// Looks for writes to any table at a time when one of `publications` did not exist. PostgreSQL 18 skips
    /// them, which loses changes. Here the stream cannot pass them: the step ends before that time, or fails if it starts there.
    async fn check_publications(&mut self, client: &Client, cursor: &FeedCursor, names: &[String]) -> SqlResult<()> {
        let mut periods = vec![(cursor.since, Arc::clone(&cursor.version))];
        periods.extend(self.versions.iter().map(|(commit, version)| (commit.commit_ts, Arc::clone(version))));

        for (at, (since, version)) in periods.iter().enumerate() {
            let Some(error) = publications_named(&version.catalog, names).err() else { continue };
            let until = periods.get(at + 1).map_or(self.until, |(next, _)| next.prev());
            let ranges = publishable_tables(&version.catalog).map(|table| table.rows()).collect();
            let Some(mut scan) = start_feed_scan(client, ranges, *since, until, false) else { continue };
            while let Some(page) = scan.next_page().await? {
                if !page.is_empty() {
                    self.until = last_ts_before_ms(since.physical_ms());
                    if self.until <= cursor.since {
                        return Err(error);
                    }
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Moves `cursor` to the catalog that `commit` found. Returns true if that is another one.
    pub fn reach(&mut self, commit: CommitId, cursor: &mut FeedCursor) -> bool {
        let passed = self.versions.partition_point(|(version, _)| *version < commit);
        let version = self.versions.drain(..passed).next_back();
        version.map(|(_, version)| cursor.version = version).is_some()
    }

    /// Moves `cursor` to the end of the step. Returns true if its catalog has changed since [`DecodingStep::reach`].
    pub fn finish(mut self, cursor: &mut FeedCursor) -> bool {
        let has_changed = self.reach(CommitId { commit_ts: self.until, start_ts: Timestamp::MAX }, cursor);
        cursor.since = self.until;
        cursor.latest_catalog =
            if self.latest_catalog.0 <= self.until { self.latest_catalog.1 } else { cursor.version.catalog.clone() };
        has_changed
    }
}

/// Starts a scan of the change feed. Returns `None` if there is nothing to read.
fn start_feed_scan(
    client: &Client,
    mut ranges: Vec<KeyRange>,
    since: Timestamp,
    until: Timestamp,
    old_values: bool,
) -> Option<ChangeScan> {
    ranges.sort_unstable_by(|left, right| left.start.cmp(&right.start));
    if since >= until || ranges.is_empty() {
        return None;
    }
    Some(client.changes(FeedOptions { ranges, since, until, old_values }))
}

/// Returns the key ranges of the published tables, grouped by the interval (exclusive, inclusive) in which they are
/// published. The commit that publishes a table has that table's changes in its notes.
fn published_intervals(
    cursor: &FeedCursor,
    versions: &VecDeque<(CommitId, Arc<CatalogVersion>)>,
    until: Timestamp,
) -> BTreeMap<(Timestamp, Timestamp), Vec<KeyRange>> {
    let mut intervals = BTreeMap::<_, Vec<KeyRange>>::new();
    let mut close = |storage_id: u64, since: Timestamp, until: Timestamp| {
        intervals.entry((since, until)).or_default().push(table_row_range(storage_id));
    };

    let mut open =
        BTreeMap::from_iter(cursor.version.published_storage_ids.keys().map(|storage_id| (*storage_id, cursor.since)));
    for (CommitId { commit_ts, .. }, after) in versions {
        for storage_id in after.changed_storage_ids.iter().copied() {
            if after.is_published(storage_id) {
                open.entry(storage_id).or_insert(*commit_ts);
            } else if let Some(since) = open.remove(&storage_id) {
                close(storage_id, since, *commit_ts);
            }
        }
    }

    for (storage_id, since) in open {
        close(storage_id, since, until);
    }
    intervals
}

/// The changes that a step has collected since it was last shortened.
#[derive(Default)]
struct StepVolume {
    bytes: usize,
    changes: u128,
    sum_of_ms: u128,
}

impl StepVolume {
    /// Counts a change. After each [`SHORTENING_BYTES`], returns the mean commit time in Unix milliseconds.
    fn add(&mut self, change: &kv::Change) -> Option<u64> {
        let values = [&change.value, &change.old_value].into_iter().flatten().map(|value| value.len());
        self.bytes += change.key.len() + change.history.len() + values.sum::<usize>();
        self.changes += 1;
        self.sum_of_ms += u128::from(change.commit_ts.physical_ms());
        if self.bytes < SHORTENING_BYTES {
            return None;
        }

        let full = std::mem::take(self);
        Some((full.sum_of_ms / full.changes) as u64)
    }
}

#[cfg(test)]
mod tests {
    use proto::keyspace::split_prefix;

    use super::*;

    fn version(published: &[u64]) -> Arc<CatalogVersion> {
        let mut published_storage_ids = SharedMap::default();
        for storage_id in published {
            published_storage_ids.insert(*storage_id, ());
        }
        let changed_storage_ids = vec![100, 101, 102, 103];
        Arc::new(CatalogVersion { catalog: CatalogSnapshot::default(), published_storage_ids, changed_storage_ids })
    }

    #[test]
    fn a_table_is_read_while_it_is_published() {
        let first = version(&[100, 102]);
        let cursor = FeedCursor { since: Timestamp(10), version: first, latest_catalog: CatalogSnapshot::default() };
        let at = |ts| CommitId { commit_ts: Timestamp(ts), start_ts: Timestamp(1) };
        let versions = VecDeque::from([
            (at(20), version(&[100, 101, 103])),
            (at(30), version(&[100, 103])),
            (at(40), version(&[100, 101, 103])),
        ]);

        let mut read = Vec::new();
        for ((since, until), ranges) in published_intervals(&cursor, &versions, Timestamp(50)) {
            read.extend(ranges.iter().map(|range| (split_prefix(&range.start).unwrap().1, since.0, until.0)));
        }
        assert_eq!(read, [(102, 10, 20), (100, 10, 50), (101, 20, 30), (103, 20, 50), (101, 40, 50)]);
    }
}
