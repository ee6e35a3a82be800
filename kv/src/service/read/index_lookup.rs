//! The store's half of an index lookup: a read of index entries also returns the rows that they point to.
//!
//! ```text
//!   get or scan ──► entries ── the request's rule ──► row keys ── get, in each region that this store leads ──► rows
//! ```
//!
//! Each region's rows are read by an ordinary get at the timestamp of the entries, so they raise `max_ts`, respect locks
//! and writes in flight, and need the leader lease like any other read. A get that would wait or fails is dropped, and
//! its rows are left out. So a lookup never delays or fails the read of the entries.
//!
//! The gateway's half, and the read without a timestamp, are in `client/read/index_lookup.rs`.

use bytes::Bytes;
use futures::FutureExt;
use proto::{
    Epoch, PD_REGION, RegionId, Timestamp,
    wire::{
        GetRequest, IndexLookup, KeyField, KeyValue, RegionError, RegionRows, RowKeyRule, RowRegion, ScanSpansRequest,
        kv_response::Body,
    },
};
use raftstore::Target;

use crate::{
    Reply, planted::Planted, protocol::MAX_ROW_REGIONS, service::request::RequestContext,
    storage::packed::iter_packed_rows,
};

/// Maximum number of entries whose rows one request reads. A longer read gains little from one request less.
const MAX_ENTRIES: usize = 256;
/// Rows are added to a response only while they and the entries have at most this many bytes.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// A rule with a longer row prefix finds no rows, because each row key is a copy of that prefix.
const MAX_ROW_PREFIX_BYTES: usize = 256;

impl RequestContext<'_> {
    /// Serves a get of index entries, and adds their rows.
    pub(in crate::service) async fn get_with_rows(&self, mut request: GetRequest) -> Result<Reply, RegionError> {
        let lookup = request.lookup.take().unwrap_or_default();
        let read_ts = Timestamp(request.read_ts);
        let mut reply = self.get(request).await?;

        if let Some(Body::Get(response)) = &reply.response.body {
            let entries = response.pairs.iter().map(|pair| (&pair.key[..], &pair.value[..]));
            let entry_bytes = response.pairs.iter().map(pair_bytes).sum();
            reply.response.looked_up_rows = self.look_up_rows(&lookup, entries, entry_bytes, read_ts);
        }
        Ok(reply)
    }

    /// Serves a scan of index entries, and adds their rows.
    pub(in crate::service) async fn scan_spans_with_rows(
        &self,
        mut request: ScanSpansRequest,
    ) -> Result<Reply, RegionError> {
        let lookup = request.lookup.take().unwrap_or_default();
        let read_ts = Timestamp(request.read_ts);
        let mut reply = self.scan_spans(request).await?;

        if let Some(Body::ScanSpans(response)) = &reply.response.body {
            let entries = iter_packed_rows(&response.rows);
            reply.response.looked_up_rows = self.look_up_rows(&lookup, entries, response.rows.len(), read_ts);
        }
        Ok(reply)
    }

    /// Returns those rows of `entries` that this store can read at once, and that fit into the response.
    fn look_up_rows<'e>(
        &self,
        lookup: &IndexLookup,
        entries: impl Iterator<Item = (&'e [u8], &'e [u8])>,
        entry_bytes: usize,
        read_ts: Timestamp,
    ) -> Vec<RegionRows> {
        let Some(rule) = &lookup.rule else { return Vec::new() };
        let mut unread_keys = Vec::from_iter(entries.take(MAX_ENTRIES).filter_map(|entry| row_key(rule, entry)));
        unread_keys.sort_unstable();

        let mut response_bytes = entry_bytes;
        let mut rows = Vec::new();
        for region in lookup.row_regions.iter().take(MAX_ROW_REGIONS) {
            if unread_keys.is_empty() || response_bytes >= MAX_RESPONSE_BYTES {
                break;
            }

            let mut pairs = self.read_rows_in(region, &mut unread_keys, read_ts).unwrap_or_default();
            pairs.retain(|pair| {
                response_bytes += pair_bytes(pair);
                response_bytes <= MAX_RESPONSE_BYTES
            });
            if !pairs.is_empty() {
                rows.push(RegionRows { region_id: region.region_id, pairs });
            }
        }
        rows
    }

    /// Takes the keys of `region` out of the sorted `unread_keys`, and returns their rows. Returns `None` if the region
    /// has none of the keys, this store lacks its lease, or the read would have to wait.
    fn read_rows_in(
        &self,
        region: &RowRegion,
        unread_keys: &mut Vec<Bytes>,
        read_ts: Timestamp,
    ) -> Option<Vec<KeyValue>> {
        let epoch = Epoch::from(region.epoch?);
        let target = Target { region: RegionId(region.region_id), epoch, term: None };
        // PD's region holds PD's own state, which no client may read.
        let leased_region = self.inner.store.leased(&target).filter(|_| target.region != PD_REGION)?;
        let keys = Vec::from_iter(unread_keys.extract_if(.., |key| leased_region.range.contains(key)));
        if keys.is_empty() {
            return None;
        }

        // Only the read of a speculation has a read index here. Its rows are read in the same way as its entries.
        let row_read =
            RequestContext { addressed_region: target, allows_follower_read: self.read_index.is_some(), ..*self };
        if self.inner.planted_bug.has(Planted::LookupReadsNewestRows) {
            let snapshot = self.inner.store.try_snapshot(&target)?.ok()?;
            let response = row_read.read_keys(&snapshot, keys, Vec::new(), Timestamp::MAX, &Default::default());
            return Some(response.ok()?.pairs);
        }

        // A response with a key error has no pairs.
        let request = GetRequest { keys, read_ts: read_ts.0, ..GetRequest::default() };
        match row_read.get(request).now_or_never()?.ok()?.response.body? {
            Body::Get(response) => Some(response.pairs),
            _ => None,
        }
    }
}

fn pair_bytes(pair: &KeyValue) -> usize {
    pair.key.len() + pair.value.len()
}

/// Returns the key of the row that `rule` gives for an index entry, or `None` if the entry does not fit the rule.
pub fn row_key(rule: &RowKeyRule, (key, value): (&[u8], &[u8])) -> Option<Bytes> {
    let mut suffix = value.strip_prefix(&rule.value_header[..])?;
    if rule.has_suffix_length {
        let (length, rest) = suffix.split_first_chunk::<2>()?;
        suffix = rest.get(..usize::from(u16::from_be_bytes(*length)))?;
    }
    if suffix.is_empty() && !rule.key_fields.is_empty() {
        suffix = key.get(rule.key_header_len as usize..)?;
        for field in &rule.key_fields {
            suffix = skip_field(suffix, field)?;
        }
    }

    if suffix.is_empty() || rule.row_prefix.len() > MAX_ROW_PREFIX_BYTES {
        return None;
    }
    Some([&rule.row_prefix[..], suffix].concat().into())
}

/// Returns the bytes behind the field with which `key` begins, or `None` if that field is incomplete.
fn skip_field<'k>(key: &'k [u8], field: &KeyField) -> Option<&'k [u8]> {
    let (marker, mut rest) = key.split_first()?;
    if u32::from(*marker) != field.value_marker {
        return Some(rest);
    }

    rest = rest.get(field.width as usize..)?;
    let terminator = &field.terminator[..];
    for _ in 0..field.terminator_count {
        // An empty terminator matches no window.
        let position = rest.windows(terminator.len().max(1)).position(|window| window == terminator)?;
        rest = &rest[position + terminator.len()..];
    }
    Some(rest)
}
