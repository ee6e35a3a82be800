//! Speculation on a node without a replica of a region: the region's leader stands in for that replica.
//!
//! ```text
//!   read ── fetched by this run? ── yes ──► answer
//!                 └ no ──► leader ──► the rows, those of index entries, and its applied index before the read
//! ```
//!
//! The validation is the same. So a statement takes a round trip for each level of reads that depend on each other, and
//! one for all its locks and checks. It needs no timestamp, and fetches no row twice.
//!
//! While a statement has deferred no lock, and one store has served all its reads, that store validates them after each
//! read. If the statement then needs no further lock (`prefetch.rs`), the last such validation is its own.
//!
//! A statement that only locks the rows of its one read gains nothing, because an ordinary lock request returns the
//! rows. Its run counts as a failure in the node's history, so that it seldom speculates.
//!
//! `service/speculation/leader_read.rs` has the leader's half.

use bytes::Bytes;
use proto::{
    KeyRange, RegionId, StoreId, Timestamp,
    wire::{
        FetchedRows, GetResponse, KeyValue, LeaderRead, LeaderReadResponse, RegionReads, ScanSpansRequest,
        ScanSpansResponse, SpanExtent, SpeculationRequest, kv_request::Body, kv_response,
    },
};

use super::{
    log::{LeaderReads, SpeculationLog, SpeculativeRegionReads},
    run::{NEWEST_TS, speculation_failed_error},
};
use crate::{
    Client, Error, Reply, Txn,
    client::routing::{AttemptOutcome, Deadline, Route, backoff::FIRST_ATTEMPT_TIMEOUT},
    planted::Planted,
    storage::packed::{append_row, iter_packed_rows},
};

impl LeaderReads {
    /// Returns the rows of `keys` at `ts`, if the run has fetched all these keys.
    fn fetched_rows(&self, ts: Timestamp, keys: &[Bytes]) -> Option<Vec<KeyValue>> {
        let mut pairs = Vec::new();
        for key in keys {
            if let Some(value) = self.rows.get(&(ts, key.clone()))? {
                pairs.push(KeyValue { key: key.clone(), value: value.clone() });
            }
        }
        Some(pairs)
    }

    /// Returns the response to `request`, if its spans were prefetched and fit into one page each.
    fn prefetched_scan(&self, request: &ScanSpansRequest) -> Option<ScanSpansResponse> {
        if request.read_ts != NEWEST_TS.0 || request.reverse {
            return None;
        }

        let mut rows = Vec::new();
        let mut pages = Vec::new();
        for span in request.spans.iter().cloned().map(KeyRange::from) {
            self.prefetched_ranges.iter().find(|range| range.covers(&span))?;
            let later_rows = self.rows.range((NEWEST_TS, span.start.clone())..);
            let span_rows = later_rows.take_while(|((_, key), _)| span.contains(key));
            let pairs = Vec::from_iter(span_rows.filter_map(|((_, key), value)| Some((key, value.as_ref()?))));
            if request.limit > 0 && pairs.len() as u64 > request.limit {
                return None;
            }

            let start = rows.len();
            for (key, value) in pairs {
                append_row(&mut rows, key, value);
            }
            pages.push(SpanExtent { bytes: (rows.len() - start) as u64, ..SpanExtent::default() });
        }
        Some(ScanSpansResponse { rows: rows.into(), pages, error: None })
    }

    /// Returns the response to a read at `ts`, if the run has fetched all that it asks for.
    fn early_answer(&self, ts: Timestamp, request: &Body) -> Option<kv_response::Body> {
        match request {
            Body::Get(get) if !get.keys.is_empty() => {
                let pairs = self.fetched_rows(ts, &get.keys)?;
                Some(kv_response::Body::Get(GetResponse { pairs, ..GetResponse::default() }))
            }
            Body::ScanSpans(scan) => self.prefetched_scan(scan).map(kv_response::Body::ScanSpans),
            _ => None,
        }
    }

    /// Notes that the newest rows of `range` are all kept. Ranges that touch are merged, as a statement may read them.
    fn add_prefetched_range(&mut self, range: KeyRange) {
        match self.prefetched_ranges.last_mut().filter(|last| !last.end.is_empty() && last.end == range.start) {
            Some(last) => last.end = range.end,
            None => self.prefetched_ranges.push(range),
        }
    }

    /// Keeps rows that were read at `ts`, and returns the bytes of their values.
    fn keep_rows(&mut self, ts: Timestamp, pairs: &[KeyValue]) -> usize {
        self.rows.extend(pairs.iter().map(|pair| ((ts, pair.key.clone()), Some(pair.value.clone()))));
        pairs.iter().map(|pair| pair.value.len()).sum()
    }

