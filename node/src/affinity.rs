//! A region's affinity: which gateway sends its short requests, and which commits it shares with other regions. PURE.
//!
//! PD puts the region's leader there (`pd::scheduler::colocate_leader`). Scans with a push-down do not count: they gain from many stores.

use std::time::Duration;

use bytes::Bytes;
use proto::{StoreId, Term, wire::Affinity};
use raftstore::Instant;

/// Requests are counted for at least this long before they decide.
const WINDOW: Duration = Duration::from_secs(3);
/// A window that has too few requests by then goes on until it has enough, for so long at most.
const LONGEST_WINDOW: Duration = Duration::from_secs(12);
/// A region without an affinity gets one after this time already, if a single gateway has sent as many requests as the least
/// rate gives in [`EARLY_SECONDS`].
const EARLY_WINDOW: Duration = Duration::from_millis(250);
const EARLY_SECONDS: u64 = 15;
/// An affinity outlasts a pause of the load of this length.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// Gateways that are told apart in one window. Among more, none sends two thirds.
const GATEWAYS: usize = 32;
/// Primary keys in a report.
const PRIMARIES: usize = 12;

/// A short request.
pub struct Request<'a> {
    /// The store of the gateway that sent it; 0 when unknown.
    pub gateway: StoreId,
    /// How many requests it stands for.
    pub count: u64,
    /// What it commits.
    pub commit: Option<Commit<'a>>,
}

/// The first round of a commit, as one region sees it.
pub enum Commit<'a> {
    /// All its keys are in the region.
    Here,
    /// It spans regions, and has this primary key.
    Spanning(&'a Bytes),
}

/// The requests of one window.
#[derive(Default)]
struct Window {
    since: Option<Instant>,
    requests: u64,
    gateways: Vec<(StoreId, u64)>,
    commits: u64,
    spanning: u64,
    /// Of the last spanning commits.
    primaries: Vec<Bytes>,
}

/// How many of the requests a gateway has to send.
#[derive(Clone, Copy, Default)]
pub enum Majority {
    /// Two thirds of all.
    #[default]
    TwoThirds,
    /// A third more than any other gateway. For timestamps: a busy leader asks for those of other gateways' commits too.
    Relative,
}

/// Counts the short requests of one region during one leadership.
#[derive(Default)]
pub struct Tally {
    /// What decides the affinity.
    pub majority: Majority,
    window: Window,
    decided: Option<(Instant, Affinity)>,
    term: Option<Term>,
}

impl Window {
    fn add(&mut self, request: &Request<'_>) {
        self.requests += request.count;
        match self.gateways.iter().position(|(gateway, _)| *gateway == request.gateway) {
            Some(at) => self.gateways[at].1 += request.count,
            None if self.gateways.len() < GATEWAYS => self.gateways.push((request.gateway, request.count)),
            None => {}
        }
        self.commits += u64::from(request.commit.is_some());
        if let Some(Commit::Spanning(primary)) = request.commit {
            // A copy, because the key may be a view of a large request.
            let (at, primary) = (self.spanning as usize % PRIMARIES, Bytes::copy_from_slice(primary));
            match self.primaries.get_mut(at) {
                Some(old) => *old = primary,
                None => self.primaries.push(primary),
            }
            self.spanning += 1;
        }
    }

    fn affinity(self, majority: Majority) -> Affinity {
        let leads = |(store, count): &&(StoreId, u64)| match majority {
            Majority::TwoThirds => count * 3 >= self.requests * 2,
            Majority::Relative => self.gateways.iter().all(|(other, theirs)| other == store || count * 3 >= theirs * 4),
        };
        let gateway = self.gateways.iter().find(leads);
        let mostly_span = self.primaries.len() == PRIMARIES && self.spanning * 2 >= self.commits;
        Affinity {
            gateway_store: gateway.map_or(0, |(store, _)| store.0),
            primaries: if mostly_span { self.primaries } else { Vec::new() },
        }
    }
}

impl Tally {
    /// Counts a request. A window decides once it has as many requests as `least_per_s` gives in [`WINDOW`].
    /// True: PD should hear of the affinity now.
    pub fn count(&mut self, now: Instant, request: &Request<'_>, least_per_s: u64) -> bool {
        self.window.add(request);
        let elapsed = now.since(*self.window.since.get_or_insert(now));
        let is_evident = elapsed >= EARLY_WINDOW
            && matches!(self.window.gateways[..], [(_, count)] if count >= least_per_s * EARLY_SECONDS)
            && self.current(now).is_none();
        let has_enough = self.window.requests >= least_per_s * WINDOW.as_secs();
        if elapsed > LONGEST_WINDOW {
            self.window = Window::default();
            return false;
        }
        if !is_evident && (elapsed < WINDOW || !has_enough) {
            return false;
        }
        let window = std::mem::take(&mut self.window);
        // Regions with commits are reported with every heartbeat, so new primary keys are no news.
        let (before, affinity) = (self.current(now).map(|known| known.gateway_store), window.affinity(self.majority));
        let is_news = before != Some(affinity.gateway_store);
        self.decided = Some((now, affinity));
        is_news
    }

