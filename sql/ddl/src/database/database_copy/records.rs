//! The stored keys and values of a database that is being copied.

use bytes::Bytes;
use catalog::error::{SqlError, SqlResult, SqlState};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use kv::{Scan, ScanOptions, Txn};
use proto::KeyRange;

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

impl RecordSource for Txn {
    fn read(&mut self, ranges: Vec<KeyRange>) -> BoxStream<'_, SqlResult<Records>> {
        let pages = move |range| stream::try_unfold(self.scan(ScanOptions { range, ..Default::default() }), next_page);
        stream::iter(ranges).flat_map(pages).boxed()
    }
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
            return Err(SqlError::new(SqlState::DATA_CORRUPTED, "the keys of the copied database are out of order"));
        }

        let count = self.page.as_slice().partition_point(|(key, _)| *key < range.end);
        if count == 0 {
            return Ok(None);
        }
        Ok(Some(self.page.by_ref().take(count).collect()))
    }
}
