//! The leader's half of `client/speculation/prefetch.rs`: scans the children of the rows that a speculative read has
//! found, and chooses the rows and index entries to lock.
//!
//! A scan that fails or is too long is left out, and so are too many locks. The statement then asks for them itself.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    wire::{
        ChildScan, EntryLockRule, FetchedRows, KeyValue, LockRowsRequest, LockRule, RegionLocks, RowFilter,
        RowLockPolicy, RowRegion, ScanSpansRequest, kv_request::Body, kv_response,
    },
};

use crate::{
    EntryKeys, RowTest,
    client::PrefetchPlan,
    concurrency::read_set::prefix_range,
    protocol::MAX_ROW_REGIONS,
    service::{request::RequestContext, row_key},
};

/// Maximum number of child scans, and of lock rules, that one request follows.
const MAX_RULES: usize = PrefetchPlan::MAX_RULES;
/// Maximum number of keys and spans that one request prefetches. They count towards the limit of a short statement.
const MAX_PREFETCHED_KEYS: usize = 128;
/// Maximum bytes of the values that one request prefetches.
const MAX_PREFETCHED_BYTES: usize = 64 << 10;
/// Maximum number of keys that one read locks.
const MAX_EARLY_LOCKS: usize = 256;
/// A scan with a longer child prefix finds nothing, because each span holds copies of that prefix.
const MAX_CHILD_PREFIX_BYTES: usize = 256;

/// The lock rules of a read, as opposed to those of its child scans.
#[derive(Default)]
pub(super) struct ReadLockRules {
    pub rules: Vec<LockRule>,
    /// The prefix of the rows that the statement filters, and their test.
    pub filter: Option<(Bytes, RowTest)>,
}

impl ReadLockRules {
    /// Returns the requests that lock the keys in `fetched`, except those that the filter may keep from the statement.
    pub(super) fn locks_in<'r>(&self, fetched: impl Iterator<Item = &'r FetchedRows>) -> Vec<RegionLocks> {
        let Some((prefix, passes)) = &self.filter else { return locks_by_rules(&self.rules, fetched) };
        let is_row = |pair: &KeyValue| pair.key.starts_with(prefix);
        let has_rule =
            |pair: &KeyValue| self.rules.iter().take(MAX_RULES).any(|rule| pair.key.starts_with(&rule.prefix));

        let mut lockable = Vec::from_iter(fetched.cloned());
        let row_count = count_pairs(&lockable, is_row);
        let entry_count = count_pairs(&lockable, |pair| !is_row(pair) && has_rule(pair));
        for rows in &mut lockable {
            rows.pairs.retain(|pair| !is_row(pair) || passes(pair));
        }

        // An index entry may belong to a row that has failed the test, or that this store has not read.
        if count_pairs(&lockable, is_row) < row_count.max(entry_count) {
            for rows in &mut lockable {
                rows.pairs.retain(is_row);
            }
        }
        locks_by_rules(&self.rules, lockable.iter())
    }
}

