//! Fill sources: a table begins as a copy of another one at a past timestamp, and gets its keys when they are first
//! touched. The tables of a branch have them.
//!
//! ```text
//!   request ─► are its keys known to be filled? ── yes ──► the leader
//!                  │ no                                        ▲
//!                  └─► scan the source at T ─► load the keys at T under the table's own prefix
//! ```
//!
//! This *gate* stands before each request by keys ([`Client::fill_for_request`]), and cuts each scan off at the end of
//! its filled part ([`Client::fill_for_scans`]). Stores know nothing of fill sources.
//!
//! A fill needs no lock. Two fills write the same versions, and the table's own writes lie above T. A filled span stays
//! filled, so each client remembers its own in memory (`unfilled`), and may forget them.
//!
//! Whoever sets a fill source must hold the GC safe point at or below T, until all spans are filled. Then no delete
//! marker is collected before a late fill has arrived. Stores refuse a fill below the safe point, so it brings no row
//! back.
//!
//! A fill writes below timestamps that followers already serve. So a table with a fill source is read from leaders
//! only, and so is every snapshot from before the end of the last fill. A speculation reads further tables at the
//! leaders, by rules that pass no gate, so the caller must not begin one where it could meet a fill source.

mod unfilled;

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, TABLE_PREFIX_LEN, table_prefix},
    wire::kv_request::Body,
};
use tokio::sync::OnceCell;

use self::unfilled::{FillPlan, UnfilledKeys};
use super::{Client, SpanOptions};
use crate::{Error, SortedRunBuilder, packed::iter_packed_rows, planted::Planted};

/// The least number of keys that each span of a fill gets.
const MIN_KEYS_PER_SPAN: usize = 16;

/// Where the keys of a table come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FillSource {
    /// The storage id of the table that is copied. It has no fill source itself.
    pub source: u64,
    /// The ids of the indexes that are copied, including that of the rows.
    pub indexes: Vec<u32>,
    /// The snapshot that is copied.
    pub ts: Timestamp,
}

/// How much of a gap a fill copies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FillSize {
    /// Enough for a short statement, and for the next ones near it.
    Short,
    /// As much as one request reads, about 1 MiB.
    Bulk,
}

/// What a client knows about fill sources.
#[derive(Default)]
pub(super) struct FillSources {
    /// Whether any table has a fill source. Without one, no request takes the lock of `unfilled`.
    exist: AtomicBool,
    /// A timestamp after the last fill of each table that once had a fill source.
    fills_ended_at: AtomicU64,
    unfilled: RwLock<UnfilledKeys>,
    /// The start of the cluster's timeline, which changes only while all nodes are stopped.
    timeline_start: OnceCell<Timestamp>,
}

/// Returns a key, or the bound of a span, under another table's prefix.
fn with_prefix(key: &[u8], prefix: &[u8]) -> Vec<u8> {
    [prefix, key.get(TABLE_PREFIX_LEN..).unwrap_or_default()].concat()
}

fn span_with_prefix(span: &KeyRange, prefix: &[u8]) -> KeyRange {
    KeyRange::new(with_prefix(&span.start, prefix), with_prefix(&span.end, prefix))
}

