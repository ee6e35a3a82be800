//! A scan over regions that returns its rows in pages, with the transaction's uncommitted writes merged in.

use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use proto::{
    KeyRange, Timestamp,
    wire::{KeyValue, NearestSearch, ScanRequest, ScanResponse, kv_request::Body},
};

use super::{point::PointReadOptions, spans::SpanOptions};
use crate::{
    Client, Error, ScanChunk, Txn,
    client::{
        commit::spill::batches::VisibleSpilledWrites,
        fill_sources::fill::FillSize,
        locks::resolver::LockResolveState,
        routing::{ReadSource, response_of, unexpected_key_error},
        speculation::run::speculation_failed_error,
        txn::{read_ts::LazyReadTs, state::SharedTxnState},
        write::buffer::BufferLookup,
    },
    error::KeyErrorClass,
    waits::{self, ReadAhead},
};

/// The key range and the options of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanOptions {
    /// The key range to scan.
    pub range: KeyRange,
    /// Maximum number of rows to read; 0 means no limit. With `pushdown`, it limits the rows scanned, not those
    /// returned.
    pub limit: u64,
    /// Whether to scan from the end of the range to its start.
    pub reverse: bool,
    /// Whether to return only keys, without values. If `pushdown` is set too, the scan returns nothing, and only warms
    /// the store's columnar cache.
    pub keys_only: bool,
    /// The encoded part of the query that the store runs on the scanned rows. If set, each page of results has a
    /// columnar `chunk` instead of `rows`, unless the store has declined one of its rows ([`crate::ScanSink::push`]).
    pub pushdown: Option<Bytes>,
    /// With `pushdown`: the intervals of column values that the caller filters by. The store may omit rows with a value
    /// outside of them.
    pub wanted: Vec<proto::wire::Interval>,
    /// Approximate size of one page of results, in bytes; 0 uses the store's default.
    pub page_bytes: u64,
    /// Whether to fetch a page only when the caller asks for it, without prefetching. Background jobs set it, so that
    /// they do no work during their pauses.
    pub on_demand: bool,
}

/// One batch of a scan's results. An empty page does not mean that the scan has ended.
#[derive(Clone, Default)]
pub struct Page {
    /// The keys and their values, in the scan's order. Empty if there is a `chunk`.
    pub rows: Vec<(Bytes, Bytes)>,
    /// For a pushed-down scan: the columnar result that the store has computed.
    pub chunk: Option<ScanChunk>,
    /// The number of rows that were scanned for this page of results.
    pub row_count: u64,
}

/// A running scan. The next page of results is fetched while the current one is consumed.
pub struct Scan {
    client: Client,
    snapshot: LazyReadTs,
    replica_read_mode: ReadSource,
    options: ScanOptions,
    own_writes: Vec<(Bytes, BufferLookup)>,
    /// The transaction, if it is serializable. The scanned ranges are added to its read set, for validation at commit.
    serializable_txn: Option<Arc<SharedTxnState>>,
    visible_spilled_writes: VisibleSpilledWrites,
    remaining_range: Option<KeyRange>,
    remaining_rows: Option<u64>,
    changed_after: Timestamp,
    nearest_search: Option<Box<NearestSearch>>,
    /// The handle that makes and records the reads, if it speculates.
    speculating_txn: Option<Box<Txn>>,
    prefetched_page: Option<ReadAhead<Result<FetchedPage, Error>>>,
}

/// One page of scan results as the store returned it, without the transaction's buffered writes.
struct FetchedPage {
    /// The key range whose rows are all in this page of results.
    scanned_range: KeyRange,
    /// What is left of the scan's range.
    remaining_range: Option<KeyRange>,
    response: ScanResponse,
    pushdown_result: Option<ScanChunk>,
}

impl Scan {
    pub(crate) fn new(
        client: Client,
        (snapshot, source): (LazyReadTs, ReadSource),
        options: ScanOptions,
        own_writes: Vec<(Bytes, BufferLookup)>,
        serializable_txn: Option<Arc<SharedTxnState>>,
        spill_view: VisibleSpilledWrites,
    ) -> Self {
        let remaining_range = (!options.range.is_empty()).then(|| options.range.clone());
        let remaining_rows = (options.limit > 0).then_some(options.limit);
        Scan {
            client,
            snapshot,
            replica_read_mode: source,
            options,
            own_writes,
            serializable_txn,
            visible_spilled_writes: spill_view,
            remaining_range,
            remaining_rows,
            changed_after: Timestamp::ZERO,
            nearest_search: None,
            speculating_txn: None,
            prefetched_page: None,
        }
    }

