//! Scans many key ranges (spans) at once: returns the first page of rows of each, with one request for each region.
//!
//! No state is kept between calls: each result names the part of its span that is still to be scanned. A caller that
//! writes between calls must use [`Txn::as_statement`], or the scan would see those writes.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{
    FutureExt,
    channel::oneshot,
    future::{BoxFuture, try_join_all},
};
use proto::{
    KeyRange, RegionId,
    wire::{self, OwnWrites, ScanSpansRequest, SpanExtent, kv_request::Body, kv_response},
};

use super::{PointReadOptions, unexpected_key_error, wrong_answer};
use crate::{
    Error, PackedRows,
    client::{
        Client, Route, Txn, backoff::Backoff, buffer::BufferLookup, commit::spill::SpillState,
        locks::resolver::LockResolveState, route::Deadline, txn::State,
    },
    error::KeyErrorClass,
    packed,
};

/// Maximum number of spans in one request. Bounds how long a store works for one caller.
const MAX_SPANS: usize = 1024;
/// Approximate maximum bytes of the rows of one call, divided among the regions.
const PAGE_BYTES: u64 = 1 << 20;

/// The row limit and the direction of a scan of several key ranges (spans).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpanOptions {
    /// Maximum number of rows returned for each span; 0 limits only the bytes.
    pub limit: usize,
    /// Whether to scan from the end of each span to its start.
    pub reverse: bool,
}

/// The first rows of one scanned key range (span). `rows` may be empty although the scan is not complete, so check
/// `rest` to see whether more rows follow.
#[derive(Clone, Debug, Default)]
pub struct SpanPage {
    /// The rows, in scan order.
    pub rows: PackedRows,
    /// The part of the key range that is still to be scanned; `None` if the scan is complete.
    pub rest: Option<KeyRange>,
}

impl SpanPage {
    /// Returns the part of `span` that was scanned for this page, or `None` if nothing of it was.
    pub(super) fn scanned_range(&self, span: &KeyRange, reverse: bool) -> Option<KeyRange> {
        match &self.rest {
            None => Some(span.clone()),
            Some(rest) if rest == span => None,
            Some(rest) if reverse => Some(KeyRange::new(rest.end.clone(), span.end.clone())),
            Some(rest) => Some(KeyRange::new(span.start.clone(), rest.start.clone())),
        }
    }
}

/// Returns the remainder of `span` after a scan has reached `border`. An empty border means the end of the key space.
fn remaining_span(span: &KeyRange, border: &Bytes, reverse: bool) -> Option<KeyRange> {
    match reverse {
        _ if border.is_empty() => None,
        true => (span.start < *border).then(|| KeyRange::new(span.start.clone(), border.clone())),
        false => (span.end.is_empty() || *border < span.end).then(|| KeyRange::new(border.clone(), span.end.clone())),
    }
}

impl Txn {
    /// Returns the first rows of each of `spans`, including the transaction's uncommitted writes. The spans may overlap
    /// and have any order. The total size is limited, so later spans may be left unread, but never the first one.
    ///
    /// A serializable transaction adds the scanned ranges to its read set.
    pub async fn scan_spans(&self, spans: &[KeyRange], options: SpanOptions) -> Result<Vec<SpanPage>, Error> {
        let mut at = self.point_read_options(self.read_ts().await?);
        // Always ask the stores to include this transaction's uncommitted writes. Even if it has sent none yet, it may
        // do so while the request is in flight.
        at.own =
            (!self.is_historical()).then(|| OwnWrites { start_ts: self.start_ts().0, generation: self.generation() });
        let parts_left = |state: &State| state.spill_state.as_ref().map_or(0, SpillState::finished_batches);
        loop {
            let before = parts_left(&self.inner.state.lock());
            let mut pages = self.read_client().read_spans(spans, options, at).await?;
            let mut state = self.inner.state.lock();
            // Read again if buffered writes were moved to the stores during the read. They may have arrived too late
            // for it, and are no longer in the buffer either.
            if parts_left(&state) != before {
                at.barrier = None;
                continue;
            }
            if !state.buffer.is_empty() || state.spill_state.is_some() || state.reads.is_some() {
                for (span, page) in spans.iter().zip(&mut pages) {
                    self.complete_page(&mut state, span, options, page)?;
                }
            }
            return Ok(pages);
        }
    }

