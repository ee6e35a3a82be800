//! Copies the keys of a table from its fill source, before they are read or written.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, TABLE_PREFIX_LEN, index_range, split_prefix, table_prefix},
    wire::{LoadRequest, kv_request::Body},
};

use super::unfilled::{FillPlan, FillSource};
use crate::{
    Client, Error, FillKind, SortedRunBuilder, SpanOptions, client::read::point::PointReadOptions,
    concurrency::read_set::prefix_range, planted::Planted, storage::packed::iter_packed_rows,
};

/// The least number of keys that each span of a fill gets.
const MIN_KEYS_PER_SPAN: usize = 16;

/// How much of a gap a fill copies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FillSize {
    /// Enough for a short statement, and for the next ones near it.
    Short,
    /// As much as one request reads, about 1 MiB.
    Bulk,
}

/// Returns a key, or the bound of a span, under another table's prefix.
pub(super) fn with_prefix(key: &[u8], prefix: &[u8]) -> Vec<u8> {
    [prefix, key.get(TABLE_PREFIX_LEN..).unwrap_or_default()].concat()
}

pub(super) fn span_with_prefix(span: &KeyRange, prefix: &[u8]) -> KeyRange {
    KeyRange::new(with_prefix(&span.start, prefix), with_prefix(&span.end, prefix))
}

/// Returns the keys that a request locks or writes.
fn written_keys(body: &Body) -> Vec<&[u8]> {
    match body {
        Body::LockRows(lock) => lock.keys.iter().map(|key| &key[..]).collect(),
        Body::Prewrite(prewrite) => {
            let sorted_keys = prewrite.sorted.iter().flat_map(|sorted| iter_packed_rows(&sorted.rows));
            prewrite.mutations.iter().map(|write| &write.key[..]).chain(sorted_keys.map(|(key, _)| key)).collect()
        }
        _ => Vec::new(),
    }
}

impl Client {
    /// Replaces the fill sources of all tables, by storage id. Call it before any transaction uses a table with a new
    /// fill source. A fill source may go once its table is filled, or nobody reads it any more. `fills_ended_at` is a
    /// timestamp that PD has issued after the last fill of each table whose fill source has gone.
    pub fn set_fill_sources(&self, fill_sources: BTreeMap<u64, FillSource>, fills_ended_at: Timestamp) {
        let state = &self.inner.fill_sources;
        state.fills_ended_at.fetch_max(fills_ended_at.0, Ordering::SeqCst);

        let mut unfilled = state.unfilled.write();
        state.exist.store(!fill_sources.is_empty(), Ordering::SeqCst);
        unfilled.set_fill_sources(fill_sources);
    }

    /// Returns whether any table has a fill source.
    #[inline]
    pub(crate) fn has_fill_sources(&self) -> bool {
        self.inner.fill_sources.exist.load(Ordering::SeqCst)
    }

    /// Returns whether the table of `key` has a fill source.
    #[inline]
    pub(crate) fn has_fill_source(&self, key: &[u8]) -> bool {
        self.has_fill_sources() && self.inner.fill_sources.unfilled.read().fill_source_of(key).is_some()
    }

    /// Returns whether a table in `range` has a fill source.
    #[inline]
    pub fn has_fill_source_in(&self, range: &KeyRange) -> bool {
        self.has_fill_sources() && self.inner.fill_sources.unfilled.read().has_fill_source_in(range)
    }

    /// Returns the parts of `range` that have a fill source, each with the same keys of its source.
    pub(crate) fn source_ranges(&self, range: &KeyRange) -> Vec<(KeyRange, KeyRange)> {
        let with_source = |(own, source): (KeyRange, u64)| {
            let source_range = span_with_prefix(&own, &table_prefix(SQL_KEYSPACE, source));
            (own, source_range)
        };
        self.inner.fill_sources.unfilled.read().indexes_in(range).map(with_source).collect()
    }

    /// Returns whether a replica that has all commits up to `ts` may still lack one of `keys`.
    #[inline]
    pub(crate) fn may_lack_fills_of_keys(&self, keys: &[Bytes], ts: Timestamp) -> bool {
        (self.has_fill_sources() && keys.iter().any(|key| self.has_fill_source(key))) || self.precedes_a_fill(ts)
    }

    /// Like [`Client::may_lack_fills_of_keys`], for the keys in `range`.
    #[inline]
    pub(crate) fn may_lack_fills_in(&self, range: &KeyRange, ts: Timestamp) -> bool {
        self.has_fill_source_in(range) || self.precedes_a_fill(ts)
    }

    /// Returns whether the snapshot `ts` is older than the end of some table's filling. Call it after looking for a
    /// fill source, because that timestamp is raised before the fill source goes.
    #[inline]
    fn precedes_a_fill(&self, ts: Timestamp) -> bool {
        ts.0 < self.inner.fill_sources.fills_ended_at.load(Ordering::SeqCst)
    }

