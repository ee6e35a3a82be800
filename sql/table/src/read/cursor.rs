//! Cursors over keys or ranges of one index. Several cursors can be filled by the same requests.
//!
//! ```text
//!   keys ──── get ───► entries ─┐
//!   ranges ── scan ──► pages ───┴─ of a secondary index: get ──► rows
//! ```
//!
//! A cursor never blocks: when its buffer is empty, the caller refills it with [`IndexRead::fill`]. Each refill fetches
//! more rows than the one before, up to a limit. On a node without a replica of the index, the request for the entries
//! also brings their rows ([`Txn::with_index_lookup`]).

use std::{borrow::Cow, collections::VecDeque};

use bytes::{Bytes, BytesMut};
use catalog::error::SqlResult;
use futures::future::BoxFuture;
use kv::{SpanOptions, SpanPage, Txn};
use proto::KeyRange;
use smallvec::SmallVec;

use super::{key_filter::KeyFilter, shard_merge};
use crate::codec::{IndexCodec, Shards};

/// Number of rows in a cursor's first batch, if the caller expects to read all rows.
pub const FIRST_BATCH_ROWS: usize = 256;
/// The factor by which each batch is larger than the one before.
const BATCH_GROWTH: usize = 4;
/// Maximum number of rows in a batch. The stores also limit the bytes of each scan response.
pub const MAX_BATCH_ROWS: usize = 8192;
/// Maximum number of keys or spans in one read call, unless the first cursor alone wants more keys.
const MAX_KEYS: usize = 1024;
/// Target size of one read by keys, in bytes. The number of keys follows from the average width of earlier rows.
const GET_BYTES: usize = 4 << 20;

/// The result of advancing a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// A key with its value.
    Row(&'a [u8], &'a [u8]),
    /// No row is buffered yet. The caller must fetch more with [`IndexRead::fill`].
    Pending,
    /// The cursor has returned all its rows.
    End,
}

/// A cursor over some keys or ranges of an index. The default cursor has no rows.
#[derive(Default)]
pub struct IndexCursor {
    /// The keys that have not been read yet, in scan order. Likewise, `ranges` holds the unread key ranges.
    keys: VecDeque<Bytes>,
    ranges: VecDeque<KeyRange>,
    /// The buffered scan responses (pages) of the ranges that have been started.
    pages: VecDeque<SpanPage>,
    /// The read position in the first buffered scan response, in bytes.
    offset: usize,
    /// The rows that were fetched by key. The field `returned_count` counts how many of them the cursor has returned.
    rows: SmallVec<(Bytes, Bytes), 1>,
    returned_count: usize,
    /// Whether the scan returns index entries whose rows must still be fetched.
    fetches_rows: bool,
    batch_rows: usize,
    filters: Vec<KeyFilter>,
    merged_shards: Shards,
    /// The number of index entries that a cursor with filters requests at a time. It grows with every fetch, whereas
    /// `batch_rows` grows only if some entry passed the filters.
    filtered_page_rows: usize,
    /// The read-ahead request for the next part of the scan.
    read_ahead: Option<BoxFuture<'static, Result<Vec<SpanPage>, kv::Error>>>,
}

impl IndexCursor {
    /// Creates a cursor over complete keys, in the given order. The first batch has up to `rows` rows.
    pub fn of_keys(keys: Vec<Bytes>, rows: usize) -> Self {
        IndexCursor { keys: keys.into(), batch_rows: rows.clamp(1, MAX_BATCH_ROWS), ..IndexCursor::default() }
    }

    /// Creates a cursor over ranges, in the given order. The first batch has up to `rows` rows.
    pub fn of_ranges(ranges: Vec<KeyRange>, rows: usize) -> Self {
        IndexCursor { ranges: ranges.into(), ..IndexCursor::of_keys(Vec::new(), rows) }
    }

    /// Creates a cursor over one row that has already been read.
    pub fn of_row(key: Bytes, value: Bytes) -> Self {
        IndexCursor { rows: [(key, value)].into(), ..IndexCursor::default() }
    }

    /// Creates a cursor that returns these keys with empty values, and reads nothing.
    pub fn of_bare_keys(keys: Vec<Bytes>) -> Self {
        IndexCursor { rows: keys.into_iter().map(|key| (key, Bytes::new())).collect(), ..IndexCursor::default() }
    }

