//! Plain scans of key ranges (no push-down). Rows come from the row cache where possible, otherwise from the engine.
//!
//! An engine snapshot is taken only when the cache cannot answer, so different keys may be read at different instants.
//! The result is still consistent: before reading, the scan waits for in-flight writes and makes later ones commit
//! above its timestamp.

use bytes::Bytes;
use proto::{
    KeyRange,
    keyspace::{self, SQL_KEYSPACE},
    wire::{
        KeyError, KeyValue, RegionError, ScanRequest, ScanSpansRequest, ScanSpansResponse, SpanExtent, key_error::Kind,
        kv_response::Body,
    },
};
use raftstore::RegionSnapshot;

use super::get::{bypassed_locks, page_reply, scan_error_reply, scan_spec_of};
use crate::{
    PackedRows, Reply, SHORT_SCAN_ROWS,
    caches::row_cache::{LARGEST_VALUE_BYTES, ScanStop},
    service::{
        caches::cache_fill::MAX_FILLS_PER_REQUEST,
        request::{RequestContext, reply_with_body},
    },
    storage::{
        codec,
        mvcc::{
            BypassedLocks, MvccError,
            scan::{PageEnd, ScanSpec, scan_page},
        },
        packed,
    },
};

/// Maximum number of spans that one request reads.
const MAX_SPANS: usize = 4096;
/// The initial capacity of a response's buffer: a few dozen index entries.
const INITIAL_BUFFER_BYTES: usize = 2048;

/// The scan results of one request, one page of rows for each key range, while they are being built.
struct SpanPagesBuilder {
    spec: ScanSpec,
    bypassed_locks: BypassedLocks,
    keys_only: bool,
    uses_cache: bool,
    buffer: Vec<u8>,
    /// The bytes of all keys and values read, including values omitted for `keys_only`.
    bytes: u64,
    /// The number of rows returned so far for the current key range.
    current_span_row_count: u64,
    has_large_value: bool,
    cache_miss_count: usize,
    /// The tables of all spans, if the request relies on claims on them.
    claimed_tables: Vec<u64>,
}

impl SpanPagesBuilder {
    fn new(spec: ScanSpec, bypassed_locks: BypassedLocks, keys_only: bool) -> Self {
        SpanPagesBuilder {
            spec,
            bypassed_locks,
            keys_only,
            uses_cache: true,
            buffer: Vec::with_capacity(INITIAL_BUFFER_BYTES),
            bytes: 0,
            current_span_row_count: 0,
            has_large_value: false,
            cache_miss_count: 0,
            claimed_tables: Vec::new(),
        }
    }

    fn is_full(&self) -> bool {
        self.current_span_row_count >= self.spec.limit || self.bytes >= self.spec.max_bytes
    }

    #[inline]
    fn push(&mut self, key: &[u8], value: &[u8]) {
        packed::append_row(&mut self.buffer, key, if self.keys_only { &[] } else { value });
        self.bytes += (key.len() + value.len()) as u64;
        self.has_large_value |= value.len() > LARGEST_VALUE_BYTES;
        self.current_span_row_count += 1;
    }

    /// Returns the end of the range `rest` from which the scan continues: its start key, or its end key in reverse.
    fn resume_bound_mut<'r>(&self, rest: &'r mut KeyRange) -> &'r mut Bytes {
        if self.spec.reverse { &mut rest.end } else { &mut rest.start }
    }
}

/// Returns the storage id of the SQL table that has all keys of `span`, if there is one.
pub(crate) fn table_around(span: &KeyRange) -> Option<u64> {
    let (_, table, _) = keyspace::split_table_prefix(&span.start)?;
    keyspace::table_range(SQL_KEYSPACE, table).covers(span).then_some(table)
}

