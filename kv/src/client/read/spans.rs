//! Scans many key ranges (spans) at once: returns the first page of rows of each, with one request for each region.
//!
//! No state is kept between calls: each result names the part of its span that is still to be scanned. A caller that
//! writes between calls must use [`Txn::as_statement`], or the scan would see those writes.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{
    FutureExt,
    future::{BoxFuture, try_join_all},
};
use proto::{
    KeyRange, RegionId,
    wire::{self, OwnWrites, ScanSpansRequest, SpanExtent, kv_request::Body, kv_response},
};

use super::point::PointReadOptions;
use crate::{
    Client, Error, PackedRows, Txn,
    client::{
        commit::spill::state::SpillState,
        fill_sources::fill::FillSize,
        locks::resolver::LockResolveState,
        routing::{Backoff, Deadline, Route, unexpected_key_error, unexpected_response_error},
        txn::state::MutableTxnState,
        write::buffer::BufferLookup,
    },
    error::KeyErrorClass,
    storage::packed,
    waits,
};

/// Maximum number of spans in one request. Bounds how long a store works for one caller.
const MAX_SPANS: usize = 1024;
/// Approximate maximum bytes of the rows of one call, divided among the regions.
const MAX_BYTES_PER_CALL: u64 = 1 << 20;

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
    pub(in crate::client) fn scanned_range(&self, span: &KeyRange, reverse: bool) -> Option<KeyRange> {
        match &self.rest {
            None => Some(span.clone()),
            Some(rest) if rest == span => None,
            Some(rest) if reverse => Some(KeyRange::new(rest.end.clone(), span.end.clone())),
            Some(rest) => Some(KeyRange::new(span.start.clone(), rest.start.clone())),
        }
    }
}

/// Returns the remainder of `span` after a scan has reached `bound`. An empty `bound` means the end of the key space.
pub(in crate::client) fn remaining_span(span: &KeyRange, bound: &Bytes, reverse: bool) -> Option<KeyRange> {
    if bound.is_empty() {
        return None;
    }

    if reverse {
        (span.start < *bound).then(|| KeyRange::new(span.start.clone(), bound.clone()))
    } else {
        (span.end.is_empty() || *bound < span.end).then(|| KeyRange::new(bound.clone(), span.end.clone()))
    }
}