    /// Returns the key if exactly one key remains to be read.
    pub fn single_key(&self) -> Option<&Bytes> {
        self.keys.front().filter(|_| self.keys.len() == 1)
    }

    /// Makes a cursor over a hash-sharded index return its entries in value order, by merging all shards. The cursor's
    /// ranges must be given without the shard byte.
    pub fn merging(self, shards: Shards) -> Self {
        IndexCursor { merged_shards: shards, ..self }
    }

    /// Makes the cursor skip the entries that fail one of the filters.
    pub fn with_filters(self, filters: Vec<KeyFilter>) -> Self {
        if filters.iter().any(|filter| filter.ranges.is_empty()) {
            return IndexCursor::default();
        }
        IndexCursor { filters, filtered_page_rows: self.batch_rows, ..self }
    }

    /// Returns where the next request for entries begins, if the rows of all these entries are wanted.
    fn next_entry_to_follow(&self) -> Option<&Bytes> {
        if !self.filters.is_empty() || self.merged_shards.is_sharded() {
            return None;
        }

        let started_range = self.pages.front().and_then(|page| page.rest.as_ref());
        self.keys.front().or_else(|| Some(&started_range.or(self.ranges.front())?.start))
    }

    fn page_rows(&self) -> usize {
        self.batch_rows.max(self.filtered_page_rows)
    }

    fn apply_filters(&self, pages: &mut [SpanPage], reverse: bool) {
        for filter in &self.filters {
            pages.iter_mut().for_each(|page| filter.apply(page, reverse));
        }
    }

    /// Takes the next row.
    #[inline]
    pub fn step(&mut self) -> Step<'_> {
        if self.returned_count < self.rows.len() {
            let (key, value) = &self.rows[self.returned_count];
            self.returned_count += 1;
            return Step::Row(key, value);
        }
        if self.has_entry() && !self.fetches_rows {
            return self.next_entry().map_or(Step::End, |(key, value)| Step::Row(key, value));
        }
        if self.pages.is_empty() && self.ranges.is_empty() && self.keys.is_empty() { Step::End } else { Step::Pending }
    }

    /// Returns the buffered rows that the next calls of [`IndexCursor::step`] will return, or the first of them.
    pub fn upcoming_rows(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let by_key = self.rows[self.returned_count..].iter().map(|(key, value)| (&key[..], &value[..]));
        let page = self.pages.front().filter(|_| !self.fetches_rows);
        let mut offset = self.offset;
        by_key.chain(std::iter::from_fn(move || page?.rows.read(&mut offset)))
    }

    /// Returns true if the next index entry is already buffered. First discards the responses of ranges that were read
    /// to their end.
    #[inline]
    fn has_entry(&mut self) -> bool {
        while let Some(page) = self.pages.front() {
            if self.offset < page.rows.buffer().len() || page.rest.is_some() {
                return self.offset < page.rows.buffer().len();
            }
            self.pages.pop_front();
            self.offset = 0;
        }
        false
    }

    #[inline]
    fn next_entry(&mut self) -> Option<(&[u8], &[u8])> {
        self.pages.front()?.rows.read(&mut self.offset)
    }

    /// Puts newly received scan responses at the front of the buffer. The ranges at the end that the request did not
    /// reach are put back into `ranges`, to be requested again.
    fn push_pages(&mut self, pages: impl DoubleEndedIterator<Item = SpanPage>) {
        self.offset = 0;
        for page in pages.rev() {
            match page.rest {
                None if page.rows.is_empty() => {}
                Some(rest) if page.rows.is_empty() && self.pages.is_empty() => self.ranges.push_front(rest),
                _ => self.pages.push_front(page),
            }
        }
    }
}

/// The transaction and the options with which the cursors of one index scan fetch their rows.
#[derive(Clone, Copy)]
pub struct IndexRead<'a> {
    /// The transaction handle to read through. It determines which of the transaction's own writes the statement sees.
    pub txn: &'a Txn,
    /// If set, the cursors read this secondary index, and return the table rows that its entries point to. With `None`,
    /// they return the keys and values that they read.
    pub rows_of: Option<&'a IndexCodec>,
    /// Whether each range is read backwards.
    pub reverse: bool,
}