impl RequestContext<'_> {
    /// Returns `rules` under `filter`, or `None` if this store does not understand the filter.
    pub(super) fn decode_lock_filter(&self, filter: RowFilter, rules: Vec<LockRule>) -> Option<ReadLockRules> {
        let test = self.inner.pushdown_scan.as_ref()?.row_test(&filter.conditions)?;
        Some(ReadLockRules { rules, filter: Some((filter.prefix, test)) })
    }

    /// Returns `locks`, and those that `rules` derive from the rows in `fetched` that they lock.
    pub(super) fn add_entry_locks(
        &self,
        mut locks: Vec<RegionLocks>,
        rules: &[EntryLockRule],
        fetched: &[&FetchedRows],
    ) -> Vec<RegionLocks> {
        let Some(decoder) = self.inner.pushdown_scan.as_ref().filter(|_| !rules.is_empty()) else { return locks };
        // An index that the statement does not read may be hibernating, and so have no lease.
        let with_range = |region: &RowRegion| {
            let context = self.context_for_region(region.region_id, region.epoch)?;
            let (view, _) = self.inner.store.applied(&context.addressed_region)?;
            Some((*region, view.region.range.clone()))
        };

        let mut new_locks = Vec::new();
        for rule in rules.iter().take(MAX_RULES) {
            let changes = rule.index_changes.iter().take(MAX_RULES);
            let indexes = Vec::from_iter(changes.filter_map(|change| decoder.entry_keys(change)));
            let regions = Vec::from_iter(rule.regions.iter().take(MAX_ROW_REGIONS).filter_map(with_range));
            new_locks.extend(entry_locks(rule, &indexes, &regions, &locks, fetched));
        }
        locks.extend(new_locks);
        keep_strongest_locks(locks)
    }

    /// Returns what `scans` find, beginning with the parents in `requested`, and the locks of the scans' own rules.
    /// `lock_rules` are those of the read. This must be the context of a replica's read.
    pub(super) async fn prefetch_children(
        &self,
        scans: &[ChildScan],
        lock_rules: &ReadLockRules,
        requested: &[FetchedRows],
    ) -> (Vec<FetchedRows>, Vec<RegionLocks>) {
        let mut prefetched: Vec<FetchedRows> = Vec::new();
        let mut locks = Vec::new();
        let mut scans = scans.iter();
        let mut pending_scans = Vec::new();
        'scans: for _ in 0..MAX_RULES {
            if pending_scans.is_empty()
                && let Some(scan) = scans.next()
            {
                let parent_locks = lock_rules.locks_in(requested.iter().chain(&prefetched));
                let is_removed = |key: &Bytes| lock_request_of(key, &parent_locks).is_some();
                pending_scans.push((scan, child_spans(scan, requested.iter().chain(&prefetched), is_removed)));
            }
            let Some((scan, spans)) = pending_scans.pop() else { break };

            let earlier_count = prefetched.len();
            for region in scan.regions.iter().take(MAX_ROW_REGIONS) {
                prefetched.extend(self.scan_children_in(region, scan, &spans).await.unwrap_or_default());
                if !is_within_limits(&prefetched) {
                    prefetched.truncate(earlier_count);
                    break 'scans;
                }
            }

            // Another scan may find rows of the same table, which the statement treats differently.
            let children = &prefetched[earlier_count..];
            let child_locks = locks_by_rules(&scan.lock_rules, children.iter());

            // The transaction may have moved a child that it holds to another parent.
            let is_removed =
                |key: &Bytes| lock_request_of(key, &child_locks).is_some_and(|lock| !lock.held.contains(key));
            for next_scan in scan.child_scans.iter().take(MAX_RULES) {
                pending_scans.push((next_scan, child_spans(next_scan, children.iter(), is_removed)));
            }
            locks.extend(child_locks);
        }
        (prefetched, keep_strongest_locks(locks))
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
        (is_complete && response.error.is_none()).then(|| super::validate::fetched_rows(&reply, &reads))
    }
}

/// Returns the sorted spans of the children of the parents in `fetched`, or none if they are too many. A scan that
/// locks its keys follows only the parents that the statement is expected to remove.
fn child_spans<'r>(
    scan: &ChildScan,
    fetched: impl Iterator<Item = &'r FetchedRows>,
    is_removed: impl Fn(&Bytes) -> bool,
) -> Vec<KeyRange> {
    let parents = fetched.flat_map(|rows| &rows.pairs);
    let parents = parents.filter(|pair| scan.lock_rules.is_empty() || is_removed(&pair.key));

    let primary_key = |pair: &KeyValue| {
        let suffix = pair.key.strip_prefix(&scan.parent_prefix[..])?;
        match &scan.parent_rule {
            Some(rule) => row_key(rule, (&pair.key[..], &pair.value[..])),
            None => Some(pair.key.slice_ref(suffix)),
        }
    };
    let primary_keys = BTreeSet::from_iter(parents.filter_map(primary_key));
    if primary_keys.len() > MAX_PREFETCHED_KEYS || scan.child_prefix.len() > MAX_CHILD_PREFIX_BYTES {
        return Vec::new();
    }

    let child_keys = primary_keys.into_iter().filter_map(|key| match scan.integer_width {
        0 => Some(key),
        width => resize_integer(&key, width as usize),
    });
    child_keys.map(|key| prefix_range(&[&scan.child_prefix[..], &key[..]].concat())).collect()
}

