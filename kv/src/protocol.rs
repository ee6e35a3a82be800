//! The limits and key ranges on which clients and stores must agree, beyond the wire format.

use std::time::Duration;

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    wire::{self, Mutation, kv_request::Body, kv_response},
};

use crate::storage::codec;

/// A placeholder for `Mutation::seen_ts` (the timestamp of the write conflict check) in writes of index entries; see
/// `Txn::put_covered`. `set_index_conflict_check_ts` fills in a real timestamp before the writes are sent.
pub(crate) const INDEX_CONFLICT_TS_PLACEHOLDER: u64 = u64::MAX - 1;

/// How long a gateway may use a lease after it has sent the request. The first write of a table may wait this long.
pub(crate) const READ_LEASE_DURATION: Duration = Duration::from_millis(50);

/// Maximum number of regions in which one request looks for rows.
pub(crate) const MAX_ROW_REGIONS: usize = 32;

/// Maximum number of regions in a barrier, which keeps it a short request.
pub(crate) const MAX_BARRIER_REGIONS: usize = 64;

/// Sets the timestamp of the write conflict check to `ts` for the mutations of index entries (see
/// `write_without_conflict_check`). Only versions committed after `ts` conflict with these mutations.
pub(crate) fn set_index_conflict_check_ts(mutations: &mut [Mutation], ts: Timestamp) {
    for mutation in mutations.iter_mut().filter(|mutation| mutation.seen_ts == INDEX_CONFLICT_TS_PLACEHOLDER) {
        mutation.seen_ts = ts.0;
    }
}

/// Returns the span that holds only `key`.
pub(crate) fn span_of_key(key: &Bytes) -> wire::KeyRange {
    (&KeyRange::new(key.clone(), codec::behind_versions(key))).into()
}

/// Returns the spans on which the response to a read depends, and the bytes of its rows.
pub(crate) fn spans_read(request: Body, response: &kv_response::Body) -> Option<(Vec<wire::KeyRange>, usize)> {
    match (request, response) {
        (Body::Get(request), kv_response::Body::Get(response)) => {
            let bytes = response.pairs.iter().map(|pair| pair.value.len()).sum();
            Some((request.keys.iter().map(span_of_key).collect(), bytes))
        }
        (Body::ScanSpans(mut request), kv_response::Body::ScanSpans(response)) => {
            // The result depends only on the keys that were scanned.
            request.spans.truncate(response.pages.len());
            for (span, page) in request.spans.iter_mut().zip(&response.pages).filter(|(_, page)| page.more) {
                let unread_bound = if request.reverse { &mut span.start_key } else { &mut span.end_key };
                *unread_bound = page.resume_key.clone();
            }
            Some((request.spans, response.rows.len()))
        }
        _ => None,
    }
}
