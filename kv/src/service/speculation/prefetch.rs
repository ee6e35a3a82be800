//! The leader's half of `client/speculation/prefetch.rs`: scans the children of the rows that a speculative read has
//! found, and chooses the rows to lock.
//!
//! A scan that fails or is too long is left out, and so are too many locks. The statement then asks for them itself.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    wire::{
        ChildScan, FetchedRows, KeyValue, LockRowsRequest, LockRule, RegionLocks, RowLockPolicy, RowRegion,
        ScanSpansRequest, kv_request::Body, kv_response,
    },
};

use crate::{
    client::prefix_range,
    service::{MAX_ROW_REGIONS, RequestContext, row_key},
};

/// Maximum number of child scans, and of lock rules, that one request follows.
const MAX_RULES: usize = 16;
/// Maximum number of keys and spans that one request prefetches. They count towards the limit of a short statement.
const MAX_PREFETCHED_KEYS: usize = 128;
/// Maximum bytes of the values that one request prefetches.
const MAX_PREFETCHED_BYTES: usize = 64 << 10;
/// Maximum number of keys that one read locks.
const MAX_EARLY_LOCKS: usize = 256;
/// A scan with a longer child prefix finds nothing, because each span holds copies of that prefix.
const MAX_CHILD_PREFIX_BYTES: usize = 256;

impl RequestContext<'_> {
    /// Returns what `scans` find, beginning with the parents in `requested`. This must be the context of a replica's
    /// read.
    pub(super) async fn prefetch_children(&self, scans: &[ChildScan], requested: &[FetchedRows]) -> Vec<FetchedRows> {
        let mut prefetched = Vec::new();
        for scan in scans.iter().take(MAX_RULES) {
            let spans = child_spans(scan, requested.iter().chain(&prefetched));
            for region in scan.regions.iter().take(MAX_ROW_REGIONS) {
                let earlier_count = prefetched.len();
                prefetched.extend(self.scan_children_in(region, scan, &spans).await.unwrap_or_default());
                if !is_within_limits(&prefetched) {
                    prefetched.truncate(earlier_count);
                    return prefetched;
                }
            }
        }
        prefetched
    }

    /// Reads those of `spans` that lie in `region`, and the rows of index entries. Returns `None` unless this store has
    /// the region's lease, and has read the spans to their ends.
    async fn scan_children_in(
        &self,
        region: &RowRegion,
        scan: &ChildScan,
        spans: &[KeyRange],
    ) -> Option<Vec<FetchedRows>> {
        let context = self.context_for_region(region.region_id, region.epoch)?;
        let leased_region = self.inner.store.leased(&context.addressed_region)?;
        let spans = Vec::from_iter(spans.iter().filter(|span| leased_region.range.covers(span)).map(Into::into));
        let span_count = spans.len();
        if span_count == 0 {
            return None;
        }

        let request = ScanSpansRequest {
            spans,
            read_ts: Timestamp::MAX.0,
            limit: MAX_PREFETCHED_KEYS as u64,
            max_bytes: MAX_PREFETCHED_BYTES as u64,
            lookup: scan.lookup.clone().map(Box::new),
            ..ScanSpansRequest::default()
        };
        let (reply, reads) = context.read_as_replica(Body::ScanSpans(request)).await.ok()?;
        let Some(kv_response::Body::ScanSpans(response)) = &reply.response.body else { return None };
        let is_complete = response.pages.len() == span_count && response.pages.iter().all(|page| !page.more);
        (is_complete && response.error.is_none()).then(|| super::fetched_rows(&reply, &reads))
    }
}

/// Returns the sorted spans of the children of the parents in `fetched`, or none if they are too many.
fn child_spans<'r>(scan: &ChildScan, fetched: impl Iterator<Item = &'r FetchedRows>) -> Vec<KeyRange> {
    let primary_key = |pair: &KeyValue| {
        let suffix = pair.key.strip_prefix(&scan.parent_prefix[..])?;
        match &scan.parent_rule {
            Some(rule) => row_key(rule, (&pair.key[..], &pair.value[..])),
            None => Some(pair.key.slice_ref(suffix)),
        }
    };
    let primary_keys = BTreeSet::from_iter(fetched.flat_map(|rows| &rows.pairs).filter_map(primary_key));
    if primary_keys.len() > MAX_PREFETCHED_KEYS || scan.child_prefix.len() > MAX_CHILD_PREFIX_BYTES {
        return Vec::new();
    }
    primary_keys.iter().map(|key| prefix_range(&[&scan.child_prefix[..], &key[..]].concat())).collect()
}