/// Encodes the integer `key` in `width` bytes. Both forms are big-endian with a flipped sign bit, in 1 to 8 bytes.
/// Returns `None` for another length, or if the value does not fit.
fn resize_integer(key: &[u8], width: usize) -> Option<Bytes> {
    // Flipping the sign bit adds this to the value.
    let bias = |bytes: usize| (1..=8).contains(&bytes).then(|| 1_i128 << (8 * bytes - 1));
    let old_bias = bias(key.len())?;
    let new_bias = bias(width)?;

    let value = key.iter().fold(0_i128, |number, byte| (number << 8) | i128::from(*byte)) - old_bias;
    let encoded = (value + new_bias).to_be_bytes();
    (-new_bias..new_bias).contains(&value).then(|| Bytes::copy_from_slice(&encoded[encoded.len() - width..]))
}

/// Returns the requests of `rule` for the rows in `fetched` that `row_locks` lock, and for their entries in `regions`.
fn entry_locks(
    rule: &EntryLockRule,
    indexes: &[EntryKeys],
    regions: &[(RowRegion, KeyRange)],
    row_locks: &[RegionLocks],
    fetched: &[&FetchedRows],
) -> Vec<RegionLocks> {
    let is_changed_row = |key: &Bytes| {
        key.starts_with(&rule.row_prefix)
            && lock_request_of(key, row_locks)
                .is_some_and(|lock| lock.mode == rule.row_mode && !lock.held.contains(key))
    };

    let mut keys = Vec::new();
    for (row_region, row) in pairs_with_regions(fetched.iter().copied()).filter(|(_, row)| is_changed_row(&row.key)) {
        for entry_key in indexes.iter().flat_map(|entry_keys| entry_keys(row)) {
            keys.push((row_region, row.key.clone()));
            if let Some((region, _)) = regions.iter().find(|(_, range)| range.contains(&entry_key)) {
                keys.push((*region, entry_key));
            }
        }
    }
    locks_of_keys(&rule.lock_rules, keys.into_iter())
}

fn pairs_with_regions<'r>(
    fetched: impl Iterator<Item = &'r FetchedRows>,
) -> impl Iterator<Item = (RowRegion, &'r KeyValue)> {
    let pairs_by_region = fetched.filter_map(|rows| {
        let replica = rows.reads.as_ref()?.replica?;
        let region = RowRegion { region_id: replica.region_id, epoch: replica.epoch };
        Some(rows.pairs.iter().map(move |pair| (region, pair)))
    });
    pairs_by_region.flatten()
}

fn count_pairs(fetched: &[FetchedRows], is_counted: impl Fn(&KeyValue) -> bool) -> usize {
    fetched.iter().flat_map(|rows| &rows.pairs).filter(|pair| is_counted(pair)).count()
}

fn lock_request_of<'l>(key: &Bytes, locks: &'l [RegionLocks]) -> Option<&'l LockRowsRequest> {
    locks.iter().filter_map(|locks| locks.request.as_ref()).find(|request| request.keys.binary_search(key).is_ok())
}