    /// Like `scan_spans` for one span, in a separate task, so that a long scan can prefetch its next page.
    pub fn scan_span_ahead(
        &self,
        span: KeyRange,
        options: SpanOptions,
    ) -> BoxFuture<'static, Result<Vec<SpanPage>, Error>> {
        let txn = self.clone();
        let (send, receive) = oneshot::channel();
        let task = async move {
            // The send fails if the scan was dropped.
            let _ = send.send(txn.scan_spans(&[span], options).await);
        };
        self.inner.client.inner.spawn.spawn_bulk(task.boxed());
        receive.map(|page| page.unwrap_or_else(|_| Err(Error::Unavailable("this node is stopping".into())))).boxed()
    }

    /// Merges the transaction's buffered writes into a page of rows from a store. In a serializable transaction, also
    /// adds the covered range to the read set, for validation at commit.
    pub(in crate::client) fn complete_page(
        &self,
        state: &mut State,
        span: &KeyRange,
        options: SpanOptions,
        page: &mut SpanPage,
    ) -> Result<(), Error> {
        let Some(covered) = page.scanned_range(span, options.reverse) else { return Ok(()) };
        match state.spill_state.as_ref().and_then(SpillState::batch_in_flight) {
            Some(_) => merge(page, span, options, state.own_writes_in(&covered, self.generation()).into_iter()),
            None => merge(page, span, options, state.buffer.range(&covered, self.generation())),
        }
        if let Some(reads) = &mut state.reads {
            reads.add(&page.scanned_range(span, options.reverse).unwrap_or(covered), self.read_ts_taken())?;
        }
        Ok(())
    }
}

/// Merges `own_writes`, the transaction's buffered writes in key order, into a page of rows from the store. Truncates
/// the result at the row limit.
fn merge(
    page: &mut SpanPage,
    span: &KeyRange,
    options: SpanOptions,
    mut own_writes: impl DoubleEndedIterator<Item = (Bytes, BufferLookup)>,
) {
    let SpanOptions { limit, reverse } = options;
    let own_writes = std::iter::from_fn(|| if reverse { own_writes.next_back() } else { own_writes.next() });
    let mut own_writes = own_writes.filter(|(_, write)| *write != BufferLookup::Unknown).peekable();
    if own_writes.peek().is_none() {
        return;
    }
    let stored = std::mem::take(&mut page.rows);
    let mut buffer = Vec::with_capacity(stored.buffer().len());
    let mut rows = 0;
    let mut last = Vec::new();
    let mut stored = stored.iter().peekable();
    loop {
        let ahead = stored.peek().map(|(key, _)| *key);
        let write = own_writes
            .next_if(|(key, _)| ahead.is_none_or(|ahead| if reverse { **key >= *ahead } else { **key <= *ahead }));
        let row = stored.next_if(|(key, _)| write.as_ref().is_none_or(|(written, _)| **written == **key));
        let (key, value) = match (&write, row) {
            (Some((key, BufferLookup::Value(value))), _) => (&key[..], &value[..]),
            (Some(_), _) => continue,
            (None, Some(row)) => row,
            (None, None) => break,
        };
        if rows > 0 && (rows == limit || buffer.len() as u64 >= 2 * PAGE_BYTES) {
            page.rest = remaining_span(span, &Bytes::copy_from_slice(if reverse { &last } else { key }), reverse);
            break;
        }
        packed::push(&mut buffer, key, value);
        key.clone_into(&mut last);
        rows += 1;
    }
    page.rows = PackedRows::new(buffer, rows);
}

