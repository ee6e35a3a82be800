//! Finds children: the rows that reference a key. One request per region finds the children of many keys.

use std::{
    collections::{BTreeSet, HashSet, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use catalog::{
    ForeignKeyDescriptor, Table, TableDescriptor,
    error::{SqlResult, SqlState},
    types::Datum,
};
use kv::{OnLocked, RowLockMode, SpanOptions, Txn};
use proto::KeyRange;

use super::{
    comparison::{KeyComparison, Side},
    parents::parent_changed_error,
    removed_keys,
};
use crate::{
    codec::{KeyForm, Pointers},
    constraint::{ConstraintEnforcer, Event},
    counters::{IndexCandidate, SessionCounters, WastefulScan},
    read::{
        bounds::prefix_end,
        long_values::{BATCH_BYTES, Detoaster, column_flags},
    },
    write::{Isolation, RowLocking, Target, locking::RowVersion, target::Change},
};

/// Maximum number of key spans in one request.
const SPANS_AT_ONCE: usize = 1024;
/// Maximum number of referencing rows that are fetched or locked in one batch.
pub(super) const ROWS_AT_ONCE: usize = 1024;
/// The number of referencing rows in a scan's first batch. It is small, because a check often needs to find only one.
const FIRST_ROWS: usize = 64;

/// Chooses the index in which to search for referencing rows: the one that starts with the most columns of the foreign
/// key, of those in `searchable`. Only indexes that are fully built according to `readable` qualify.
///
/// Returns the index's position in [`Target::indexes`] (`None` for the primary key), and those leading columns.
pub(super) fn best_index(
    target: &Target,
    readable: &TableDescriptor,
    key: &ForeignKeyDescriptor,
    searchable: &[usize],
    parent: Option<&Table>,
) -> (Option<usize>, Vec<usize>) {
    // On a tie, prefer an index that covers the last column of the parent's primary key. In a key such as (tenant, id),
    // the last column is the most selective.
    let last = parent.and_then(|parent| key.referenced.iter().position(|at| Some(at) == parent.key.last()));
    let rank = |leading: &[usize]| (leading.len(), last.is_some_and(|place| leading.contains(&key.columns[place])));

    let mut best = (None, Vec::from_iter(readable.key.iter().copied().take_while(|at| searchable.contains(at))));
    for (place, index) in target.indexes.iter().enumerate() {
        let leading = index.leading_columns(&target.table, searchable);
        if rank(&leading) > rank(&best.1)
            && readable.stored_indexes().any(|index_id| index_id == (index.descriptor.id, true))
        {
            best = (Some(place), leading);
        }
    }
    best
}

pub(super) type RowFilter<'a> = dyn Fn(&[Datum]) -> SqlResult<bool> + Sync + 'a;

/// A scan for the child rows that reference a set of parent keys. Each row is returned as a [`Change`], of which only
/// `old_key`, `old_pointers` and `row` are set.
pub(super) struct ChildScan<'a> {
    pub target: Arc<Target>,
    /// The transaction handle that the scan reads through. It has a fresh snapshot, and sees the transaction's own
    /// writes up to the start of the scan.
    pub view: Txn,
    /// A further condition for a row to count as a child.
    pub filter: Option<&'a RowFilter<'a>>,
    key: &'a ForeignKeyDescriptor,
    comparison: KeyComparison,
    /// The referenced keys to search for, encoded by [`KeyComparison::lookup_key`].
    lookup_keys: HashSet<Bytes>,
    /// The scanned index's position in [`Target::indexes`], or `None` for the primary key.
    index: Option<usize>,
    /// Whether the scanned index starts with all columns of the foreign key, so that the scan returns only referencing
    /// rows. The exception is long texts, which an index may truncate.
    is_exact: bool,
    is_unpublished: bool,
    /// Whether the caller may write the rows, and so needs the long values that their indexes and constraints read.
    is_for_write: bool,
    spans: VecDeque<KeyRange>,
    /// The key-value pairs (rows or index entries) that the last scan request returned and that are not yet consumed.
    pairs: VecDeque<(Bytes, Bytes)>,
    batch_rows: usize,
    review: ScanReview,
}

/// Counts the rows of a [`ChildScan`]. When it is dropped, it reports a scan that an index would have shortened.
struct ScanReview {
    counters: Arc<SessionCounters>,
    /// The table and the columns of the foreign key, unless an index begins with those.
    unindexed: Option<(Table, Vec<usize>)>,
    rows_read: u64,
    /// The number of parents' keys, and of the children that were found.
    rows_kept: u64,
}

impl Drop for ScanReview {
    fn drop(&mut self) {
        let ScanReview { rows_read, rows_kept, .. } = *self;
        self.counters.count_rows_read(rows_read);
        self.counters.claim_rows(rows_read);
        if let Some((table, columns)) = &self.unindexed
            && WastefulScan::is_wasteful(rows_read, rows_kept)
        {
            let keys = columns.iter().map(|at| pg::quoted(&table.columns[*at].name)).collect();
            let candidate = IndexCandidate { table: table.id, table_version: table.version, keys, is_inverted: false };
            self.counters.record_wasteful_scan(WastefulScan { candidate, rows_read, rows_kept });
        }
    }
}

impl ChildScan<'_> {
    /// Returns the next batch of candidate child rows as (row keys, row values), or `None` at the end of the scan. The
    /// list of values is empty if the scan reads a secondary index.
    async fn next_candidates(&mut self) -> SqlResult<Option<(Vec<Bytes>, Vec<Option<Bytes>>)>> {
        while self.pairs.is_empty() {
            if self.spans.is_empty() {
                return Ok(None);
            }

            let spans = Vec::from_iter(self.spans.drain(..self.spans.len().min(SPANS_AT_ONCE)));
            let limit = if self.is_exact { self.batch_rows } else { 0 };
            let pages = self.view.scan_spans(&spans, SpanOptions { limit, reverse: false }).await?;
            for rest in pages.iter().rev().filter_map(|page| page.rest.clone()) {
                self.spans.push_front(rest);
            }
            self.pairs.extend(pages.into_iter().flat_map(|page| page.rows.into_pairs()));
        }

        let count = self.pairs.len().min(std::mem::replace(&mut self.batch_rows, ROWS_AT_ONCE));
        self.review.rows_read += count as u64;
        let pairs = self.pairs.drain(..count);
        let Some(index) = self.index.map(|at| &self.target.indexes[at]) else {
            return Ok(Some(pairs.map(|(key, value)| (key, Some(value))).unzip()));
        };
        let row_keys = pairs.map(|(key, value)| index.row_key(&key, &value)).collect::<SqlResult<_>>()?;
        Ok(Some((row_keys, Vec::new())))
    }

    async fn decode_if_child(&self, old_key: Bytes, value: Option<Bytes>) -> SqlResult<Option<Change>> {
        let Some(value) = value else { return Ok(None) };
        let old_pointers = Pointers::of_row(&value)?;
        let value = if old_pointers.is_empty() { value } else { Box::pin(self.detoast(value)).await? };
        let row = self.target.codec.decode_keeping_pointers(&old_key, &value)?;
        let lookup_key = self.comparison.row_lookup_key(&row, &self.key.columns)?;
        let is_child = lookup_key.is_some_and(|lookup_key| self.lookup_keys.contains(&lookup_key))
            && self.filter.map_or(Ok(true), |filter| filter(&row))?;
        Ok(is_child.then_some(Change { old_key, old: Vec::new(), old_pointers, row }))
    }

    /// Fetches the long values of the foreign key, and those that a write reads to delete the row or set that key.
    async fn detoast(&self, value: Bytes) -> SqlResult<Bytes> {
        let mut wanted_columns = column_flags(&self.target.table, self.key.columns.iter().copied());
        if self.is_for_write {
            let read_by_delete = self.target.columns_read_by_write(None);
            let read_by_update = self.target.columns_read_by_write(Some(&self.key.columns));
            for (at, is_wanted) in wanted_columns.iter_mut().enumerate() {
                *is_wanted |= read_by_delete[at] || read_by_update[at];
            }
        }
        Detoaster { txn: &self.view, table: &self.target.table, wanted_columns: Some(&wanted_columns) }.row(value).await
    }

    /// Returns the next batch of children as of the snapshot, which may be empty. `None` at the end.
    pub async fn next(&mut self) -> SqlResult<Option<Vec<Change>>> {
        let Some((keys, mut values)) = self.next_candidates().await? else { return Ok(None) };
        if self.index.is_some() {
            values = self.view.get_many(&keys).await?;
        }

        let mut children = Vec::with_capacity(keys.len());
        for (key, value) in keys.into_iter().zip(values) {
            children.extend(self.decode_if_child(key, value).await?);
        }
        self.review.rows_kept += children.len() as u64;
        self.size_next_batch(&children);
        Ok(Some(children))
    }

    /// Limits the next batch to about [`BATCH_BYTES`], if its rows are as wide as these with their long values.
    fn size_next_batch(&mut self, children: &[Change]) {
        let bytes: usize = children.iter().flat_map(|child| &child.row).map(Datum::heap_bytes).sum();
        if let Some(rows) = (children.len() * BATCH_BYTES).checked_div(bytes) {
            self.batch_rows = rows.clamp(1, ROWS_AT_ONCE);
        }
    }

    /// Like `next`, but locks the children and returns their latest versions. At REPEATABLE READ and above, fails with
    /// 40001 for a child that is newer than the transaction's snapshot.
    pub async fn next_locked(&mut self, locking: &RowLocking, mode: RowLockMode) -> SqlResult<Option<Vec<Change>>> {
        let keys = match (self.is_unpublished, self.is_exact) {
            (true, _) => return self.next().await,
            // Take only the row keys. The rows need not be fetched, because locking a row also returns its value.
            (false, true) => self.next_candidates().await?.map(|(keys, _)| keys),
            (false, false) => self.next().await?.map(|rows| rows.into_iter().map(|row| row.old_key).collect()),
        };
        let Some(keys) = keys else { return Ok(None) };
        let children = self.lock(keys, locking, mode).await?;
        self.size_next_batch(&children);
        Ok(Some(children))
    }

    /// Locks rows, and returns the latest versions of those that are still children.
    pub async fn lock(&self, keys: Vec<Bytes>, locking: &RowLocking, mode: RowLockMode) -> SqlResult<Vec<Change>> {
        let rows = locking.lock(&self.view, &keys, mode, false).await?;
        let lock = locking.request(mode, OnLocked::Wait);

        let mut children = Vec::with_capacity(keys.len());
        for (key, row) in keys.into_iter().zip(rows) {
            let value = row.value.clone();
            children.extend(match locking.version(&self.view, &self.target.table, &key, row, &lock).await? {
                RowVersion::Updated(key, value) => self.decode_if_child(key, Some(value)).await?,
                RowVersion::Unchanged => self.decode_if_child(key, value).await?,
                RowVersion::Absent | RowVersion::SelfModified(_) => None,
            });
        }
        Ok(children)
    }

    /// Returns any one child. If another transaction is about to remove a child, waits for that transaction.
    pub async fn any(mut self, locking: &RowLocking) -> SqlResult<Option<Vec<Datum>>> {
        // FOR KEY SHARE lets others replace a row's long values, so the locked version may lose its chunks.
        self.is_for_write = false;
        let lock = locking.request(RowLockMode::KeyShare, OnLocked::Wait);
        while let Some(children) = self.next().await? {
            for Change { old_key, row, .. } in children {
                if self.is_unpublished {
                    return Ok(Some(row));
                }

                let locked =
                    self.view.lock_rows(std::slice::from_ref(&old_key), &lock).await?.pop().unwrap_or_default();
                let (key, locked) = self.view.follow_row(old_key, locked, &lock).await?;
                if let Some(child) = self.decode_if_child(key, locked.value).await? {
                    return Ok(Some(child.row));
                }
                if locked.fate == kv::RowStatus::Untraceable || locking.isolation == Isolation::Serializable {
                    return Err(parent_changed_error());
                }
            }
        }
        Ok(None)
    }
}