impl Txn {
    /// Returns the first rows of each of `spans`, including the transaction's uncommitted writes. The spans may overlap
    /// and have any order. The total size is limited, so later spans may be left unread, but never the first one.
    ///
    /// A serializable transaction adds the scanned ranges to its read set.
    pub async fn scan_spans(&self, spans: &[KeyRange], options: SpanOptions) -> Result<Vec<SpanPage>, Error> {
        self.record_read_under_locks();
        let mut read_options = self.point_read_options(self.read_ts().await?);
        // Always ask the stores to include this transaction's uncommitted writes. Even if it has sent none yet, it may
        // do so while the request is in flight.
        read_options.own_spilled_writes = (!self.is_historical())
            .then(|| OwnWrites { start_ts: self.start_ts().0, generation: self.visible_write_generation() });

        let finished_batches =
            |state: &MutableTxnState| state.spill_state.as_ref().map_or(0, SpillState::finished_batch_count);
        loop {
            let batches_before = finished_batches(&self.inner.state.lock());
            let mut pages = self.round_trip_counting_client().read_spans(spans, options, read_options).await?;

            let mut state = self.inner.state.lock();
            // Read again if buffered writes were moved to the stores during the read. They may have arrived too late
            // for it, and are no longer in the buffer either.
            if finished_batches(&state) != batches_before {
                // A follower may lack the spilled writes.
                read_options.barrier = None;
                continue;
            }

            if !state.buffer.is_empty() || state.spill_state.is_some() || state.tracked_reads.is_some() {
                for (span, page) in spans.iter().zip(&mut pages) {
                    self.merge_writes_and_record_read(&mut state, span, options, page)?;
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
        let (task, page) = waits::read_ahead(async move { txn.scan_spans(&[span], options).await }.boxed());
        self.inner.client.inner.spawner.spawn_bulk(task);
        page.output()
            .map(|page| page.unwrap_or_else(|| Err(Error::Unavailable("this node is stopping".into()))))
            .boxed()
    }

    /// Merges the transaction's buffered writes into a page of rows from a store. In a serializable transaction, also
    /// adds the covered range to the read set, for validation at commit.
    pub(in crate::client) fn merge_writes_and_record_read(
        &self,
        state: &mut MutableTxnState,
        span: &KeyRange,
        options: SpanOptions,
        page: &mut SpanPage,
    ) -> Result<(), Error> {
        let Some(covered) = page.scanned_range(span, options.reverse) else { return Ok(()) };

        // A batch that is being spilled has left the buffer, but may not have reached the stores.
        if state.spill_state.as_ref().and_then(SpillState::batch_in_flight).is_some() {
            merge_own_writes(
                page,
                span,
                options,
                state.own_writes_in(&covered, self.visible_write_generation()).into_iter(),
            );
        } else {
            merge_own_writes(page, span, options, state.buffer.range(&covered, self.visible_write_generation()));
        }

        if state.tracked_reads.is_some() {
            // The merge may have cut the page short, so its range is computed again.
            self.track_range(state, &page.scanned_range(span, options.reverse).unwrap_or(covered))?;
        }
        Ok(())
    }
}

/// Merges `own_writes`, the transaction's buffered writes in key order, into a page of rows from the store. Truncates
/// the result at the row limit.
pub(in crate::client) fn merge_own_writes(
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
    let mut row_count = 0;
    let mut last_key = Vec::new();
    let mut stored = stored.iter().peekable();
    loop {
        // Take whichever comes first in scan order. If both have the same key, take both, and the write wins.
        let next_stored_key = stored.peek().map(|(key, _)| *key);
        let write = own_writes.next_if(|(key, _)| {
            next_stored_key.is_none_or(|stored_key| if reverse { **key >= *stored_key } else { **key <= *stored_key })
        });
        let row = stored.next_if(|(key, _)| write.as_ref().is_none_or(|(written_key, _)| **written_key == **key));

        let (key, value) = match (&write, row) {
            (Some((key, BufferLookup::Value(value))), _) => (&key[..], &value[..]),
            // The transaction has deleted the key.
            (Some(_), _) => continue,
            (None, Some(row)) => row,
            (None, None) => break,
        };

        // The rows from this one on are left for the next page.
        let is_full = row_count > 0 && (row_count == limit || buffer.len() as u64 >= 2 * MAX_BYTES_PER_CALL);
        if is_full {
            let bound = Bytes::copy_from_slice(if reverse { &last_key } else { key });
            page.rest = remaining_span(span, &bound, reverse);
            break;
        }

        packed::append_row(&mut buffer, key, value);
        key.clone_into(&mut last_key);
        row_count += 1;
    }
    page.rows = PackedRows::new(buffer, row_count);
}

impl Client {
    /// Reads the first stored rows of each span, without the transaction's buffered writes.
    pub(super) fn read_spans<'a>(
        &'a self,
        spans: &'a [KeyRange],
        options: SpanOptions,
        mut read_options: PointReadOptions<'a>,
    ) -> BoxFuture<'a, Result<Vec<SpanPage>, Error>> {
        Box::pin(async move {
            if read_options.allows_follower() && spans.iter().any(|span| self.may_lack_fills_in(span, read_options.ts))
            {
                read_options.forbid_followers();
            }

            match spans {
                _ if self.has_fill_sources() && spans.iter().any(|span| self.has_fill_source_in(span)) => {
                    Box::pin(self.read_filled_spans(spans, options, read_options)).await
                }
                [span] if !span.is_empty() => {
                    self.read_region_spans(&[span], options, read_options, MAX_BYTES_PER_CALL).await
                }
                _ => Box::pin(self.read_spans_by_region(spans, options, read_options)).await,
            }
        })
    }

    /// Reads the first rows of spans whose tables may have a fill source, each up to the end of its filled part.
    /// Without room for a fill, reads through to the source.
    async fn read_filled_spans(
        &self,
        spans: &[KeyRange],
        options: SpanOptions,
        read_options: PointReadOptions<'_>,
    ) -> Result<Vec<SpanPage>, Error> {
        let filled_spans = match self.fill_for_scans(spans, options.reverse, FillSize::Short).await {
            Err(Error::DiskFull(_)) => return self.read_spans_through(spans, options, read_options).await,
            outcome => outcome?,
        };
        let mut pages = self.read_spans_by_region(&filled_spans, options, read_options).await?;

        for ((page, filled), span) in pages.iter_mut().zip(&filled_spans).zip(spans) {
            let bound = match &page.rest {
                _ if filled == span => continue,
                Some(rest) if options.reverse => &rest.end,
                Some(rest) => &rest.start,
                None if options.reverse => &filled.start,
                None => &filled.end,
            };
            page.rest = remaining_span(span, bound, options.reverse);
        }
        Ok(pages)
    }

    /// Reads the first rows of each span, with parallel requests to the regions in which the spans begin.
    pub(in crate::client) async fn read_spans_by_region(
        &self,
        spans: &[KeyRange],
        options: SpanOptions,
        read_options: PointReadOptions<'_>,
    ) -> Result<Vec<SpanPage>, Error> {
        // Group the spans by region, each with its index in `spans`. Neighbours often share a route.
        let deadline = self.new_operation_deadline();
        let mut groups: BTreeMap<RegionId, (Vec<usize>, Vec<&KeyRange>)> = BTreeMap::new();
        let mut last_route = None::<Route>;
        for (index, span) in spans.iter().enumerate().filter(|(_, span)| !span.is_empty()) {
            let route = match last_route.take().filter(|route| route.region.range.covers(span)) {
                Some(route) => route,
                None => self.locate_span_start(span, options.reverse, deadline).await?,
            };
            let (indexes, region_spans) = groups.entry(route.region.id).or_default();
            indexes.push(index);
            region_spans.push(span);
            last_route = Some(route);
        }

        let max_bytes = MAX_BYTES_PER_CALL.div_ceil(groups.len().max(1) as u64);
        let mut reads = Vec::new();
        for (_, spans) in groups.values() {
            reads.push(self.read_region_spans(spans, options, read_options, max_bytes));
        }
        let answers = try_join_all(reads).await?;

        // Put the pages back into the order of `spans`.
        let mut pages = vec![SpanPage::default(); spans.len()];
        for ((indexes, _), answer) in groups.values().zip(answers) {
            for (index, page) in indexes.iter().zip(answer) {
                pages[*index] = page;
            }
        }
        Ok(pages)
    }

    /// Returns the region in which the scan of `span` begins.
    async fn locate_span_start(&self, span: &KeyRange, reverse: bool, deadline: Deadline) -> Result<Route, Error> {
        if reverse { self.locate_range_end(span, deadline).await } else { self.locate(&span.start, deadline).await }
    }

    /// Reads spans that are expected to begin in one region. Uses several requests if the region has been split
    /// meanwhile.
    async fn read_region_spans(
        &self,
        spans: &[&KeyRange],
        SpanOptions { limit, reverse }: SpanOptions,
        read_options: PointReadOptions<'_>,
        mut max_bytes: u64,
    ) -> Result<Vec<SpanPage>, Error> {
        let deadline = self.new_operation_deadline();
        let mut backoff = Backoff::ROUTING;
        let mut lock_wait = LockResolveState::for_scan(read_options.ts);
        let mut tries_follower = read_options.allows_follower();
        let mut pages = Vec::with_capacity(spans.len());
        while pages.len() < spans.len() && max_bytes > 0 {
            let unread_spans = &spans[pages.len()..];
            let route = self.locate_span_start(unread_spans[0], reverse, deadline).await?;
            let clipped_spans = clip_to_region(&route.region.range, unread_spans, reverse);
            let span_count = clipped_spans.len();
            let request = Body::ScanSpans(ScanSpansRequest {
                spans: clipped_spans,
                read_ts: read_options.ts.0,
                limit: limit as u64,
                max_bytes,
                reverse,
                own: read_options.own_spilled_writes,
                passed: lock_wait.bypassed_txns(),
                is_claimed: read_options.is_claimed,
                lookup: None,
                leader_read: None,
            });

            let reply =
                self.attempt_read(&route, request, read_options, tries_follower, &mut backoff, deadline).await?;
            // This node's follower gets only the first attempt.
            tries_follower = false;
            let Some(reply) = reply else { continue };
            let mut response = match reply.response.body {
                Some(kv_response::Body::ScanSpans(response)) if response.pages.len() <= span_count => response,
                _ => return Err(unexpected_response_error("span scan")),
            };
            max_bytes = max_bytes.saturating_sub(response.rows.len() as u64);

            // The rows of all spans arrive in one buffer. Each extent says how many bytes of it belong to its span.
            let region_bound = if reverse { &route.region.range.start } else { &route.region.range.end };
            for (span, SpanExtent { bytes, more, resume_key }) in unread_spans.iter().zip(response.pages) {
                if bytes > response.rows.len() as u64 {
                    return Err(unexpected_response_error("span scan"));
                }
                let rows = PackedRows::parse(response.rows.split_to(bytes as usize))
                    .ok_or_else(|| unexpected_response_error("span scan"))?;
                let bound = if more { &resume_key } else { region_bound };
                pages.push(SpanPage { rows, rest: remaining_span(span, bound, reverse) });
            }

            // An error concerns the first span without a page. The pages before it are valid.
            match response.error.map(KeyErrorClass::from) {
                None => {}
                Some(KeyErrorClass::Locked(lock)) => self.resolve_lock_or_wait(&lock, &mut lock_wait, deadline).await?,
                Some(refusal) => return Err(unexpected_key_error(refusal)),
            }
        }

        // The spans for which no bytes were left get empty pages, so that the caller asks for them again.
        let unread = &spans[pages.len()..];
        pages.extend(unread.iter().map(|span| SpanPage { rows: PackedRows::default(), rest: Some((*span).clone()) }));
        Ok(pages)
    }
}

/// Returns the parts of `spans` that lie in `region`, for one request. Stops at the first span whose scan begins
/// outside the region.
fn clip_to_region(region: &KeyRange, spans: &[&KeyRange], reverse: bool) -> Vec<wire::KeyRange> {
    let clip = |span: &&KeyRange| {
        let part = if region.covers(span) { (*span).clone() } else { region.intersect(span)? };
        let begins_here = if reverse { part.end == span.end } else { part.start == span.start };
        begins_here.then_some(wire::KeyRange { start_key: part.start, end_key: part.end })
    };
    spans.iter().take(MAX_SPANS).map_while(clip).collect()
}