    /// Makes the scan a part of the speculation of `txn`, if it has one.
    pub(crate) fn with_speculation(self, txn: &Txn) -> Self {
        Scan { speculating_txn: txn.is_speculating().then(|| Box::new(txn.clone())), ..self }
    }

    /// Restricts the scan to keys that were written or deleted after `ts`.
    pub(crate) fn only_keys_changed_after(self, ts: Timestamp) -> Self {
        Scan { changed_after: ts, ..self }
    }

    /// Lets the stores leave out all but about the `search.count` nearest entries of each page, in a forward scan of a
    /// vector index without a limit. The transaction's buffered writes are all returned.
    #[must_use]
    pub fn nearest(self, search: NearestSearch) -> Self {
        // Each buffered write may replace an entry that the store returns.
        let count = search.count.saturating_add(u32::try_from(self.own_writes.len()).unwrap_or(u32::MAX));
        Scan { nearest_search: Some(Box::new(NearestSearch { count, ..search })), ..self }
    }

    /// Excludes the scan from a serializable transaction's read set. For rows that are never shown to the user.
    #[must_use]
    pub fn untracked(mut self) -> Self {
        self.serializable_txn = None;
        self
    }

    /// Returns the next page of results, or `None` at the end of the scan.
    pub fn next_page(&mut self) -> BoxFuture<'_, Result<Option<Page>, Error>> {
        Box::pin(async move {
            if self.options.pushdown.is_some() && !self.own_writes.is_empty() {
                return Err(Error::Corrupt("a scan over the transaction's own writes can't be pushed down".into()));
            }
            if self.remaining_rows == Some(0) {
                return Ok(None);
            }

            let fetched = match self.prefetched_page.take() {
                Some(prefetch) => {
                    prefetch.output().await.ok_or_else(|| Error::Unavailable("this node is stopping".into()))??
                }
                None => {
                    let Some(rest) = self.remaining_range.take() else { return Ok(None) };
                    let read_ts = self.snapshot.get_or_fetch(&self.client).await?;
                    let request = self.build_request(rest, read_ts);
                    let wants_plain_rows =
                        self.options.pushdown.is_none() && !request.keys_only && request.changed_after == 0;
                    // A speculative statement reads this node's replica, and records the read for its validation.
                    match &self.speculating_txn {
                        Some(txn) if wants_plain_rows => Box::pin(fetch_page_speculatively(txn, request)).await?,
                        _ => fetch_page(&self.client, request, self.replica_read_mode).await?,
                    }
                }
            };
            if let Some(txn) = &self.serializable_txn {
                let range = &fetched.scanned_range;
                match &self.speculating_txn {
                    Some(handle) => handle.track_range(&mut txn.state.lock(), range)?,
                    None => txn.record_range_read(range, self.snapshot.known_ts().unwrap_or_default())?,
                }
            }

            let page = self.build_page(fetched.scanned_range, fetched.response, fetched.pushdown_result);
            if let Some(remaining_rows) = &mut self.remaining_rows {
                *remaining_rows = remaining_rows.saturating_sub(page.row_count);
            }

            self.remaining_range = fetched.remaining_range;
            self.prefetch();
            Ok(Some(page))
        })
    }

    /// Runs a search for no entries, which starts the builds of missing graphs. Returns whether any is not ready yet.
    pub(in crate::client) async fn start_vector_index_builds(mut self) -> Result<bool, Error> {
        let mut is_building = false;
        while let Some(rest) = self.remaining_range.take() {
            // This search reads no version, so it needs no timestamp. Its row count is above zero while a graph is not
            // ready.
            let page = fetch_page(&self.client, self.build_request(rest, Timestamp::ZERO), ReadSource::Leader).await?;
            is_building = is_building || page.response.rows > 0;
            self.remaining_range = page.remaining_range;
        }
        Ok(is_building)
    }

    fn build_request(&self, range: KeyRange, read_ts: Timestamp) -> ScanRequest {
        // Ask for one extra row per buffered write, because each of them may delete a row that the store returns.
        let limit = self.remaining_rows.map_or(0, |left| left + self.own_writes.len() as u64);
        ScanRequest {
            range: Some((&range).into()),
            read_ts: read_ts.0,
            limit,
            max_bytes: self.options.page_bytes,
            reverse: self.options.reverse,
            keys_only: self.options.keys_only,
            pushdown: self.options.pushdown.clone().unwrap_or_default(),
            wanted: self.options.wanted.clone(),
            own: self.visible_spilled_writes.spilled_writes_filter(),
            passed: Vec::new(),
            changed_after: self.changed_after.0,
            is_bulk: self.options.on_demand,
            nearest: self.nearest_search.clone(),
        }
    }

    /// Starts to fetch the next page in a background task, if this kind of scan reads ahead.
    fn prefetch(&mut self) {
        if self.remaining_rows == Some(0)
            || self.options.on_demand
            || self.nearest_search.is_some()
            || self.speculating_txn.is_some()
        {
            return;
        }

        // The range is never taken and then lost: a prefetch follows a page, whose read fixed the snapshot's timestamp.
        let (Some(rest), Some(read_ts)) = (self.remaining_range.take(), self.snapshot.known_ts()) else { return };
        let request = ScanRequest { is_bulk: true, ..self.build_request(rest, read_ts) };
        let client = self.client.clone();
        let source = self.replica_read_mode;

        let (task, page) = waits::read_ahead(async move { fetch_page(&client, request, source).await }.boxed());
        self.prefetched_page = Some(page);
        self.client.inner.spawner.spawn_bulk(task);
    }

    /// Builds a page of results from the store's rows and the transaction's buffered writes in `covered`.
    fn build_page(&self, covered: KeyRange, response: ScanResponse, chunk: Option<ScanChunk>) -> Page {
        if self.options.pushdown.is_some() && (chunk.is_some() || self.options.keys_only) {
            return Page { rows: Vec::new(), chunk, row_count: response.rows };
        }

        let mut rows: Vec<(Bytes, Bytes)> = response.pairs.into_iter().map(|pair| (pair.key, pair.value)).collect();
        if !self.own_writes.is_empty() {
            rows = self.merge_own_writes(&covered, rows);
        }
        if let Some(remaining_rows) = self.remaining_rows {
            rows.truncate(remaining_rows as usize);
        }
        Page { row_count: rows.len() as u64, rows, chunk: None }
    }

    /// Merges the buffered writes in `covered` into `stored`, in scan order. A write replaces or deletes its key's row.
    fn merge_own_writes(&self, covered: &KeyRange, stored: Vec<(Bytes, Bytes)>) -> Vec<(Bytes, Bytes)> {
        let reverse = self.options.reverse;
        let from = self.own_writes.partition_point(|(key, _)| *key < covered.start);
        let to = self.own_writes.partition_point(|(key, _)| covered.end.is_empty() || *key < covered.end);
        let mut own_writes: Vec<&(Bytes, BufferLookup)> = self.own_writes[from..to.max(from)].iter().collect();
        if reverse {
            own_writes.reverse();
        }

        let precedes = |a: &Bytes, b: &Bytes| if reverse { a > b } else { a < b };
        let push_own = |merged: &mut Vec<(Bytes, Bytes)>, (key, own_write): &(Bytes, BufferLookup)| {
            if let BufferLookup::Value(value) = own_write {
                let value = if self.options.keys_only { Bytes::new() } else { value.clone() };
                merged.push((key.clone(), value));
            }
        };

        let mut merged = Vec::with_capacity(stored.len() + own_writes.len());
        let mut own_writes = own_writes.into_iter().peekable();
        for row in stored {
            while let Some(write) = own_writes.next_if(|(key, _)| precedes(key, &row.0)) {
                push_own(&mut merged, write);
            }
            match own_writes.next_if(|(key, _)| *key == row.0) {
                Some((_, BufferLookup::Unknown)) | None => merged.push(row),
                Some(write) => push_own(&mut merged, write),
            }
        }
        for write in own_writes {
            push_own(&mut merged, write);
        }
        merged
    }
}