impl ConstraintEnforcer<'_> {
    /// Starts a scan for the rows of `child` that reference a deleted or updated parent key. The keys come from the
    /// [`crate::constraint::EventKind::Removal`] `events`.
    pub(super) fn scan_children_of_removed<'k>(
        &self,
        child: &Table,
        key: &'k ForeignKeyDescriptor,
        events: &[Event],
    ) -> SqlResult<ChildScan<'k>> {
        let parent_keys = Vec::from_iter(removed_keys(events).map(|(old, _)| old));
        self.scan_children(child, key, self.comparison(child, key)?, &parent_keys)
    }

    /// Starts a scan for the rows of `child` whose values in the columns of `key` equal one of the `parent_keys`.
    pub(super) fn scan_children<'k>(
        &self,
        child: &Table,
        key: &'k ForeignKeyDescriptor,
        comparison: KeyComparison,
        parent_keys: &[&[Datum]],
    ) -> SqlResult<ChildScan<'k>> {
        child.check_collator_versions()?;
        let target = Target::of(child);
        let view = self.reader.at_fresh_snapshot().txn(child.storage_id).as_statement();
        let readable = self.state.catalog.readable_at(child, view.read_ts_taken());

        let searchable_places = (0..key.columns.len()).filter(|place| comparison.is_searchable(*place));
        let searchable = Vec::from_iter(searchable_places.map(|place| key.columns[place]));
        let (index, leading) = best_index(&target, &readable, key, &searchable, self.state.catalog.by_id(key.parent));
        let place_of = |at: &usize| {
            (0..key.columns.len()).find(|place| key.columns[*place] == *at && comparison.is_searchable(*place))
        };
        let places = Vec::from_iter(leading.iter().filter_map(place_of));

        let primary = KeyForm::primary(child);
        let prefix_of = |values: Vec<Datum>| match index {
            Some(place) => target.indexes[place].prefix_of(values),
            None => primary.key_of(&values),
        };

        let mut lookup_keys = HashSet::new();
        let mut prefixes = Vec::new();
        for values in parent_keys {
            lookup_keys.extend(comparison.lookup_key(Side::Parent, *values)?);
            prefixes.extend(comparison.child_prefixes(values, &places)?);
        }

        let mut starts = BTreeSet::new();
        let mut spans = VecDeque::<KeyRange>::new();
        for values in prefixes {
            match prefix_of(values) {
                // The spans of consecutive integers touch, and are read as one.
                Ok(start) if starts.insert(start.clone()) => match spans.back_mut().filter(|last| last.end == start) {
                    Some(last) => last.end = prefix_end(&start),
                    None => spans.push_back(KeyRange::new(start.clone(), prefix_end(&start))),
                },
                // A key that is too long cannot exist, so it has no children.
                Err(error) if error.sqlstate != SqlState::PROGRAM_LIMIT_EXCEEDED => return Err(error),
                _ => {}
            }
        }

        let review = ScanReview {
            counters: Arc::clone(self.reader.counters()),
            unindexed: (leading.len() < searchable.len()).then(|| (Arc::clone(child), searchable)),
            rows_read: 0,
            rows_kept: parent_keys.len() as u64,
        };
        Ok(ChildScan {
            review,
            lookup_keys,
            is_exact: comparison.is_index_exact() && (0..key.columns.len()).all(|place| places.contains(&place)),
            is_unpublished: self.reader.is_unpublished(child.storage_id),
            is_for_write: true,
            filter: None,
            pairs: VecDeque::new(),
            batch_rows: FIRST_ROWS,
            target,
            view,
            key,
            comparison,
            index,
            spans,
        })
    }
}
