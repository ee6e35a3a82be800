//! The two caches over a store's state, and reads through the row cache: the driver of [`crate::row_cache`].

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use proto::{
    KeyRange, Timestamp,
    wire::{KeyValue, ScanRequest},
};
use raftstore::{
    RegionSnapshot, Target,
    engine::{Observer, WriteOp},
};

use super::{
    Call,
    read::{page_reply, seen, spec},
};
use crate::{
    Reply,
    blocks::BlockCache,
    mvcc::{Fault, Reader, scan::PageEnd},
    planted::Planted,
    row_cache::{LARGEST_VALUE_BYTES, RowCache, Segment, Visible},
};

/// Segments that one request fills at most.
const FILLS_AT_MOST: usize = 2;
/// A scan of more rows fills no segment, so one large scan does not displace what is read often.
const SHORT_SCAN_ROWS: usize = 1024;

/// Column blocks and row cache. Both follow the engine.
#[derive(Default)]
pub(super) struct Caches {
    pub(super) blocks: Mutex<BlockCache>,
    pub(super) rows: RwLock<RowCache>,
}

impl Observer for Caches {
    fn written(&self, ops: &[WriteOp]) {
        self.blocks.lock().written(ops);
        self.rows.write().written(ops);
    }

    fn ingested(&self, range: &KeyRange) {
        self.blocks.lock().forget(range);
        self.rows.write().forget(range);
    }
}

/// For each key of a read its value or the absence of a row. `None` where the row cache does not know.
pub(super) type Cached = Vec<Option<Option<Bytes>>>;

impl Call<'_> {
    /// What the row cache has of `keys` at `ts`. Call after the read was announced, and the lease was seen.
    pub(super) fn cached_values(&self, keys: &[Bytes], ts: Timestamp) -> Cached {
        let ts = if self.inner.plant.has(Planted::CachedFromTheFuture) { Timestamp::MAX } else { ts };
        let cache = self.inner.caches.rows.read();
        keys.iter().map(|key| Some(cache.latest(key).filter(|latest| latest.is_visible_at(ts))?.value)).collect()
    }

    /// A reader for sorted `keys` whose latches are held. Row cache and snapshot then agree about these keys.
    pub(super) fn latched_reader<'s>(&self, snapshot: &'s RegionSnapshot, keys: &[Bytes]) -> Reader<'s> {
        let cache = self.inner.caches.rows.read();
        let mut known = Vec::from_iter(keys.iter().filter_map(|key| Some((key.clone(), cache.latest(key)?))));
        drop(cache);
        // A later leader writes without these latches.
        if !known.is_empty() && self.inner.store.leased(&Target { term: Some(snapshot.term), ..self.target }).is_none()
        {
            known.clear();
        }
        Reader::for_keys(&*snapshot.engine, if known.len() == keys.len() { &[] } else { keys }).knowing(known)
    }

    /// The first page of a plain scan. `None`: the row store has to answer.
    pub(super) fn cached_page(
        &self,
        snapshot: &RegionSnapshot,
        range: &KeyRange,
        request: &ScanRequest,
    ) -> Result<Option<Reply>, Fault> {
        let spec = spec(request);
        // The store loop waits for this lock, so a page is short.
        let limit = spec.limit.min(SHORT_SCAN_ROWS as u64);
        let scanned = self.inner.caches.rows.read().scan(range, spec.read_ts, (limit, spec.max_bytes));
        let Some(scanned) = scanned else { return Ok(None) };
        let (reader, seen) = (self.reader(snapshot), seen(request.own, request.passed.clone()));
        let (mut pairs, mut end) = (Vec::with_capacity(scanned.rows.len()), scanned.resume.map(PageEnd::More));
        let mut read_bytes = 0;
        for (key, visible) in scanned.rows {
            let value = match visible {
                Visible::Value(value) => Some(value),
                Visible::Unknown if read_bytes >= spec.max_bytes => {
                    end = Some(PageEnd::More(key));
                    break;
                }
                Visible::Unknown => match reader.read(&key, spec.read_ts, &seen)? {
                    Ok(value) => value.inspect(|value| read_bytes += value.len() as u64),
                    Err(lock) => {
                        end = Some(if pairs.is_empty() { PageEnd::Locked(lock) } else { PageEnd::More(key) });
                        break;
                    }
                },
            };
            pairs.extend(
                value.map(|value| KeyValue { key, value: if request.keys_only { Bytes::new() } else { value } }),
            );
        }
        Ok(Some(page_reply(end.unwrap_or(PageEnd::Done), pairs.len() as u64, pairs)))
    }

    /// After a read of single rows from the row store.
    pub(super) fn cache_rows<'r>(&self, rows: impl Iterator<Item = (&'r Bytes, &'r Bytes)>) {
        let small = rows.filter(|(_, value)| value.len() <= LARGEST_VALUE_BYTES);
        small.filter(|(key, _)| self.fill(key, key)).take(FILLS_AT_MOST).for_each(drop);
    }

    /// After a scan from the row store, which began at `start` and has found `rows`.
    pub(super) fn cache_scan(&self, start: &[u8], rows: &[KeyValue]) {
        let is_short = rows.len() <= SHORT_SCAN_ROWS && rows.iter().all(|row| row.value.len() <= LARGEST_VALUE_BYTES);
        if let Some(last) = rows.last().filter(|_| is_short) {
            (0..FILLS_AT_MOST).take_while(|_| self.fill(start, &last.key)).for_each(drop);
        }
    }

    /// Fills a segment from the first key between `first` and `last` that the cache lacks. Returns whether the cache wanted one.
    fn fill(&self, first: &[u8], last: &[u8]) -> bool {
        let cache = &self.inner.caches.rows;
        let Some(start) = cache.read().wanted_from(first, last) else { return false };
        let (watch, gap) = cache.write().watch(start);
        let most_rows = cache.read().limits().rows;
        // The read that has caused the fill reports its own faults.
        let segment = self.inner.store.try_snapshot(&self.target).and_then(Result::ok).and_then(|snapshot| {
            Segment::read(&*snapshot.engine, &gap.intersect(&snapshot.region.range)?, most_rows).ok()?
        });
        cache.write().offer(watch, segment);
        true
    }
}