/// Fetches one page of results from the first region of the request's range (the last one, for a reverse scan).
async fn fetch_page(client: &Client, request: ScanRequest, mut source: ReadSource) -> Result<FetchedPage, Error> {
    let range: KeyRange = request.range.clone().unwrap_or_default().into();
    if client.may_lack_fills_in(&range, Timestamp(request.read_ts)) {
        source = ReadSource::Leader;
    }
    // A key that has changed is filled already.
    let filled_range = if client.has_fill_source_in(&range) && request.changed_after == 0 {
        match Box::pin(fill_page(client, &range, &request)).await {
            Err(Error::DiskFull(_)) => return Box::pin(fetch_page_through(client, range, &request)).await,
            outcome => outcome?,
        }
    } else {
        range.clone()
    };

    let deadline = client.new_operation_deadline();
    let mut lock_wait = LockResolveState::for_scan(Timestamp(request.read_ts));
    loop {
        let body = |part: KeyRange| {
            let range = Some((&part).into());
            let passed = lock_wait.bypassed_txns();
            Body::Scan(ScanRequest { range, passed, ..request.clone() })
        };
        let (part, reply) =
            client.call_first_region_of_range(&filled_range, request.reverse, source, deadline, body).await?;

        let chunk = reply.chunk;
        let mut response = response_of!(reply, Scan)?;

        match response.error.take().map(KeyErrorClass::from) {
            None => {}
            Some(KeyErrorClass::Locked(lock)) => {
                client.resolve_lock_or_wait(&lock, &mut lock_wait, deadline).await?;
                // A follower may still have the lock after it is resolved.
                source = ReadSource::Leader;
                continue;
            }
            Some(refusal) => return Err(unexpected_key_error(refusal)),
        }

        let (scanned_range, remaining_range) =
            split_into_scanned_and_remaining(&range, part, &response, request.reverse);
        return Ok(FetchedPage { scanned_range, remaining_range, response, pushdown_result: chunk });
    }
}