    fn current(&self, now: Instant) -> Option<&Affinity> {
        self.decided.as_ref().filter(|(at, _)| now.since(*at) < KEPT_FOR).map(|(_, affinity)| affinity)
    }

    /// For a report of the leader of `term`. What an earlier leadership has counted is dropped: that may have sent the leader away.
    pub fn affinity(&mut self, now: Instant, term: Term) -> Option<Affinity> {
        if self.term.replace(term).is_some_and(|before| before != term) {
            (self.window, self.decided) = Default::default();
        }
        self.current(now).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant(Duration::from_secs(seconds))
    }

    /// One window from second `from` on, with so many requests of the gateways 1, 2, …
    fn window(tally: &mut Tally, from: u64, counts: &[u64]) -> bool {
        let request = |gateway, count| Request { gateway: StoreId(gateway), count, commit: None };
        (1..).zip(counts).for_each(|(gateway, count)| assert!(!tally.count(at(from), &request(gateway, *count), 10)));
        tally.count(at(from + 3), &request(1, 0), 10)
    }

    #[test]
    fn a_gateway_needs_two_thirds_of_enough_requests() {
        let mut tally = Tally::default();
        let gateway = |tally: &mut Tally, second| tally.affinity(at(second), Term(5)).map(|known| known.gateway_store);
        assert!(!window(&mut tally, 0, &[0, 29]));
        assert_eq!(gateway(&mut tally, 3), None);
        assert!(
            tally.count(at(5), &Request { gateway: StoreId(2), count: 1, commit: None }, 10),
            "a slow region takes longer"
        );
        assert!(!window(&mut tally, 6, &[10, 90]), "the same gateway is no news");
        assert!(!window(&mut tally, 9, &[5, 0]));
        assert!(!tally.count(at(22), &Request { gateway: StoreId(1), count: 25, commit: None }, 10));
        assert_eq!(gateway(&mut tally, 68), Some(2), "a trickle changes nothing");
        assert_eq!(gateway(&mut tally, 69), None);
        assert!(window(&mut tally, 70, &[40, 60]));
        assert_eq!(gateway(&mut tally, 73), Some(0));
        assert_eq!(tally.affinity(at(73), Term(7)), None, "another leadership begins anew");
    }

    #[test]
    fn a_relative_majority_needs_a_clear_lead() {
        for (counts, gateway) in [([30, 45, 15], 2), ([40, 45, 15], 0)] {
            let mut tally = Tally { majority: Majority::Relative, ..Tally::default() };
            assert!(window(&mut tally, 0, &counts));
            assert_eq!(tally.affinity(at(3), Term(1)).unwrap().gateway_store, gateway);
        }
    }

    #[test]
    fn a_single_busy_gateway_decides_the_first_affinity_early() {
        let request = |gateway, count| Request { gateway: StoreId(gateway), count, commit: None };
        for (first, count, is_news) in [(2, 149, true), (2, 148, false), (1, 1000, false)] {
            let mut tally = Tally::default();
            assert!(!tally.count(at(0), &request(first, 1), 10));
            assert_eq!(tally.count(at(1), &request(2, count), 10), is_news);
            assert!(
                !(1..3).any(|second| tally.count(at(second), &request(3, 1000), 10)),
                "a change takes a whole window"
            );
        }
    }

    #[test]
    fn primaries_are_reported_when_most_commits_span_regions() {
        let primary = Bytes::from("a");
        for (here, reported) in [(20, PRIMARIES), (21, 0)] {
            let mut tally = Tally::default();
            let commits = (0..20).map(|_| Commit::Spanning(&primary)).chain((0..here).map(|_| Commit::Here));
            for commit in commits {
                tally.count(at(0), &Request { gateway: StoreId(1), count: 1, commit: Some(commit) }, 1);
            }
            tally.count(at(3), &Request { gateway: StoreId(1), count: 1, commit: None }, 1);
            assert_eq!(tally.affinity(at(3), Term(1)).unwrap().primaries.len(), reported);
        }
    }
}
