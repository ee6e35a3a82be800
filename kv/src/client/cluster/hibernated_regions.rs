//! Finds the hibernating regions that need not be woken to search for old locks.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::{
    KeyRange, StoreId, Timestamp,
    wire::{SleepersRequest, SleepersResponse, kv_request, kv_response},
};

use crate::{Client, Error};

impl Client {
    /// Returns the sorted ranges of hibernating regions that have no lock of a transaction that started before
    /// `safe_point`. Regions of stores that do not answer are not included.
    pub(super) async fn lock_free_hibernated_ranges(&self, safe_point: Timestamp) -> Result<Vec<KeyRange>, Error> {
        let request = SleepersRequest { started_before: safe_point.0 };
        let answers = self.broadcast_to_stores(kv_request::Body::Sleepers(request)).await?;
        let reports = answers.into_iter().filter_map(|(store, answer)| match answer {
            kv_response::Body::Sleepers(answer) => Some((store, answer)),
            _ => None,
        });
        Ok(quorum_confirmed_ranges(&reports.collect::<Vec<_>>()))
    }
}

/// Returns the ranges of the hibernating regions that certainly have no old locks. A leader's report counts only if a
/// majority of the voters is still in its term, so that no other leader can have been elected. Pure logic, without I/O.
fn quorum_confirmed_ranges(answers: &[(StoreId, SleepersResponse)]) -> Vec<KeyRange> {
    let mut terms = BTreeMap::new();
    for (store, answer) in answers {
        for replica in &answer.terms {
            terms.insert((store.0, replica.region_id), replica.term);
        }
    }

    let mut ranges: Vec<KeyRange> = Vec::new();
    for region in answers.iter().flat_map(|(_, answer)| &answer.clear) {
        let is_in_term = |store: &&u64| terms.get(&(**store, region.region_id)) == Some(&region.term);
        let has_majority = region.voters.iter().filter(is_in_term).count() > region.voters.len() / 2;
        if has_majority && let Some(range) = &region.range {
            ranges.push(range.clone().into());
        }
    }
    ranges.sort_by(|a, b| a.start.cmp(&b.start));
    ranges
}

/// Finds the range that contains `key` in the sorted `ranges`, and extends it over all adjoining ones. Returns the end
/// key of the result (empty means unbounded), or `None` if no range contains `key`.
pub(super) fn end_of_adjoining_ranges(ranges: &[KeyRange], key: &Bytes) -> Option<Bytes> {
    let mut index = ranges.partition_point(|range| range.start <= *key).checked_sub(1)?;
    if !ranges[index].contains(key) {
        return None;
    }

    while ranges.get(index + 1).is_some_and(|next| next.start == ranges[index].end) {
        index += 1;
    }
    Some(ranges[index].end.clone())
}

/// Returns whether `key` is at or past the end of `range`. The empty key means the end of the key space.
pub(super) fn is_at_or_past_end(key: &Bytes, range: &KeyRange) -> bool {
    key.is_empty() || (!range.end.is_empty() && *key >= range.end)
}

#[cfg(test)]
mod tests {
    use proto::wire::{ClearRegion, ReplicaTerm};

    use super::*;

    fn range(start: &'static str, end: &'static str) -> KeyRange {
        KeyRange::new(start, end)
    }

    fn clear(region_id: u64, term: u64, start: &'static str, end: &'static str) -> ClearRegion {
        ClearRegion { region_id, term, range: Some((&range(start, end)).into()), voters: vec![1, 2, 3] }
    }

    /// Builds a store's response. `terms` has the region id and term of each replica, and `clear` the regions without
    /// old locks.
    fn store(id: u64, terms: &[(u64, u64)], clear: Vec<ClearRegion>) -> (StoreId, SleepersResponse) {
        let terms = terms.iter().map(|&(region_id, term)| ReplicaTerm { region_id, term }).collect();
        (StoreId(id), SleepersResponse { clear, terms, error: None })
    }

    #[test]
    fn a_sleeper_needs_most_of_its_voters_in_its_term() {
        let sleeper = || store(1, &[(7, 5)], vec![clear(7, 5, "a", "b")]);
        assert_eq!(quorum_confirmed_ranges(&[sleeper(), store(2, &[(7, 5)], vec![])]), [range("a", "b")]);
        assert_eq!(
            quorum_confirmed_ranges(&[sleeper(), store(2, &[(7, 6)], vec![]), store(3, &[(7, 5)], vec![])]),
            [range("a", "b")]
        );
        assert!(quorum_confirmed_ranges(&[sleeper()]).is_empty(), "its own word is not enough");
        assert!(
            quorum_confirmed_ranges(&[sleeper(), store(4, &[(7, 5)], vec![])]).is_empty(),
            "a learner's store says nothing"
        );
        let elected = [sleeper(), store(2, &[(7, 6)], vec![]), store(3, &[(7, 6)], vec![])];
        assert!(quorum_confirmed_ranges(&elected).is_empty(), "somebody else was elected while it slept");
        assert!(quorum_confirmed_ranges(&[sleeper(), store(2, &[(8, 5)], vec![])]).is_empty(), "another region");
    }

    #[test]
    fn ranges_are_walked_over_as_far_as_they_follow_each_other() {
        let ranges = [range("b", "c"), range("c", "e"), range("f", "")];
        let behind = |key: &'static str| end_of_adjoining_ranges(&ranges, &Bytes::from_static(key.as_bytes()));
        assert_eq!(behind("a"), None);
        assert_eq!(behind("b"), Some("e".into()));
        assert_eq!(behind("d"), Some("e".into()));
        assert_eq!(behind("e"), None);
        assert_eq!(behind("z"), Some(Bytes::new()));
        assert!(is_at_or_past_end(&Bytes::new(), &range("a", "b")) && is_at_or_past_end(&"b".into(), &range("a", "b")));
        assert!(!is_at_or_past_end(&"z".into(), &range("a", "")));
    }
}