/// Fills the keys that the next page of a scan of `range` needs, and returns the part of `range` that it may read.
async fn fill_page(client: &Client, range: &KeyRange, request: &ScanRequest) -> Result<KeyRange, Error> {
    // A vector search ranks all entries of a region, in a graph that is built from all of them.
    if request.nearest.is_some() {
        client.fill_index(range).await?;
    }

    let size = if request.is_bulk { FillSize::Bulk } else { FillSize::Short };
    let mut filled_ranges = client.fill_for_scans(std::slice::from_ref(range), request.reverse, size).await?;
    Ok(filled_ranges.swap_remove(0))
}

/// Like [`fetch_page`], for a range with gaps that there is no room to fill. The page has plain rows, as if the store had
/// declined the pushed-down work, or left nothing out of a vector search.
async fn fetch_page_through(client: &Client, range: KeyRange, request: &ScanRequest) -> Result<FetchedPage, Error> {
    // No column block or graph is built from a part of the rows.
    let warms_blocks = request.keys_only && !request.pushdown.is_empty();
    if warms_blocks || request.nearest.as_ref().is_some_and(|search| search.count == 0) {
        let response = ScanResponse::default();
        return Ok(FetchedPage { scanned_range: range, remaining_range: None, response, pushdown_result: None });
    }

    let options = SpanOptions { limit: request.limit as usize, reverse: request.reverse };
    let read_options =
        PointReadOptions { own_spilled_writes: request.own, ..PointReadOptions::at(Timestamp(request.read_ts)) };
    loop {
        let page = client.read_spans_through(std::slice::from_ref(&range), options, read_options).await?.swap_remove(0);
        let Some(scanned_range) = page.scanned_range(&range, options.reverse) else { continue };

        let pair = |(key, value)| KeyValue { key, value: if request.keys_only { Bytes::new() } else { value } };
        let response = ScanResponse { pairs: page.rows.into_pairs().map(pair).collect(), ..ScanResponse::default() };
        return Ok(FetchedPage { scanned_range, remaining_range: page.rest, response, pushdown_result: None });
    }
}