/// Keys to fetch in one request. `cursor_indexes` holds, for each key, the position of the cursor that gets the result.
#[derive(Default)]
struct KeyBatch {
    keys: SmallVec<Bytes, 4>,
    cursor_indexes: SmallVec<usize, 4>,
    /// The buffer from which the keys in `keys` are cut, to save one allocation per key.
    buffer: BytesMut,
}

impl KeyBatch {
    fn push_row_of(&mut self, owner: usize, index: &IndexCodec, (key, value): (&[u8], &[u8])) -> SqlResult<()> {
        const BUFFER_BYTES: usize = 1024;
        if self.buffer.capacity() < key.len() + value.len() {
            self.buffer = BytesMut::with_capacity(BUFFER_BYTES);
        }
        index.append_row_key(key, value, &mut self.buffer)?;
        self.keys.push(self.buffer.split().freeze());
        self.cursor_indexes.push(owner);
        Ok(())
    }

    async fn get(self, txn: &Txn) -> SqlResult<impl Iterator<Item = ((usize, Bytes), Option<Bytes>)> + use<>> {
        let values: SmallVec<Option<Bytes>, 1> = match &self.keys[..] {
            [] => SmallVec::new(),
            keys if let Some(values) = txn.get_cached(keys) => values.into(),
            [key] => [Box::pin(txn.get(key)).await?].into(),
            keys => Box::pin(txn.get_many(keys)).await?.into(),
        };
        Ok(self.cursor_indexes.into_iter().zip(self.keys).zip(values))
    }
}