/// Leaves each key only in the strongest of the requests that have it.
fn keep_strongest_locks(mut locks: Vec<RegionLocks>) -> Vec<RegionLocks> {
    locks.sort_by_key(|locks| Reverse(locks.request.as_ref().map(LockRowsRequest::mode)));
    let mut seen_keys = BTreeSet::new();
    locks.retain_mut(|locks| {
        let Some(LockRowsRequest { keys, held, .. }) = &mut locks.request else { return false };
        keys.retain(|key| seen_keys.insert(key.clone()));
        held.retain(|key| keys.contains(key));
        !keys.is_empty()
    });
    locks
}

fn is_within_limits(prefetched: &[FetchedRows]) -> bool {
    let pairs = || prefetched.iter().flat_map(|rows| &rows.pairs);
    let span_count: usize = prefetched.iter().flat_map(|rows| &rows.reads).map(|reads| reads.spans.len()).sum();
    span_count.max(pairs().count()) <= MAX_PREFETCHED_KEYS
        && pairs().map(|pair| pair.value.len()).sum::<usize>() <= MAX_PREFETCHED_BYTES
}

fn locks_by_rules<'r>(rules: &[LockRule], fetched: impl Iterator<Item = &'r FetchedRows>) -> Vec<RegionLocks> {
    locks_of_keys(rules, pairs_with_regions(fetched).map(|(region, pair)| (region, pair.key.clone())))
}