impl RequestContext<'_> {
    /// Returns a page of rows for each of several key ranges, as a follower if the client allows it.
    pub(crate) async fn scan_spans(&self, request: ScanSpansRequest) -> Result<Reply, RegionError> {
        let ScanSpansRequest { spans, read_ts, limit, max_bytes, reverse, own, passed, is_claimed, .. } = request;
        let spans = Vec::from_iter(spans.into_iter().take(MAX_SPANS).map(KeyRange::from));
        let spec = scan_spec_of(&ScanRequest { read_ts, limit, max_bytes, reverse, ..ScanRequest::default() });
        let bypass = bypassed_locks(own, passed);
        let keys_only = false;

        if self.allows_follower_read {
            let pages = SpanPagesBuilder::new(spec, self.with_known_committed_txns(bypass.clone()), keys_only);
            if let Some(reply) = Box::pin(self.scan_spans_as_follower(&spans, pages)).await? {
                return Ok(reply);
            }
        }

        let mut pages = SpanPagesBuilder::new(spec, bypass, keys_only);
        if is_claimed {
            pages.claimed_tables = spans.iter().map(table_around).collect::<Option<_>>().unwrap_or_default();
        }
        let response = self.scan_spans_as_leader(spans, pages).await?;
        Ok(reply_with_body(Body::ScanSpans(response)))
    }

    /// Serves a plain scan: one with neither `pushdown` nor `changed_after`. Only such scans use the row cache.
    pub(super) async fn scan_with_row_cache(
        &self,
        range: KeyRange,
        request: ScanRequest,
    ) -> Result<Reply, RegionError> {
        let pages = SpanPagesBuilder::new(
            scan_spec_of(&request),
            bypassed_locks(request.own, request.passed),
            request.keys_only,
        );
        let ScanSpansResponse { rows, mut pages, error } = self.scan_spans_as_leader(vec![range], pages).await?;
        if let Some(error) = error {
            return Ok(scan_error_reply(error));
        }

        let rows = PackedRows::parse(rows).expect("they were packed here");
        let mut pairs = Vec::with_capacity(rows.len());
        pairs.extend(rows.into_pairs().map(|(key, value)| KeyValue { key, value }));
        let end = match pages.pop() {
            Some(page) if page.more => PageEnd::More(page.resume_key),
            _ => PageEnd::Done,
        };
        Ok(page_reply(end, pairs.len() as u64, pairs))
    }

    /// Scans `spans` as a follower read. Returns `None` if the caller must serve them as a leader read instead.
    async fn scan_spans_as_follower(
        &self,
        spans: &[KeyRange],
        pages: SpanPagesBuilder,
    ) -> Result<Option<Reply>, RegionError> {
        let Some(snapshot) = self.follower_snapshot(pages.spec.read_ts).await else {
            return self.fall_back_to_leader();
        };
        check_spans(&snapshot.region, spans)?;

        let pages = SpanPagesBuilder { uses_cache: self.read_index.is_some(), ..pages };
        let response = self.read_spans(spans.to_vec(), pages, Some(snapshot)).await?;
        match response.error {
            Some(KeyError { kind: Some(Kind::Locked(_)) }) => self.fall_back_to_leader_on_lock(),
            // The row cache is no snapshot, so the replica must still be readable.
            _ if self.inner.store.applied(&self.addressed_region).is_none() => self.fall_back_to_leader(),
            _ => Ok(Some(self.mark_as_follower_read(reply_with_body(Body::ScanSpans(response))))),
        }
    }

    /// Scans `spans` as the leader, after waiting for the writes in flight that may commit at or below the read.
    async fn scan_spans_as_leader(
        &self,
        spans: Vec<KeyRange>,
        mut pages: SpanPagesBuilder,
    ) -> Result<ScanSpansResponse, RegionError> {
        let preparation = self.prepare_read(pages.spec.read_ts, |concurrency, ts| {
            spans.iter().find_map(|span| concurrency.in_flight_in(span, ts))
        });
        if let Err(error) = preparation.await? {
            return Ok(error_response(error));
        }

        // Under the leader lease, a snapshot is taken only once the row cache cannot answer.
        let (region, snapshot) = match self.inner.store.leased(&self.addressed_region) {
            Some(region) => (region, None),
            None => {
                let snapshot = Box::pin(self.snapshot()).await?;
                (snapshot.region.clone(), Some(snapshot))
            }
        };
        check_spans(&region, &spans)?;

        // A lock whose transaction is durably committed does not block the scan, which takes the value from it.
        pages.bypassed_locks.commits = self.known_commits();
        self.read_spans(spans, pages, snapshot).await
    }

    /// Reads a page of each span, until the response is full or a lock blocks. Takes a snapshot when it first needs
    /// one.
    async fn read_spans(
        &self,
        spans: Vec<KeyRange>,
        mut pages: SpanPagesBuilder,
        mut snapshot: Option<RegionSnapshot>,
    ) -> Result<ScanSpansResponse, RegionError> {
        pages.uses_cache &= self.inner.caches.is_row_cache_enabled();
        let mut extents = Vec::with_capacity(spans.len());
        let mut error = None;
        for mut rest in spans {
            let start = pages.buffer.len();
            pages.current_span_row_count = 0;
            let end = loop {
                match self.read_span(&mut rest, &mut pages, snapshot.as_ref()) {
                    Ok(Some(end)) => break end,
                    Ok(None) => snapshot = Some(Box::pin(self.snapshot()).await?),
                    Err(fault) => return Ok(error_response(fault.into())),
                }
            };

            let resume_key = match end {
                PageEnd::Done => None,
                PageEnd::More(key) => Some(key),
                // Return the rows before the lock first. The next request begins at the lock, and reports it.
                PageEnd::Locked(_) if pages.current_span_row_count > 0 => {
                    Some(pages.resume_bound_mut(&mut rest).clone())
                }
                PageEnd::Locked(lock) => {
                    error = Some(KeyError { kind: Some(Kind::Locked(lock)) });
                    break;
                }
            };

            let bytes = (pages.buffer.len() - start) as u64;
            extents.push(SpanExtent { bytes, more: resume_key.is_some(), resume_key: resume_key.unwrap_or_default() });
            if pages.bytes >= pages.spec.max_bytes {
                break;
            }
        }

        if pages.uses_cache {
            self.inner.caches.record_row_cache_try(pages.cache_miss_count == 0);
        }

        // The safe point is checked last, because a snapshot may have been taken during the scan.
        if let Err(refusal) = self.check_safe_point(pages.spec.read_ts).await?
            && !Box::pin(self.are_claimed(&pages.claimed_tables, pages.spec.read_ts)).await?
        {
            return Ok(error_response(refusal));
        }
        Ok(ScanSpansResponse { rows: pages.buffer.into(), pages: extents, error })
    }

    /// Reads one page of rows from the key range `rest`, using the row cache where possible. Shrinks `rest` as it goes.
    /// Returns `None` if it needs the engine but `snapshot` is `None`; the caller then calls again with a snapshot.
    fn read_span(
        &self,
        rest: &mut KeyRange,
        pages: &mut SpanPagesBuilder,
        snapshot: Option<&RegionSnapshot>,
    ) -> Result<Option<PageEnd>, MvccError> {
        let ScanSpec { read_ts, reverse, .. } = pages.spec;
        while !rest.is_empty() {
            if pages.is_full() {
                return Ok(Some(PageEnd::More(pages.resume_bound_mut(rest).clone())));
            }

            let stop = if pages.uses_cache {
                self.inner.caches.rows.read().scan(rest, read_ts, reverse, |key, value| {
                    let has_room = !pages.is_full();
                    if has_room {
                        pages.push(key, value);
                    }
                    has_room
                })
            } else {
                ScanStop::Gap
            };

            // Go on in the cache where possible. Only a key whose state it does not know falls through to a point read.
            let (key, snapshot) = match (stop, snapshot) {
                (ScanStop::End, _) => break,
                (ScanStop::Border, _) => continue,
                (ScanStop::Tombstones(key), _) => {
                    self.inner.caches.rows.write().prune(&key, read_ts);
                    continue;
                }
                (_, _) if pages.is_full() => continue,
                (_, None) => return Ok(None),
                (ScanStop::Gap, Some(snapshot)) => match self.scan_uncached_part(rest, pages, snapshot)? {
                    None => continue,
                    end => return Ok(end),
                },
                (ScanStop::Unknown(key), Some(snapshot)) => (key, snapshot),
            };

            match self.mvcc_reader(snapshot).read(&key, read_ts, &pages.bypassed_locks)? {
                Ok(Some(value)) => pages.push(&key, &value),
                Ok(None) => {}
                Err(lock) => return Ok(Some(PageEnd::Locked(lock))),
            }
            *pages.resume_bound_mut(rest) = if reverse { key } else { codec::behind_versions(&key).into() };
        }
        Ok(Some(PageEnd::Done))
    }

    /// Scans the part of `rest` that the row cache cannot serve, from the engine. Returns `None` if the caller should
    /// continue in the cache, at the updated `rest`. Otherwise returns why the page has ended.
    fn scan_uncached_part(
        &self,
        rest: &mut KeyRange,
        pages: &mut SpanPagesBuilder,
        snapshot: &RegionSnapshot,
    ) -> Result<Option<PageEnd>, MvccError> {
        let ScanSpec { read_ts, reverse, .. } = pages.spec;
        // Find where the cached keys begin again. If they do not, the engine serves all the rest.
        let boundary =
            if pages.uses_cache { self.inner.caches.rows.read().end_of_gap(rest, read_ts, reverse) } else { None };
        let Some(boundary) = boundary else { return self.scan_engine(rest, pages, snapshot).map(Some) };

        let gap = if reverse {
            KeyRange::new(boundary.clone(), rest.end.clone())
        } else {
            KeyRange::new(rest.start.clone(), boundary.clone())
        };
        let end = self.scan_engine(&gap, pages, snapshot)?;
        if !matches!(end, PageEnd::Done) {
            return Ok(Some(end));
        }

        *pages.resume_bound_mut(rest) = boundary;
        Ok(None)
    }

    /// Scans `rest` in the engine, bypassing the row cache, until the response is full. If the scan was short, queues
    /// its key range for loading into the cache.
    fn scan_engine(
        &self,
        rest: &KeyRange,
        pages: &mut SpanPagesBuilder,
        snapshot: &RegionSnapshot,
    ) -> Result<PageEnd, MvccError> {
        let limit = pages.spec.limit - pages.current_span_row_count;
        let max_bytes = pages.spec.max_bytes - pages.bytes;
        let spec = ScanSpec { limit, max_bytes, ..pages.spec };
        let bypass = pages.bypassed_locks.clone();
        let (end, _) = scan_page(&*snapshot.engine, rest, spec, &bypass, |key, value| {
            pages.push(key, value);
            Ok(())
        })?;

        pages.cache_miss_count += 1;
        let is_short = pages.current_span_row_count <= SHORT_SCAN_ROWS
            && pages.bytes < pages.spec.max_bytes
            && !pages.has_large_value;
        if pages.uses_cache && is_short && pages.cache_miss_count <= MAX_FILLS_PER_REQUEST {
            match &end {
                PageEnd::Done => self.queue_span_for_caching(&rest.start, &rest.end, spec.read_ts),
                PageEnd::More(boundary) if spec.reverse => {
                    self.queue_span_for_caching(boundary, &rest.end, spec.read_ts)
                }
                PageEnd::More(boundary) => self.queue_span_for_caching(&rest.start, boundary, spec.read_ts),
                PageEnd::Locked(_) => {}
            }
        }
        Ok(end)
    }
}

pub(crate) fn check_spans(region: &proto::Region, spans: &[KeyRange]) -> Result<(), RegionError> {
    match spans.iter().find(|span| !region.range.covers(span)) {
        Some(outside) => Err(RegionError::key_not_in_region(&outside.start, region)),
        None => Ok(()),
    }
}

fn error_response(error: KeyError) -> ScanSpansResponse {
    ScanSpansResponse { error: Some(error), ..ScanSpansResponse::default() }
}
