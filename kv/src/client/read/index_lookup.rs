//! Index lookups: on a node without a replica of an index, one request returns index entries and their rows.
//!
//! ```text
//!   read of entries ── with a rule for row keys ──► leader ──► entries, and the rows that it leads too ──► kept here
//!   read of rows ── kept here? ── yes ──► answer
//!                       └ no ──► the row's leader
//! ```
//!
//! The caller reads entries and rows as always, and makes the row keys itself. A kept row is only an early answer to
//! the get of that key at that timestamp. So own writes and the read set are handled as for any get, and a wrong rule
//! costs time but changes no result. A row that the store has left out, for whatever reason, is read in the ordinary
//! way. The store's half is in `service/read/index_lookup.rs`.
//!
//! The newest version of an entry brings the newest version of its row. These are two latest-version reads
//! (`newest.rs`): each sees every commit that was acknowledged before the request, but together they are no snapshot.
//! So the caller must base its result on one of them alone: on the entry's absence, or on a row that proves itself.

use std::{borrow::Cow, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::{
    KeyRange, StoreId, Timestamp,
    wire::{self, KeyValue, RowRegion, kv_request::Body},
};

use super::statement_cache::{IndexLayout, IndexLookup};
use crate::{Client, Reply, Shortcut, Txn, protocol::MAX_ROW_REGIONS};

/// Maximum number of a table's regions among which a request looks for those of its store. The rows of further regions
/// take a request of their own.
const MAX_SEARCHED_REGIONS: usize = 256;

impl IndexLayout {
    /// Returns the lookup for a read of entries at `store`, or `None` if that store leads none of the rows.
    pub(in crate::client) fn lookup_at(&self, client: &Client, store: StoreId) -> Option<wire::IndexLookup> {
        let row_regions = client.regions_led_by(store, &self.rows);
        (!row_regions.is_empty()).then(|| wire::IndexLookup { rule: Some(self.rule.clone()), row_regions })
    }
}

impl Client {
    /// Returns the first cached regions of `range` that `store` leads, as many as one request may name.
    pub(in crate::client) fn regions_led_by(&self, store: StoreId, range: &KeyRange) -> Vec<RowRegion> {
        let region_map = self.inner.region_map.read();
        let routes = region_map.routes_in(range).take(MAX_SEARCHED_REGIONS);
        routes
            .filter(|route| route.store == store)
            .take(MAX_ROW_REGIONS)
            .map(|route| RowRegion { region_id: route.region.id.0, epoch: Some(route.region.epoch.into()) })
            .collect()
    }
}

impl Txn {
    /// Returns a handle whose gets and span scans of an index also fetch the entries' rows, and whose gets of those rows
    /// then need no request. Returns this handle if the node has a replica of `first_entry`, if the table has a fill
    /// source, or if `layout` gives `None`.
    ///
    /// The handle keeps up to 1 MiB of rows for each request, so use it for one batch of entries and their rows.
    pub fn with_index_lookup(&self, first_entry: &[u8], layout: impl FnOnce() -> Option<IndexLayout>) -> Cow<'_, Txn> {
        if self.client().lacks_replica(first_entry)
            && !self.client().has_fill_source(first_entry)
            && self.client().shortcuts().is_enabled(Shortcut::IndexLookup)
            && let Some(layout) = layout()
        {
            let lookup = IndexLookup { layout, rows: Mutex::default() };
            return Cow::Owned(Txn { index_lookup: Some(Arc::new(lookup)), ..self.clone() });
        }
        Cow::Borrowed(self)
    }

    /// Returns the handle's lookup if reads may use it. Its rows lack the transaction's spilled writes, and a
    /// speculation keeps the rows itself (`speculation/leader_read.rs`).
    pub(in crate::client) fn usable_index_lookup(&self) -> Option<&IndexLookup> {
        self.index_lookup.as_deref().filter(|_| !self.has_spilled() && !self.is_speculating())
    }
}

impl IndexLookup {
    /// If `request` reads entries of the index, makes it ask for their rows in the regions that `store` leads.
    pub(in crate::client) fn ask_for_rows(&self, request: &mut Body, client: &Client, store: StoreId) {
        let (first_key, lookup) = match request {
            Body::Get(get) => (get.keys.first(), &mut get.lookup),
            Body::ScanSpans(scan) => (scan.spans.first().map(|span| &span.start_key), &mut scan.lookup),
            _ => return,
        };
        let Some(first_key) = first_key else { return };

        if self.layout.entries.contains(first_key) {
            client.shortcuts().record_try(Shortcut::IndexLookup);
            *lookup = self.layout.lookup_at(client, store).map(Box::new);
        } else if self.layout.rows.contains(first_key) {
            client.shortcuts().record_fallback(Shortcut::IndexLookup);
        }
    }

    /// Takes the rows out of the reply to a read at `ts`.
    pub(super) fn keep_rows(&self, ts: Timestamp, reply: &mut Reply) {
        let pairs = reply.response.looked_up_rows.drain(..).flat_map(|region| region.pairs);
        self.rows.lock().extend(pairs.map(|pair| ((ts, pair.key), pair.value)));
    }

    /// Removes from `keys` those whose rows at `ts` are kept, and returns these rows in the order of `keys`. A row is
    /// returned once, so that a later read of the newest version is not stale.
    pub(super) fn take_rows(&self, ts: Timestamp, keys: &mut Vec<Bytes>) -> Vec<KeyValue> {
        let mut rows = self.rows.lock();
        let mut pairs = Vec::new();
        keys.retain(|key| {
            let Some(value) = rows.remove(&(ts, key.clone())) else { return true };
            pairs.push(KeyValue { key: key.clone(), value });
            false
        });
        pairs
    }
}