/// Returns the requests that lock `keys`, each by the first of `rules` that has its prefix. They never wait, whatever
/// the rules say.
fn locks_of_keys(rules: &[LockRule], keys: impl Iterator<Item = (RowRegion, Bytes)>) -> Vec<RegionLocks> {
    let mut groups = BTreeMap::new();
    for (region, key) in keys {
        let Some(rule) = rules.iter().take(MAX_RULES).position(|rule| key.starts_with(&rule.prefix)) else { continue };
        let (_, group) = groups.entry((region.region_id, rule)).or_insert((region.epoch, BTreeSet::<Bytes>::new()));
        group.insert(key);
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
    use proto::wire::{FollowerProgress, RegionReads, RowKeyRule, RowLockMode};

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
        assert_eq!(
            child_spans(&by_rows, found.iter(), |_| false),
            [KeyRange::new("c1", "c2"), KeyRange::new("c2", "c3")]
        );

        let parent_rule = Some(RowKeyRule { value_header: "v".into(), ..RowKeyRule::default() });
        let by_entries = ChildScan { parent_prefix: "i".into(), parent_rule, ..by_rows };
        assert_eq!(child_spans(&by_entries, found.iter(), |_| false), [KeyRange::new("c7", "c8")]);
    }

    fn locks(mode: RowLockMode, keys: &[&'static str]) -> RegionLocks {
        let keys = Vec::from_iter(keys.iter().copied().map(Bytes::from));
        let request = LockRowsRequest { held: keys.clone(), keys, mode: mode as i32, ..LockRowsRequest::default() };
        RegionLocks { request: Some(request), ..RegionLocks::default() }
    }

    #[test]
    fn a_scan_that_locks_follows_only_removed_parents() {
        let found = [fetched(3, &[("p1", ""), ("p2", "")])];
        let lock_rules = vec![LockRule::default()];
        let scan = ChildScan { parent_prefix: "p".into(), child_prefix: "c".into(), lock_rules, ..Default::default() };
        assert_eq!(child_spans(&scan, found.iter(), |key| key.ends_with(b"2")), [KeyRange::new("c2", "c3")]);
    }

    #[test]
    fn an_integer_keeps_its_value_in_another_width() {
        let wide = |value: i64| Bytes::copy_from_slice(&(value ^ i64::MIN).to_be_bytes());
        let narrow = |value: i32| Bytes::copy_from_slice(&(value ^ i32::MIN).to_be_bytes());
        for value in [i32::MIN, -1, 0, 1, 256, i32::MAX] {
            assert_eq!(resize_integer(&narrow(value), 8), Some(wide(value.into())));
            assert_eq!(resize_integer(&wide(value.into()), 4), Some(narrow(value)));
        }

        for value in [i64::MIN, i64::from(i32::MIN) - 1, i64::from(i32::MAX) + 1, i64::MAX] {
            assert_eq!(resize_integer(&wide(value), 4), None);
        }
        for (length, width) in [(0, 4), (9, 4), (4, 0), (4, 9), (4, usize::MAX)] {
            assert_eq!(resize_integer(&vec![0x80; length], width), None);
        }
    }

    #[test]
    fn a_key_that_two_scans_find_gets_the_stronger_lock() {
        let weak = |keys: &[&'static str]| locks(RowLockMode::NoKeyWrite, keys);
        let strong = locks(RowLockMode::KeyWrite, &["b", "c"]);
        let requests = vec![weak(&["a", "b"]), weak(&["c"]), strong.clone()];
        assert_eq!(keep_strongest_locks(requests), [strong, weak(&["a"])]);
    }

    #[test]
    fn a_filter_keeps_rejected_rows_and_all_entries_unlocked() {
        let rule = |prefix: &'static str| LockRule { prefix: prefix.into(), request: Some(LockRowsRequest::default()) };
        let passes: RowTest = Box::new(|pair: &KeyValue| pair.value == "yes");
        let rules = ReadLockRules { rules: vec![rule("p"), rule("i")], filter: Some(("p".into(), passes)) };
        let locked_keys = |rows: &[(&'static str, &'static str)]| {
            let locks = rules.locks_in([fetched(2, &[("ia", "")]), fetched(3, rows)].iter());
            Vec::from_iter(locks.into_iter().filter_map(|locks| locks.request).flat_map(|request| request.keys))
        };

        assert_eq!(locked_keys(&[("p1", "yes"), ("p2", "yes")]), ["ia", "p1", "p2"]);
        assert_eq!(locked_keys(&[("p1", "no"), ("p2", "yes")]), ["p2"]);
        assert!(locked_keys(&[("p1", "no")]).is_empty());
        assert!(locked_keys(&[]).is_empty());

        // The row of one entry lies at another store.
        assert_eq!(locked_keys(&[("ib", ""), ("p1", "yes")]), ["p1"]);
    }

    #[test]
    fn entries_follow_only_from_rows_that_are_newly_locked_in_the_mode_of_the_rule() {
        let lock_rule =
            |prefix: &'static str| LockRule { prefix: prefix.into(), request: Some(LockRowsRequest::default()) };
        let rule = EntryLockRule {
            row_prefix: "p".into(),
            row_mode: RowLockMode::NoKeyWrite as i32,
            lock_rules: vec![lock_rule("p"), lock_rule("i")],
            ..EntryLockRule::default()
        };
        let value_as_key: EntryKeys =
            Box::new(|row: &KeyValue| if row.value.is_empty() { Vec::new() } else { vec![row.value.clone()] });
        let regions = [(RowRegion { region_id: 2, epoch: None }, KeyRange::new("i", "ix"))];

        // The row `p2` keeps its entry, and that of `p3` lies at another store.
        let rows = fetched(3, &[("p1", "ia"), ("p2", ""), ("p3", "iz"), ("p4", "ib"), ("p5", "ic"), ("p6", "id")]);
        let mut row_locks =
            [locks(RowLockMode::NoKeyWrite, &["p1", "p2", "p3", "p4"]), locks(RowLockMode::KeyWrite, &["p5"])];
        row_locks[0].request.as_mut().unwrap().held = vec!["p4".into()];
        row_locks[1].request.as_mut().unwrap().held.clear();

        let requests = entry_locks(&rule, &[value_as_key], &regions, &row_locks, &[&rows]);
        assert_eq!(Vec::from_iter(requests.iter().map(|locks| locks.region_id)), [2, 3]);
        let keys = requests.into_iter().filter_map(|locks| locks.request).flat_map(|request| request.keys);
        assert_eq!(Vec::from_iter(keys), ["ia", "p1", "p3"]);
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