    /// Keeps the result of a read at `ts`, and returns its bytes. `keys` are those of a get. Returns `None` if the read
    /// has failed.
    fn keep_result(&mut self, ts: Timestamp, mut keys: Vec<Bytes>, response: &kv_response::Body) -> Option<usize> {
        match response {
            kv_response::Body::Get(get) if get.error.is_none() => {
                keys.truncate(keys.len().saturating_sub(get.unread_key_count as usize));
                self.rows.extend(keys.into_iter().map(|key| ((ts, key), None)));
                Some(self.keep_rows(ts, &get.pairs))
            }
            kv_response::Body::ScanSpans(scan) if scan.error.is_none() => {
                for (key, value) in iter_packed_rows(&scan.rows) {
                    self.rows.insert((ts, scan.rows.slice_ref(key)), Some(scan.rows.slice_ref(value)));
                }
                Some(scan.rows.len())
            }
            _ => None,
        }
    }
}

impl SpeculationLog {
    /// Returns whether the run has all its locks, and a leader has then found all its reads current together.
    pub(super) fn is_validated_by_last_read(&self) -> bool {
        self.leader_reads.validated_span_count == self.span_count() && self.has_all_locks_early()
    }

    /// Returns whether an ordinary lock request would have done all the run's work, and saved a round trip.
    pub(super) fn is_slower_than_locking(&self) -> bool {
        let LeaderReads { rows, prefetched_ranges, request_count, first_lock_request_count, .. } = &self.leader_reads;
        *first_lock_request_count == Some(*request_count)
            && prefetched_ranges.is_empty()
            && !self.is_validated_by_last_read()
            && self.deferred_locks.iter().all(|lock| rows.contains_key(&(NEWEST_TS, lock.key.clone())))
    }

    /// Returns the validation of the reads so far, if that and the next read at `store` could end the run.
    fn validation_with_next_read(&self, store: StoreId, own_max_commit_ts: Timestamp) -> Option<SpeculationRequest> {
        let is_at_store = |reads: &SpeculativeRegionReads| reads.is_at_leader && reads.region_route.store == store;
        if self.snapshot.is_some() || !self.deferred_locks.is_empty() || !self.reads_by_region.values().all(is_at_store)
        {
            return None;
        }

        Some(SpeculationRequest {
            reads: self.reads_by_region.values().map(SpeculativeRegionReads::to_wire).collect(),
            reads_follow_locks: self.may_lock_early(),
            max_commit_ts: self.max_commit_ts.max(own_max_commit_ts.0),
            ..SpeculationRequest::default()
        })
    }

    /// Records spans that the leader of `route` has read, and returns their number. Returns `None` if the region or its
    /// leader has changed during the run.
    fn record_leader_read(&mut self, route: &Route, RegionReads { replica, spans }: RegionReads) -> Option<usize> {
        let replica = replica?;
        let new_reads = || SpeculativeRegionReads {
            region_route: route.clone(),
            follower_apply_progress: replica,
            is_at_leader: true,
            spans: Vec::new(),
        };
        let reads = self.reads_by_region.entry(route.region.id).or_insert_with(new_reads);
        let progress = &mut reads.follower_apply_progress;
        if (progress.epoch, progress.term) != (replica.epoch, replica.term) {
            return None;
        }

        // The answers to parallel reads may arrive in any order.
        progress.applied_index = progress.applied_index.min(replica.applied_index);
        let span_count = spans.len();
        reads.spans.extend(spans);
        Some(span_count)
    }

    /// Keeps what the leader of `route` has prefetched. Returns as [`Self::record_leader_read`] does.
    fn record_prefetched_rows(&mut self, route: &Route, rows: FetchedRows) -> Option<usize> {
        let reads = rows.reads?;
        if rows.is_scan {
            for span in &reads.spans {
                self.leader_reads.add_prefetched_range(span.clone().into());
            }
        }
        self.read_bytes += self.leader_reads.keep_rows(NEWEST_TS, &rows.pairs);
        self.record_leader_read(route, reads)
    }
}

impl Client {
    /// Returns the route of the further rows that a read at `store` has brought, if this node would read them there.
    fn route_of_looked_up_rows(&self, store: StoreId, reads: &RegionReads) -> Option<Route> {
        let replica = reads.replica?;
        let route = self.inner.region_map.read().locate(&reads.spans.first()?.start_key)?;
        let is_same_region =
            route.region.id == RegionId(replica.region_id) && replica.epoch == Some(route.region.epoch.into());
        (is_same_region && route.store == store && self.lacks_replica_of(&route)).then_some(route)
    }
}

impl Txn {
    /// Returns the newest rows of the sorted `keys`, which the run is about to lock.
    pub(super) async fn read_rows_to_lock(&self, keys: &[Bytes]) -> Result<Vec<KeyValue>, Error> {
        // A row at the transaction's snapshot will do, because the grant of its lock must confirm that it is the newest.
        let rows_at_snapshot = self.update_speculation_log(|log| {
            Some(log.snapshot.and_then(|snapshot| log.leader_reads.fetched_rows(snapshot, keys)))
        })?;
        if let Some(pairs) = rows_at_snapshot.filter(|pairs| pairs.len() == keys.len()) {
            return Ok(pairs);
        }

        let earlier_requests = self.update_speculation_log(|log| Some(log.leader_reads.request_count))?;
        let options = self.point_read_options(NEWEST_TS);
        let pairs = self.round_trip_counting_client().read_many(keys.to_vec(), options).await?;
        self.update_speculation_log(|log| {
            let reads = &mut log.leader_reads;
            if earlier_requests == 0 && reads.request_count > 0 {
                reads.first_lock_request_count = Some(reads.request_count);
            }
            Some(pairs)
        })
    }

