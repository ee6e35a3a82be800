//! The client's account of a step: which of the stores' pages count, and which keys they complete.

use std::collections::{BTreeMap, BTreeSet};

use proto::{
    KeyRange, StoreId, Timestamp,
    wire::{FeedResponse, LockRecord, RegionFeedPage},
};

use super::{query::Change, range_set::RangeSet};
use crate::storage::codec;

/// The result of one round of requests.
#[derive(Debug, Default)]
pub(crate) struct FetchedChanges {
    pub(crate) changes: Vec<Change>,
    /// The blocking locks, by the start timestamp of their transaction.
    pub(crate) blocking_locks_by_txn: BTreeMap<u64, Vec<LockRecord>>,
    /// Whether some keys were completed.
    pub(crate) has_made_progress: bool,
    /// Whether a page has ended before the end of its region.
    pub(crate) has_more: bool,
}

impl FetchedChanges {
    /// Takes the changes of `page` that lie in `pending`, and removes the keys that the page completes from `pending`.
    /// So no change is taken twice, even if an old and a new leader both answer for it.
    pub(crate) fn add_page(&mut self, page: RegionFeedPage, pending: &mut RangeSet) {
        let mut version_key = Vec::new();
        for change in page.changes {
            codec::versioned_into(&mut version_key, &change.key, Timestamp(change.commit_ts));
            if pending.contains(&version_key) {
                self.changes.push(change.into());
            }
        }

        if let Some(lock) = page.lock {
            self.blocking_locks_by_txn.entry(lock.start_ts).or_default().push(lock);
        }

        // A page completes its whole range, or only the keys before its resume key if it was cut short.
        let mut completed_range = KeyRange::from(page.range.unwrap_or_default());
        if page.more {
            self.has_more = true;
            if page.resume_key <= completed_range.start {
                return;
            }
            completed_range.end = page.resume_key;
        }
        self.has_made_progress |= pending.remove(&completed_range);
    }
}

/// Holds back the pages of hibernating leaders until their leadership is confirmed.
///
/// The stores answer after PD has issued the step's `until`. If a majority of a region's voters is then still in the
/// leader's term, any later leader is elected afterwards, and all of its commits are above `until`.
#[derive(Debug, Default)]
pub(crate) struct HibernatedLeaderCheck {
    /// The store, region and term of each hibernating replica that was reported.
    reported_hibernating_replicas: BTreeSet<(u64, u64, u64)>,
    unconfirmed_pages: Vec<RegionFeedPage>,
}

impl HibernatedLeaderCheck {
    /// Adds a store's response. Returns the pages, from it or from earlier responses, that count now.
    pub(crate) fn add_response(&mut self, store: StoreId, response: FeedResponse) -> Vec<RegionFeedPage> {
        self.reported_hibernating_replicas
            .extend(response.hibernating.iter().map(|replica| (store.0, replica.region_id, replica.term)));
        // A page without voters comes from a leader with a lease, and needs no confirmation.
        let is_confirmed = |page: &RegionFeedPage| {
            let in_term =
                |voter: &&u64| self.reported_hibernating_replicas.contains(&(**voter, page.region_id, page.term));
            page.voters.is_empty() || page.voters.iter().filter(in_term).count() > page.voters.len() / 2
        };

        let pages = std::mem::take(&mut self.unconfirmed_pages).into_iter().chain(response.pages);
        let (confirmed, unconfirmed) = pages.partition(is_confirmed);
        self.unconfirmed_pages = unconfirmed;
        confirmed
    }
}

#[cfg(test)]
mod tests {
    use proto::wire::{FeedChange, ReplicaTerm};

    use super::*;

    fn page(start: &'static str, end: &'static str, changes: &[(&'static str, u64)]) -> RegionFeedPage {
        let change = |&(key, commit_ts): &(&'static str, u64)| FeedChange {
            key: key.into(),
            commit_ts,
            ..FeedChange::default()
        };
        let range = Some((&KeyRange::new(start, end)).into());
        let changes = changes.iter().map(change).collect();
        RegionFeedPage { range, changes, ..RegionFeedPage::default() }
    }

    #[test]
    fn a_change_that_two_leaders_report_is_taken_once() {
        let mut round = FetchedChanges::default();
        let mut pending = RangeSet::from_iter([KeyRange::default()]);
        round.add_page(RegionFeedPage { more: true, ..page("", "m", &[]) }, &mut pending);
        assert!(!round.has_made_progress, "a page that ends at its start completes nothing");

        let resume_key = codec::versioned(b"b", Timestamp(7));
        round.add_page(RegionFeedPage { more: true, resume_key, ..page("", "m", &[("a", 5), ("b", 9)]) }, &mut pending);
        round.add_page(page("", "g", &[("a", 5), ("b", 9), ("b", 7), ("c", 6)]), &mut pending);
        assert_eq!(Vec::from_iter(round.changes.iter().map(|change| change.commit_ts.0)), [5, 9, 7, 6]);
        assert_eq!(Vec::from_iter(pending.iter()), [KeyRange::new("g", "")]);
    }

    #[test]
    fn a_hibernating_leader_needs_a_majority_in_its_term() {
        let response = |term, pages| FeedResponse {
            pages,
            hibernating: vec![ReplicaTerm { region_id: 7, term }],
            ..FeedResponse::default()
        };
        let asleep = RegionFeedPage { region_id: 7, term: 5, voters: vec![1, 2, 3], ..page("a", "b", &[]) };
        let mut check = HibernatedLeaderCheck::default();
        let leased = page("b", "c", &[]);

        assert_eq!(check.add_response(StoreId(1), response(5, vec![asleep.clone(), leased.clone()])), [leased]);
        assert!(check.add_response(StoreId(4), response(5, vec![])).is_empty(), "a learner");
        assert!(check.add_response(StoreId(2), response(6, vec![])).is_empty(), "a later term");
        assert_eq!(check.add_response(StoreId(3), response(5, vec![])), [asleep]);
    }
}