    /// Fills `keys`, and some after each of them. Returns `false` if there is no room for that.
    pub(crate) fn fill_for_reads<'a>(&'a self, keys: &'a [Bytes]) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            match self.fill_keys(keys.iter().map(|key| &key[..]).collect(), FillKind::Copy).await {
                Err(Error::DiskFull(_)) => Ok(false),
                outcome => outcome.map(|()| true),
            }
        })
    }

    /// Fills the keys that `body` locks or writes, and some after each of them if there is room.
    pub(crate) fn fill_for_writes<'a>(&'a self, body: &'a Body) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if matches!(body, Body::LockRows(_)) && self.has_planted_bug(Planted::LockWithoutFill) {
                return Ok(());
            }

            match self.fill_keys(written_keys(body), FillKind::Copy).await {
                Err(Error::DiskFull(_)) => self.fill_keys(written_keys(body), FillKind::Write).await,
                outcome => outcome,
            }
        })
    }

    /// Fills `keys`. A copy also fills some after each of them.
    async fn fill_keys(&self, mut keys: Vec<&[u8]>, kind: FillKind) -> Result<(), Error> {
        let reverse = false;
        loop {
            let plan = {
                let unfilled = self.inner.fill_sources.unfilled.read();
                // The client may forget a fill, so the request remembers its own progress.
                keys.retain(|key| unfilled.is_in_gap(key));
                unfilled.plan_fill(keys.iter().copied(), reverse)
            };
            let Some(mut plan) = plan else { return Ok(()) };

            if kind == FillKind::Write {
                plan.spans = plan.spans.iter().filter_map(|span| span.intersect(&prefix_range(&span.start))).collect();
            }
            self.fill(plan, reverse, FillSize::Short, kind).await?;
        }
    }

    /// Fills the keys with which scans of `spans` begin. Returns the part of each span that may be scanned now, which
    /// is empty only if the span is. Fails with [`Error::DiskFull`] if there is no room.
    pub(crate) fn fill_for_scans<'a>(
        &'a self,
        spans: &'a [KeyRange],
        reverse: bool,
        size: FillSize,
    ) -> BoxFuture<'a, Result<Vec<KeyRange>, Error>> {
        Box::pin(async move {
            let mut filled_parts = spans.to_vec();
            let mut waiting = Vec::from_iter(0..spans.len());
            loop {
                let plan = {
                    let unfilled = self.inner.fill_sources.unfilled.read();
                    waiting.retain(|at| {
                        filled_parts[*at] = unfilled.filled_prefix(&spans[*at], reverse);
                        filled_parts[*at].is_empty() && unfilled.has_gap_in(&spans[*at])
                    });
                    let position = |at: &usize| if reverse { &spans[*at].end[..] } else { &spans[*at].start[..] };
                    unfilled.plan_fill(waiting.iter().map(position), reverse)
                };
                let Some(plan) = plan else { return Ok(filled_parts) };
                self.fill(plan, reverse, size, FillKind::Copy).await?;
            }
        })
    }

    /// Fills about 1 MiB of the first gaps in `range`. Returns the key up to which `range` is filled now, and the number
    /// of keys that were copied. Returns `None` if `range` has no gap.
    ///
    /// Fails with [`Error::DiskFull`] if there is no room for this `kind` of fill, and with [`Error::SnapshotTooOld`] if
    /// the fill source's snapshot is gone.
    pub async fn fill_first_gaps(&self, range: &KeyRange, kind: FillKind) -> Result<Option<(Bytes, usize)>, Error> {
        let reverse = false;
        let plan = self.inner.fill_sources.unfilled.read().plan_fill_of_first_gaps(range);
        let Some(plan) = plan else { return Ok(None) };

        let key_count = self.fill(plan, reverse, FillSize::Bulk, kind).await?;
        Ok(Some((self.inner.fill_sources.unfilled.read().filled_prefix(range, reverse).end, key_count)))
    }

    /// Fills the whole index that `part` lies in. It begins with `part`, so that scans of several parts share the work.
    pub(crate) async fn fill_index(&self, part: &KeyRange) -> Result<(), Error> {
        let whole = split_prefix(&part.start).map(|(keyspace, table, index, _)| index_range(keyspace, table, index));
        for range in [Some(part.clone()), whole].into_iter().flatten() {
            while self.fill_first_gaps(&range, FillKind::Copy).await?.is_some() {}
        }
        Ok(())
    }

    /// Returns how many bytes may be copied to any store without taking the room that other writers need.
    pub async fn room_for_copies(&self) -> Result<u64, Error> {
        self.room_for(FillKind::Copy).await
    }

    /// Returns how many bytes a statement may write to any store.
    pub async fn room_for_writes(&self) -> Result<u64, Error> {
        self.room_for(FillKind::Write).await
    }

    async fn room_for(&self, kind: FillKind) -> Result<u64, Error> {
        self.refresh_room().await?;
        let tightest = self.inner.fill_sources.room.lock().tightest(kind, |_| true);
        Ok(tightest.map_or(u64::MAX, |headroom| headroom.spare()))
    }

    async fn refresh_room(&self) -> Result<(), Error> {
        let room = &self.inner.fill_sources.room;
        let needs_report = room.lock().needs_report(self.inner.clock.now());
        if needs_report {
            let statuses = self.inner.pd.stores().await?;
            room.lock().record_report(self.inner.clock.now(), &statuses);
        }
        Ok(())
    }

    /// Fails with [`Error::DiskFull`] if a replica of the plan's first region has no room for this `kind` of fill.
    async fn check_room(&self, plan: &FillPlan, kind: FillKind) -> Result<(), Error> {
        self.refresh_room().await?;
        let region = self.locate(&plan.spans[0].start, self.new_operation_deadline()).await?.region;
        let tightest = self.inner.fill_sources.room.lock().tightest(kind, |store| region.peer_on(store).is_some());

        match tightest {
            Some(headroom) if headroom.spare() == 0 => Err(Error::DiskFull(format!(
                "store {} has {} MiB free, and the filling of a branch leaves {} MiB to other writers",
                headroom.store.0,
                headroom.free >> 20,
                headroom.floor >> 20
            ))),
            _ => Ok(()),
        }
    }

    /// Copies the first keys of the plan's spans, and returns their number. Fails with [`Error::DiskFull`] if there is
    /// no room for this `kind` of fill.
    fn fill(
        &self,
        plan: FillPlan,
        reverse: bool,
        size: FillSize,
        kind: FillKind,
    ) -> BoxFuture<'_, Result<usize, Error>> {
        Box::pin(async move {
            self.check_room(&plan, kind).await?;

            let limit = match size {
                FillSize::Short => (self.inner.config.keys_per_fill / plan.spans.len()).max(MIN_KEYS_PER_SPAN),
                FillSize::Bulk => 0,
            };
            let uses_reserve = kind == FillKind::Move;
            match self.copy_first_pages(&plan, SpanOptions { limit, reverse }, uses_reserve).await {
                // Another client has filled the table meanwhile, and released the snapshot.
                Err(Error::SnapshotTooOld { .. }) if !self.has_fill_source(&plan.spans[0].start) => Ok(0),
                outcome => outcome,
            }
        })
    }

    /// Returns the options for a read at the timestamp of a fill source.
    pub(super) async fn options_for_snapshot_of_source(
        &self,
        ts: Timestamp,
    ) -> Result<PointReadOptions<'static>, Error> {
        // After an unsafe recovery, the snapshot may differ from the one that earlier fills have read.
        let timeline_start = *self.inner.fill_sources.timeline_start.get_or_try_init(|| self.timeline_start()).await?;
        if ts < timeline_start {
            return Err(Error::SnapshotTooOld { ts, safe_point: timeline_start });
        }
        Ok(PointReadOptions { is_claimed: true, ..PointReadOptions::at(ts) })
    }

    async fn copy_first_pages(
        &self,
        plan: &FillPlan,
        options: SpanOptions,
        uses_reserve: bool,
    ) -> Result<usize, Error> {
        let FillPlan { fill_source: FillSource { source, ts, .. }, spans } = plan;
        let source_prefix = table_prefix(SQL_KEYSPACE, *source);
        let source_spans = Vec::from_iter(spans.iter().map(|span| span_with_prefix(span, &source_prefix)));
        let read_options = self.options_for_snapshot_of_source(*ts).await?;
        let pages = self.read_spans_by_region(&source_spans, options, read_options).await?;

        let own_prefix = &spans[0].start[..TABLE_PREFIX_LEN];
        let mut rows = SortedRunBuilder::default();
        let mut key_count = 0;
        let mut filled_spans = Vec::new();
        for (span, page) in source_spans.iter().zip(&pages) {
            for (key, value) in page.rows.iter() {
                rows.push(&with_prefix(key, own_prefix), value);
                key_count += 1;
            }
            filled_spans
                .extend(page.scanned_range(span, options.reverse).map(|span| span_with_prefix(&span, own_prefix)));
        }

        self.inner.fill_sources.room.lock().record_fill(rows.bytes() as u64);
        self.load_with(rows.sort()?, &LoadRequest { ts: ts.0, uses_reserve, ..LoadRequest::default() }).await?;
        self.inner.fill_sources.unfilled.write().mark_filled(&filled_spans);
        Ok(key_count)
    }
}