    /// Like [`Txn::read_speculatively`], for a region that has no replica on this node.
    pub(super) async fn read_speculatively_at_leader(
        &self,
        route: &Route,
        mut body: Body,
        read_ts: Timestamp,
        deadline: Deadline,
    ) -> Result<Reply, Error> {
        let keys = match &body {
            Body::Get(request) => request.keys.clone(),
            _ => Vec::new(),
        };
        let early_answer = self.update_speculation_log(|log| {
            log.has_read_after_lock |= log.wants_new_snapshot_after_lock && read_ts == NEWEST_TS;
            Some(log.leader_reads.early_answer(read_ts, &body))
        })?;
        if early_answer.is_some() {
            let mut reply = Reply::default();
            reply.response.body = early_answer;
            return Ok(reply);
        }

        let client = self.round_trip_counting_client();
        let (committed_txns, own_max_commit_ts) = {
            let history = client.speculation_history();
            (history.txns_committed_by(read_ts), history.max_commit_ts)
        };
        let (validation, earlier_span_count) = self.update_speculation_log(|log| {
            log.leader_reads.request_count += 1;
            Some((log.validation_with_next_read(route.store, own_max_commit_ts), log.span_count()))
        })?;

        let mut leader_read = Box::new(LeaderRead { committed_txns, validation, ..LeaderRead::default() });
        self.ask_for_prefetch(&mut leader_read, route.store)?;
        let takes_locks = !leader_read.lock_rules.is_empty() || !leader_read.filtered_lock_rules.is_empty();
        match &mut body {
            Body::Get(request) => request.leader_read = Some(leader_read),
            Body::ScanSpans(request) => request.leader_read = Some(leader_read),
            _ => return Err(speculation_failed_error()),
        }
        if let Some(lookup) = &self.index_lookup {
            lookup.ask_for_rows(&mut body, &client, route.store);
        }

        let attempt = if takes_locks {
            self.send_locking_read(route.clone(), body, deadline).await?
        } else {
            client.send_once(route, body, FIRST_ATTEMPT_TIMEOUT, deadline).await
        };
        // After any trouble, the ordinary run routes the read again.
        let AttemptOutcome::Answer(mut reply) = attempt else {
            self.forbid_speculation()?;
            return Err(speculation_failed_error());
        };
        self.record_leader_reply(route, read_ts, keys, earlier_span_count, &mut reply)?;
        Ok(reply)
    }

    /// Records what a read of `keys`, or of spans, has returned. `earlier_span_count` is the number of the run's spans
    /// when the request was sent.
    fn record_leader_reply(
        &self,
        route: &Route,
        read_ts: Timestamp,
        keys: Vec<Bytes>,
        earlier_span_count: usize,
        reply: &mut Reply,
    ) -> Result<(), Error> {
        let client = self.client();
        let LeaderReadResponse { reads, max_commit_ts, are_reads_current, prefetched, .. } =
            *reply.response.leader_read.take().unwrap_or_default();
        let row_routes =
            Vec::from_iter(reads.iter().skip(1).map(|reads| client.route_of_looked_up_rows(route.store, reads)));
        let prefetched = Vec::from_iter(
            prefetched
                .into_iter()
                .filter_map(|rows| Some((client.route_of_looked_up_rows(route.store, rows.reads.as_ref()?)?, rows))),
        );
        let looked_up_rows = std::mem::take(&mut reply.response.looked_up_rows);

        self.update_speculation_log(|log| {
            let mut reads = reads.into_iter();
            let mut span_count = earlier_span_count + log.record_leader_read(route, reads.next()?)?;
            let bytes = log.leader_reads.keep_result(read_ts, keys, reply.response.body.as_ref()?)?;
            log.read_bytes += bytes;

            // A row is kept only together with its span, which the validation needs.
            for ((reads, row_route), rows) in reads.zip(row_routes).zip(looked_up_rows) {
                let Some(row_route) = row_route else { continue };
                span_count += log.record_leader_read(&row_route, reads)?;
                let bytes = log.leader_reads.keep_rows(read_ts, &rows.pairs);
                log.read_bytes += bytes;
            }
            for (rows_route, rows) in prefetched {
                span_count += log.record_prefetched_rows(&rows_route, rows)?;
            }

            log.max_commit_ts = log.max_commit_ts.max(max_commit_ts);
            if are_reads_current || client.has_planted_bug(Planted::TrustLeaderReads) {
                log.leader_reads.validated_span_count = span_count;
            }
            log.is_short().then_some(())
        })
    }
}