fn is_within_limits(prefetched: &[FetchedRows]) -> bool {
    let pairs = || prefetched.iter().flat_map(|rows| &rows.pairs);
    let span_count: usize = prefetched.iter().flat_map(|rows| &rows.reads).map(|reads| reads.spans.len()).sum();
    span_count.max(pairs().count()) <= MAX_PREFETCHED_KEYS
        && pairs().map(|pair| pair.value.len()).sum::<usize>() <= MAX_PREFETCHED_BYTES
}

/// Returns the requests that lock the keys in `fetched`, each by the first of `rules` that has its prefix. They never
/// wait, whatever the rules say.
pub(super) fn locks_by_rules<'r>(
    rules: &[LockRule],
    fetched: impl Iterator<Item = &'r FetchedRows>,
) -> Vec<RegionLocks> {
    let mut groups = BTreeMap::new();
    for rows in fetched {
        let Some(replica) = rows.reads.as_ref().and_then(|reads| reads.replica) else { continue };
        for KeyValue { key, .. } in &rows.pairs {
            let Some(rule) = rules.iter().take(MAX_RULES).position(|rule| key.starts_with(&rule.prefix)) else {
                continue;
            };
            let (_, keys) =
                groups.entry((replica.region_id, rule)).or_insert((replica.epoch, BTreeSet::<Bytes>::new()));
            keys.insert(key.clone());
        }
    }
    if groups.values().map(|(_, keys)| keys.len()).sum::<usize>() > MAX_EARLY_LOCKS {
        return Vec::new();
    }

    let mut locks = Vec::new();
    for ((region_id, rule), (epoch, keys)) in groups {
        let Some(template) = &rules[rule].request else { continue };
        let request = LockRowsRequest {
            held: Vec::from_iter(keys.iter().filter(|key| template.held.binary_search(key).is_ok()).cloned()),
            keys: Vec::from_iter(keys),
            policy: RowLockPolicy::Skip as i32,
            label: template.label.clone(),
            limit: 0,
            running_txns: Vec::new(),
            ..*template
        };
        locks.push(RegionLocks { region_id, epoch, request: Some(request) });
    }
    locks
}

#[cfg(test)]
mod tests {
    use proto::wire::{FollowerProgress, RegionReads, RowKeyRule};

    use super::*;

    fn fetched(region_id: u64, pairs: &[(&'static str, &'static str)]) -> FetchedRows {
        let replica = Some(FollowerProgress { region_id, ..FollowerProgress::default() });
        FetchedRows {
            reads: Some(RegionReads { replica, spans: Vec::new() }),
            pairs: pairs.iter().map(|(key, value)| KeyValue { key: (*key).into(), value: (*value).into() }).collect(),
            is_scan: false,
        }
    }

    #[test]
    fn children_follow_from_rows_or_from_index_entries() {
        let found = [fetched(2, &[("ia", "v7")]), fetched(3, &[("p2", ""), ("p1", "")])];
        let by_rows = ChildScan { parent_prefix: "p".into(), child_prefix: "c".into(), ..ChildScan::default() };
        assert_eq!(child_spans(&by_rows, found.iter()), [KeyRange::new("c1", "c2"), KeyRange::new("c2", "c3")]);

        let parent_rule = Some(RowKeyRule { value_header: "v".into(), ..RowKeyRule::default() });
        let by_entries = ChildScan { parent_prefix: "i".into(), parent_rule, ..by_rows };
        assert_eq!(child_spans(&by_entries, found.iter()), [KeyRange::new("c7", "c8")]);
    }

    #[test]
    fn a_rule_locks_each_key_once_and_names_only_its_held_keys() {
        let template = LockRowsRequest { held: vec!["p1".into(), "p9".into()], ..LockRowsRequest::default() };
        let rules = [LockRule { prefix: "p".into(), request: Some(template) }];
        let found = [fetched(2, &[("ia", "")]), fetched(3, &[("p2", ""), ("p1", "")]), fetched(3, &[("p2", "")])];

        let request = LockRowsRequest {
            keys: vec!["p1".into(), "p2".into()],
            held: vec!["p1".into()],
            policy: RowLockPolicy::Skip as i32,
            ..Default::default()
        };
        let expected = RegionLocks { region_id: 3, epoch: None, request: Some(request) };
        assert_eq!(locks_by_rules(&rules, found.iter()), [expected]);
    }
}