/// Returns the keys that a request reads, locks or writes by name.
fn named_keys(body: &Body) -> Vec<&[u8]> {
    match body {
        Body::Get(get) => get.keys.iter().map(|key| &key[..]).collect(),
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
    pub(super) fn has_fill_sources(&self) -> bool {
        self.inner.fill_sources.exist.load(Ordering::SeqCst)
    }

    /// Returns whether the table of `key` has a fill source.
    #[inline]
    pub fn has_fill_source(&self, key: &[u8]) -> bool {
        self.has_fill_sources() && self.inner.fill_sources.unfilled.read().fill_source_of(key).is_some()
    }

    /// Returns whether a table in `range` has a fill source.
    #[inline]
    pub fn has_fill_source_in(&self, range: &KeyRange) -> bool {
        self.has_fill_sources() && self.inner.fill_sources.unfilled.read().has_fill_source_in(range)
    }

    /// Returns the parts of `range` that have a fill source, each with the same keys of its source.
    pub(super) fn source_ranges(&self, range: &KeyRange) -> Vec<(KeyRange, KeyRange)> {
        let with_source = |(own, source): (KeyRange, u64)| {
            let source_range = span_with_prefix(&own, &table_prefix(SQL_KEYSPACE, source));
            (own, source_range)
        };
        self.inner.fill_sources.unfilled.read().indexes_in(range).map(with_source).collect()
    }

    /// Returns whether a replica that has all commits up to `ts` may still lack one of `keys`.
    #[inline]
    pub(super) fn may_lack_fills_of_keys(&self, keys: &[Bytes], ts: Timestamp) -> bool {
        (self.has_fill_sources() && keys.iter().any(|key| self.has_fill_source(key))) || self.precedes_a_fill(ts)
    }

    /// Like [`Client::may_lack_fills_of_keys`], for the keys in `range`.
    #[inline]
    pub(super) fn may_lack_fills_in(&self, range: &KeyRange, ts: Timestamp) -> bool {
        self.has_fill_source_in(range) || self.precedes_a_fill(ts)
    }

    /// Returns whether the snapshot `ts` is older than the end of some table's filling. Call it after looking for a
    /// fill source, because that timestamp is raised before the fill source goes.
    #[inline]
    fn precedes_a_fill(&self, ts: Timestamp) -> bool {
        ts.0 < self.inner.fill_sources.fills_ended_at.load(Ordering::SeqCst)
    }

    /// Fills the keys that `body` reads, locks or writes by name.
    pub(super) fn fill_for_request<'a>(&'a self, body: &'a Body) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if matches!(body, Body::LockRows(_)) && self.has_planted_bug(Planted::LockWithoutFill) {
                return Ok(());
            }

            let mut keys = named_keys(body);
            let reverse = false;
            loop {
                let plan = {
                    let unfilled = self.inner.fill_sources.unfilled.read();
                    // The client may forget a fill, so the request remembers its own progress.
                    keys.retain(|key| unfilled.is_in_gap(key));
                    unfilled.plan_fill(keys.iter().copied(), reverse)
                };
                let Some(plan) = plan else { return Ok(()) };
                self.fill(plan, reverse, FillSize::Short).await?;
            }
        })
    }

    /// Fills the keys with which scans of `spans` begin. Returns the part of each span that may be scanned now, which
    /// is empty only if the span is.
    pub(super) fn fill_for_scans<'a>(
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
                self.fill(plan, reverse, size).await?;
            }
        })
    }

    /// Fills about 1 MiB of the first gap in `range`. Returns the key up to which `range` is filled now, and the number
    /// of keys that were copied. Returns `None` if `range` has no gap.
    ///
    /// Fails with [`Error::SnapshotTooOld`] if the fill source's snapshot is gone.
    pub async fn fill_first_gap(&self, range: &KeyRange) -> Result<Option<(Bytes, usize)>, Error> {
        let reverse = false;
        let plan = {
            let unfilled = self.inner.fill_sources.unfilled.read();
            let gap = unfilled.first_gap_in(range);
            gap.and_then(|gap| unfilled.plan_fill([&gap.start[..]].into_iter(), reverse))
        };
        let Some(plan) = plan else { return Ok(None) };

        let key_count = self.fill(plan, reverse, FillSize::Bulk).await?;
        Ok(Some((self.inner.fill_sources.unfilled.read().filled_prefix(range, reverse).end, key_count)))
    }

    /// Fills all of `range`.
    pub(super) async fn fill_range(&self, range: &KeyRange) -> Result<(), Error> {
        while self.fill_first_gap(range).await?.is_some() {}
        Ok(())
    }

    /// Copies the first keys of the plan's spans, and returns their number.
    fn fill(&self, plan: FillPlan, reverse: bool, size: FillSize) -> BoxFuture<'_, Result<usize, Error>> {
        Box::pin(async move {
            let limit = match size {
                FillSize::Short => (self.inner.config.keys_per_fill / plan.spans.len()).max(MIN_KEYS_PER_SPAN),
                FillSize::Bulk => 0,
            };
            match self.copy_first_pages(&plan, SpanOptions { limit, reverse }).await {
                // Another client has filled the table meanwhile, and released the snapshot.
                Err(Error::SnapshotTooOld { .. }) if !self.has_fill_source(&plan.spans[0].start) => Ok(0),
                outcome => outcome,
            }
        })
    }

    async fn copy_first_pages(&self, plan: &FillPlan, options: SpanOptions) -> Result<usize, Error> {
        let FillPlan { fill_source: FillSource { source, ts, .. }, spans } = plan;
        // After an unsafe recovery, the snapshot may differ from the one that earlier fills have read.
        let timeline_start = *self.inner.fill_sources.timeline_start.get_or_try_init(|| self.timeline_start()).await?;
        if *ts < timeline_start {
            return Err(Error::SnapshotTooOld { ts: *ts, safe_point: timeline_start });
        }

        let source_prefix = table_prefix(SQL_KEYSPACE, *source);
        let source_spans = Vec::from_iter(spans.iter().map(|span| span_with_prefix(span, &source_prefix)));
        let pages = self.begin_at(*ts).scan_spans(&source_spans, options).await?;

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

        let distinct = false;
        self.load(*ts, rows.sort()?, distinct).await?;
        self.inner.fill_sources.unfilled.write().mark_filled(&filled_spans);
        Ok(key_count)
    }
}