/// Like [`fetch_page`], for plain rows from this node's replica.
async fn fetch_page_speculatively(txn: &Txn, request: ScanRequest) -> Result<FetchedPage, Error> {
    let spans = [KeyRange::from(request.range.unwrap_or_default())];
    let options = SpanOptions { limit: request.limit as usize, reverse: request.reverse };

    let read_options = txn.point_read_options(Timestamp(request.read_ts));
    let page =
        txn.client().read_spans(&spans, options, read_options).await?.pop().ok_or_else(speculation_failed_error)?;
    let scanned_range = page.scanned_range(&spans[0], options.reverse).ok_or_else(speculation_failed_error)?;

    let pair = |(key, value)| KeyValue { key: Bytes::copy_from_slice(key), value: Bytes::copy_from_slice(value) };
    let response = ScanResponse { pairs: page.rows.iter().map(pair).collect(), ..ScanResponse::default() };
    Ok(FetchedPage { scanned_range, remaining_range: page.rest, response, pushdown_result: None })
}

/// Returns the part of `range` that a scan response has covered, and the remainder.
fn split_into_scanned_and_remaining(
    range: &KeyRange,
    part: KeyRange,
    response: &ScanResponse,
    reverse: bool,
) -> (KeyRange, Option<KeyRange>) {
    let resume = &response.resume_key;
    let covered = match (response.more, reverse) {
        (false, _) => part,
        (true, false) => KeyRange::new(part.start, resume.clone()),
        (true, true) => KeyRange::new(resume.clone(), part.end),
    };

    let rest = if reverse {
        (covered.start > range.start).then(|| KeyRange::new(range.start.clone(), covered.start.clone()))
    } else {
        let is_complete = covered.end.is_empty() || covered.end == range.end;
        (!is_complete).then(|| KeyRange::new(covered.end.clone(), range.end.clone()))
    };
    (covered, rest)
}

impl Txn {
    /// Starts a scan of the snapshot, merged with the transaction's writes so far.
    pub fn scan(&self, options: ScanOptions) -> Scan {
        self.record_read_under_locks();
        let (own_writes, is_serializable, mark) = {
            let state = self.inner.state.lock();
            let own_writes = state.own_writes_in(&options.range, self.visible_write_generation());
            // The mark pins the current point in the transaction's writes, so that the scan does not see later ones,
            // even if they are sent to the stores meanwhile.
            let mark = self.statement_start_mark().cloned().unwrap_or_else(|| state.buffer.create_undo_mark());
            (own_writes, state.tracked_reads.is_some(), mark)
        };

        let serializable_txn = is_serializable.then(|| self.inner.clone());
        let spill_view = VisibleSpilledWrites::new(self.inner.clone(), mark);
        let snapshot = (self.snapshot.clone(), self.inner.replica_read_mode);
        let client = self.round_trip_counting_client().into_owned();
        Scan::new(client, snapshot, options, own_writes, serializable_txn, spill_view).with_speculation(self)
    }

    /// Returns whether another node can scan on behalf of this transaction, with [`Client::begin_at`]. It cannot if the
    /// transaction reads from the nearest replicas or speculates, or if `range` has a fill source, which that node may
    /// not know yet.
    pub fn can_delegate_scans(&self, range: &KeyRange) -> bool {
        self.inner.replica_read_mode == ReadSource::Leader
            && !self.is_speculating()
            && !self.client().has_fill_source_in(range)
    }

    /// Prepares for another node to scan `range` at [`Txn::read_ts`]: takes the snapshot, and adds `range` to a
    /// serializable transaction's read set. That node sees none of this transaction's writes.
    pub async fn delegate_scan(&self, range: &KeyRange) -> Result<(), Error> {
        self.record_read_under_locks();
        self.inner.record_range_read(range, self.read_ts().await?)
    }

    /// Starts a scan of the keys in `range` that were written or deleted between the snapshot of `earlier` and this
    /// transaction's. The scan returns no values, but the stores have to read the whole range.
    ///
    /// Keep `earlier` open during the scan, so that garbage collection does not remove the delete markers.
    pub async fn changed_since(&self, earlier: &Txn, range: KeyRange) -> Result<Scan, Error> {
        let scan = self.scan(ScanOptions { range, keys_only: true, ..ScanOptions::default() });
        Ok(scan.only_keys_changed_after(earlier.read_ts().await?))
    }
}