impl IndexRead<'_> {
    /// Fetches the row of a cursor that has one key left, if this node's row cache has it. That needs no wait. Returns
    /// `false` if the caller must use [`IndexRead::fill`].
    pub fn fill_from_cache(self, cursor: &mut IndexCursor) -> bool {
        let key = cursor.single_key().filter(|_| self.rows_of.is_none());
        let Some(mut values) = key.and_then(|key| self.txn.get_cached(std::slice::from_ref(key))) else { return false };
        cursor.returned_count = 0;
        cursor.rows.clear();
        cursor.rows.extend(cursor.keys.pop_front().zip(values.pop().flatten()));
        true
    }

    /// Fetches more rows for the first cursor, which must have returned `Step::Pending`. The same requests also fetch
    /// rows for as many other cursors as fit.
    ///
    /// `row_bytes` is the average row size, which this function updates; pass 0 at first. Fails with XX001 for an index
    /// entry without a row.
    pub async fn fill(self, cursors: &mut [IndexCursor], row_bytes: &mut usize) -> SqlResult<()> {
        let key_limit = MAX_KEYS.max(cursors[0].batch_rows);
        let most_keys = GET_BYTES.checked_div(*row_bytes).map_or(FIRST_BATCH_ROWS, |keys| keys.clamp(1, key_limit));

        let txn = match self.rows_of {
            Some(index) if let Some(entry) = cursors[0].next_entry_to_follow() => {
                self.txn.with_index_lookup(entry, || index.layout())
            }
            _ => Cow::Borrowed(self.txn),
        };

        let mut batch = KeyBatch::default();
        if cursors[0].keys.is_empty() {
            if !cursors[0].has_entry() {
                self.read_pages(&txn, cursors).await?;
            }
            if let Some(index) = self.rows_of {
                take_entries(cursors, index, most_keys, &mut batch)?;
            }
        } else {
            for (owner, cursor) in
                cursors.iter_mut().enumerate().filter(|(_, cursor)| cursor.returned_count == cursor.rows.len())
            {
                let count = cursor.keys.len().min(cursor.batch_rows).min(most_keys - batch.keys.len());
                batch.keys.extend(cursor.keys.drain(..count));
                batch.cursor_indexes.resize(batch.keys.len(), owner);
            }
            if let Some(index) = self.rows_of {
                for ((owner, key), value) in std::mem::take(&mut batch).get(&txn).await? {
                    if let Some(value) = value {
                        batch.push_row_of(owner, index, (&key, &value))?;
                    }
                }
            }
        }

        let first = &mut cursors[0];
        if first.filters.is_empty() || batch.cursor_indexes.first() == Some(&0) {
            first.batch_rows = MAX_BATCH_ROWS.min(first.batch_rows * BATCH_GROWTH);
        }
        first.filtered_page_rows = MAX_BATCH_ROWS.min(first.filtered_page_rows * BATCH_GROWTH);
        first.returned_count = 0;
        first.rows.clear();

        let mut count = 0;
        let mut bytes = 0_usize;
        for ((owner, key), value) in batch.get(&txn).await? {
            match (value, self.rows_of) {
                (Some(value), _) => {
                    count += 1;
                    bytes += key.len() + value.len();
                    cursors[owner].rows.push((key, value));
                }
                // The index entry has no row. That is corruption only if this transaction has written nothing: it may
                // itself have deleted the row, while its snapshot still shows an older index entry for it.
                (None, Some(index)) if self.txn.write_count() == 0 && !index.calls_users() => {
                    return Err(index.dangling());
                }
                (None, _) => {}
            }
        }

        *row_bytes = bytes.checked_div(count).unwrap_or(*row_bytes);
        Ok(())
    }

    /// Sends scan requests for the cursors that have no buffered entries. Those whose entries are followed next go
    /// through `lookup_txn`.
    async fn read_pages(self, lookup_txn: &Txn, cursors: &mut [IndexCursor]) -> SqlResult<()> {
        let options = SpanOptions { limit: cursors[0].page_rows(), reverse: self.reverse };

        let first = &mut cursors[0];
        if first.merged_shards.is_sharded() {
            let range = first.pages.pop_front().and_then(|page| page.rest).or_else(|| first.ranges.pop_front());
            if let Some(range) = range {
                let page = Box::pin(shard_merge::first_page(self.txn, first.merged_shards, &range, options)).await?;
                first.fetches_rows = self.rows_of.is_some();
                first.push_pages([page].into_iter());
            }
            return Ok(());
        }

        if let Some(rest) = first.pages.pop_front().and_then(|page| page.rest) {
            let mut pages = match first.read_ahead.take() {
                Some(ahead) => ahead.await?,
                None => Box::pin(lookup_txn.scan_spans(&[rest], options)).await?,
            };
            first.apply_filters(&mut pages, self.reverse);

            // Read ahead, but not at SERIALIZABLE: rows that the query never uses would count as read and could cause
            // conflicts.
            if let [SpanPage { rows, rest: Some(rest) }] = &pages[..]
                && options.limit == MAX_BATCH_ROWS
                && !rows.is_empty()
                && !self.txn.is_serializable()
            {
                first.read_ahead = Some(self.txn.scan_span_ahead(rest.clone(), options));
            }
            first.push_pages(pages.into_iter());
            return Ok(());
        }

        let mut spans = SmallVec::<KeyRange, 1>::new();
        let mut counts = SmallVec::<usize, 2>::new();
        for cursor in cursors.iter_mut() {
            let room = if cursor.pages.is_empty() { MAX_KEYS - spans.len() } else { 0 };
            let count = cursor.ranges.len().min(cursor.page_rows()).min(room);
            spans.extend(cursor.ranges.drain(..count));
            counts.push(count);
        }

        let mut pages = match &spans[..] {
            [span] if let Some(page) = self.txn.scan_cached(span, options) => vec![page],
            spans => Box::pin(lookup_txn.scan_spans(spans, options)).await?,
        };

        for (cursor, count) in cursors.iter_mut().zip(counts).rev().filter(|(_, count)| *count > 0) {
            cursor.fetches_rows = self.rows_of.is_some();
            let start = pages.len() - count;
            cursor.apply_filters(&mut pages[start..], self.reverse);
            cursor.push_pages(pages.drain(start..));
        }
        Ok(())
    }
}

/// Turns the cursors' buffered index entries into the keys of the table rows to fetch, and adds those keys to `batch`.
/// Skips cursors that still have unread rows.
fn take_entries(
    cursors: &mut [IndexCursor],
    index: &IndexCodec,
    most_keys: usize,
    batch: &mut KeyBatch,
) -> SqlResult<()> {
    for (owner, cursor) in
        cursors.iter_mut().enumerate().filter(|(_, cursor)| cursor.returned_count == cursor.rows.len())
    {
        let end = most_keys.min(batch.keys.len() + cursor.batch_rows);
        while batch.keys.len() < end
            && cursor.has_entry()
            && let Some(entry) = cursor.next_entry()
        {
            batch.push_row_of(owner, index, entry)?;
        }
    }
    Ok(())
}