impl Client {
    pub(super) fn read_spans<'a>(
        &'a self,
        spans: &'a [KeyRange],
        options: SpanOptions,
        at: PointReadOptions<'a>,
    ) -> BoxFuture<'a, Result<Vec<SpanPage>, Error>> {
        Box::pin(async move {
            match spans {
                [one] if !one.is_empty() => self.read_region_spans(&[one], options, at, PAGE_BYTES).await,
                _ => Box::pin(self.read_regions(spans, options, at)).await,
            }
        })
    }

    /// Reads the first rows of each span, with parallel requests to the regions in which the spans begin.
    async fn read_regions(
        &self,
        spans: &[KeyRange],
        options: SpanOptions,
        at: PointReadOptions<'_>,
    ) -> Result<Vec<SpanPage>, Error> {
        let mut groups: BTreeMap<RegionId, (Vec<usize>, Vec<&KeyRange>)> = BTreeMap::new();
        let deadline = self.deadline();
        let mut last = None::<Route>;
        for (place, span) in spans.iter().enumerate().filter(|(_, span)| !span.is_empty()) {
            let route = match last.take().filter(|route| route.region.range.covers(span)) {
                Some(route) => route,
                None => self.locate_span(span, options.reverse, deadline).await?,
            };
            let (places, spans) = groups.entry(last.insert(route).region.id).or_default();
            places.push(place);
            spans.push(span);
        }
        let max_bytes = PAGE_BYTES.div_ceil(groups.len().max(1) as u64);
        let mut reads = Vec::new();
        for (_, spans) in groups.values() {
            reads.push(self.read_region_spans(spans, options, at, max_bytes));
        }
        let answers = try_join_all(reads).await?;
        let mut pages = vec![SpanPage::default(); spans.len()];
        for ((places, _), answer) in groups.values().zip(answers) {
            places.iter().zip(answer).for_each(|(place, page)| pages[*place] = page);
        }
        Ok(pages)
    }

    async fn locate_span(&self, span: &KeyRange, reverse: bool, deadline: Deadline) -> Result<Route, Error> {
        if reverse { self.locate_before(span, deadline).await } else { self.locate(&span.start, deadline).await }
    }

    /// Reads spans that are expected to begin in one region. Uses several requests if the region has been split
    /// meanwhile.
    async fn read_region_spans(
        &self,
        spans: &[&KeyRange],
        SpanOptions { limit, reverse }: SpanOptions,
        at @ PointReadOptions { ts, source: from, own, .. }: PointReadOptions<'_>,
        mut max_bytes: u64,
    ) -> Result<Vec<SpanPage>, Error> {
        let deadline = self.deadline();
        let mut backoff = Backoff::ROUTING;
        let mut wait = LockResolveState::for_scan(ts);
        let mut pages = Vec::with_capacity(spans.len());
        let mut ask_near = at.allows_follower();
        while pages.len() < spans.len() && max_bytes > 0 {
            let pending = &spans[pages.len()..];
            let route = self.locate_span(pending[0], reverse, deadline).await?;
            let spans = clip_to_region(&route.region.range, pending, reverse);
            let passed = wait.bypassed_txns();
            let read_ts = ts.0;
            let limit = limit as u64;
            let span_count = spans.len();
            let request = Body::ScanSpans(ScanSpansRequest { spans, read_ts, limit, max_bytes, reverse, own, passed });
            let reply = match std::mem::take(&mut ask_near) && self.local_follower(&route).is_some() {
                _ if let Some(txn) = at.speculation => {
                    Some(Box::pin(txn.read_speculatively(&route, request, deadline)).await?)
                }
                true => Box::pin(self.read_nearby(&route, request, at, deadline)).await,
                false => {
                    let attempt = self.send_once_to(&route, from, request, backoff.attempt_timeout(), deadline).await;
                    self.finish_attempt(attempt, &mut backoff, deadline).await?
                }
            };
            let mut response = match reply.map(|reply| reply.response.body) {
                None => continue,
                Some(Some(kv_response::Body::ScanSpans(response))) if response.pages.len() <= span_count => response,
                Some(_) => return Err(wrong_answer("span scan")),
            };
            max_bytes = max_bytes.saturating_sub(response.rows.len() as u64);
            let region_border = if reverse { &route.region.range.start } else { &route.region.range.end };
            for (span, SpanExtent { bytes, more, resume_key }) in pending.iter().zip(response.pages) {
                let rows = (bytes <= response.rows.len() as u64).then(|| response.rows.split_to(bytes as usize));
                let rows = rows.and_then(PackedRows::parse).ok_or_else(|| wrong_answer("span scan"))?;
                pages.push(SpanPage {
                    rows,
                    rest: remaining_span(span, if more { &resume_key } else { region_border }, reverse),
                });
            }
            match response.error.map(KeyErrorClass::from) {
                None => {}
                Some(KeyErrorClass::Locked(lock)) => self.resolve_or_wait(&lock, &mut wait, deadline).await?,
                Some(refusal) => return Err(unexpected_key_error(refusal)),
            }
        }
        let unread = &spans[pages.len()..];
        pages.extend(unread.iter().map(|span| SpanPage { rows: PackedRows::default(), rest: Some((*span).clone()) }));
        Ok(pages)
    }
}

/// Returns the parts of `spans` that lie in `region`, for one request. Stops at the first span whose scan begins
/// outside the region.
fn clip_to_region(region: &KeyRange, spans: &[&KeyRange], reverse: bool) -> Vec<wire::KeyRange> {
    let part = |span: &&KeyRange| {
        let part = if region.covers(span) { (*span).clone() } else { region.intersect(span)? };
        let begins_here = if reverse { part.end == span.end } else { part.start == span.start };
        begins_here.then_some(wire::KeyRange { start_key: part.start, end_key: part.end })
    };
    spans.iter().take(MAX_SPANS).map_while(part).collect()
}
