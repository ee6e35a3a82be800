//! The stored keys and values of a database that is being copied.

use bytes::Bytes;
use catalog::error::{SqlResult, sql_bail};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use kv::{Scan, ScanOptions, Txn};
use proto::KeyRange;

/// The number of key ranges of a template whose first pages are read at once.
const SCANS_AHEAD: usize = 16;
/// The size of one scan response, in bytes.
const PAGE_BYTES: u64 = 1 << 20;

/// A bounded batch of keys and their values, in key order.
pub type Records = Vec<(Bytes, Bytes)>;

/// One snapshot of a cluster's keys and values: a transaction of this cluster, or a backup.
pub trait RecordSource: Send {
    /// Returns all keys and values within `ranges`, in key order. The ranges are disjoint and sorted.
    fn read(&mut self, ranges: Vec<KeyRange>) -> BoxStream<'_, SqlResult<Records>>;
}

async fn next_page(mut scan: Scan) -> SqlResult<Option<(Records, Scan)>> {
    let page = scan.next_page().await?;
    Ok(page.map(|page| (page.rows, scan)))
}

/// Reads the first page of a scan, and returns all its pages.
async fn started(scan: Scan) -> SqlResult<BoxStream<'static, SqlResult<Records>>> {
    let Some((first, scan)) = next_page(scan).await? else { return Ok(stream::empty().boxed()) };
    Ok(stream::iter([Ok(first)]).chain(stream::try_unfold(scan, next_page)).boxed())
}

impl RecordSource for Txn {
    fn read(&mut self, ranges: Vec<KeyRange>) -> BoxStream<'_, SqlResult<Records>> {
        let start =
            move |range| started(self.scan(ScanOptions { range, page_bytes: PAGE_BYTES, ..Default::default() }));
        stream::iter(ranges).map(start).buffered(SCANS_AHEAD).try_flatten().boxed()
    }
}

/// Returns sorted, disjoint `ranges` with the adjacent ones joined.
pub(super) fn joined(ranges: impl Iterator<Item = KeyRange>) -> Vec<KeyRange> {
    let mut joined: Vec<KeyRange> = Vec::new();
    for range in ranges {
        match joined.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => joined.push(range),
        }
    }
    joined
}

/// Hands out the result of [`RecordSource::read`] range by range.
pub struct RecordCursor<'a> {
    pages: BoxStream<'a, SqlResult<Records>>,
    /// The records that were received but not handed out yet.
    page: std::vec::IntoIter<(Bytes, Bytes)>,
}

impl<'a> RecordCursor<'a> {
    /// Creates a cursor before the first record of `pages`, which must be in key order.
    pub fn new(pages: BoxStream<'a, SqlResult<Records>>) -> Self {
        RecordCursor { pages: pages.fuse().boxed(), page: Vec::new().into_iter() }
    }

    /// Returns the next records of `range`, or `None` at its end. All earlier ranges must have been read to their ends.
    /// Fails with XX001 if the source has a key that belongs to no range.
    pub async fn next_in(&mut self, range: &KeyRange) -> SqlResult<Option<Records>> {
        while self.page.as_slice().is_empty() {
            let Some(page) = self.pages.try_next().await? else { return Ok(None) };
            self.page = page.into_iter();
        }

        if self.page.as_slice()[0].0 < range.start {
            sql_bail!(DATA_CORRUPTED, "the keys of the copied database are out of order");
        }

        let count = self.page.as_slice().partition_point(|(key, _)| *key < range.end);
        if count == 0 {
            return Ok(None);
        }
        Ok(Some(self.page.by_ref().take(count).collect()))
    }
}
