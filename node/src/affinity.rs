//! Finds out which SQL gateway uses a region most, and which other regions its transactions also write. Together this
//! is the region's *affinity*. This module does no I/O.
//!
//! PD moves the region's leader near that gateway or those regions (`pd::scheduler::colocate_leader`). Only short
//! requests count, such as point reads and prewrites. Pushed-down scans do not, because they benefit from running on
//! many stores.

use std::time::Duration;

use bytes::Bytes;
use proto::{StoreId, Term, wire::Affinity};
use raftstore::Instant;

/// The minimum time for which a region's requests are counted before its affinity (its main gateway) is decided.
const WINDOW: Duration = Duration::from_secs(3);
/// The maximum length of a window for counting a region's requests. A window that still has too few requests by then is
/// discarded.
const LONGEST_WINDOW: Duration = Duration::from_secs(12);
/// The maximum length of a counting window if several gateways use the region. The window then needs this many seconds
/// × `least_per_s` requests: in a smaller sample any gateway may have a majority by chance, and the region's leader
/// would move back and forth.
const CONTESTED_WINDOW: Duration = Duration::from_secs(45);
/// The time after which a busy region's main SQL gateway can be chosen early, without waiting for a full `WINDOW`. This
/// applies only if the region has no main gateway yet, and a single gateway has sent all its requests. That gateway
/// must have sent at least [`EARLY_SECONDS`] × `least_per_s` requests.
const EARLY_WINDOW: Duration = Duration::from_millis(250);
const EARLY_SECONDS: u64 = 15;
/// How long the finding that a SQL gateway is a region's main user stays valid. Each newer finding restarts this time.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// The maximum number of SQL gateways whose requests to one region are counted separately. If more gateways use the
/// region, it is unlikely to have one main user anyway.
const GATEWAYS: usize = 32;
/// The number of recent multi-region transactions that a region reports to PD, so that PD can find the regions that
/// commit together. A transaction is reported as its primary key (as in Percolator).
const PRIMARIES: usize = 12;

/// A short request, such as a point read or a prewrite. These are counted to find the gateway that uses a region most.
pub struct Request<'a> {
    /// The store on the node whose SQL gateway sent the request; 0 if unknown.
    pub gateway: StoreId,
    /// How many requests this one counts as. That is 1, except that a request for N timestamps counts as N.
    pub count: u64,
    /// The commit that the request is part of, if any.
    pub commit: Option<Commit<'a>>,
}

/// A prewrite, classified by whether its commit involves other regions.
pub enum Commit<'a> {
    /// All keys of the commit are in this region.
    Here,
    /// The commit also writes other regions. The field is the key of the transaction's primary lock.
    Spanning(&'a Bytes),
}

/// The requests that a region has received in one counting window.
#[derive(Default)]
struct CountingWindow {
    since: Option<Instant>,
    requests: u64,
    gateways: Vec<(StoreId, u64)>,
    /// The reads that the gateways' own follower replicas have served.
    follower_reads: u64,
    commits: u64,
    multi_region_commits: u64,
    /// The primary lock keys of the latest commits that also wrote other regions.
    primaries: Vec<Bytes>,
}

/// The share of a region's requests that a gateway must send to attract the region's leader.
#[derive(Clone, Copy, Default)]
pub enum Majority {
    /// A SQL gateway is the region's main user if it sends two thirds of all the region's requests.
    #[default]
    TwoThirds,
    /// A SQL gateway is the main user if it sends a third more requests than any other gateway. This weaker rule is
    /// used for timestamp requests. Their counts are less clear-cut, because a node also requests timestamps for the
    /// commits of other nodes' gateways.
    Relative,
}

/// Counts one region's short requests (such as point reads) by SQL gateway, to find the gateway that uses the region
/// most. The counts start over with each leadership term.
#[derive(Default)]
pub struct AffinityCounter {
    /// The rule that decides which gateway, if any, counts as the region's main user.
    pub majority: Majority,
    window: CountingWindow,
    last_affinity: Option<(Instant, Affinity)>,
    term: Option<Term>,
}

impl CountingWindow {
    fn add(&mut self, request: &Request<'_>) {
        self.requests += request.count;
        match self.gateways.iter().position(|(gateway, _)| *gateway == request.gateway) {
            Some(at) => self.gateways[at].1 += request.count,
            None if self.gateways.len() < GATEWAYS => self.gateways.push((request.gateway, request.count)),
            None => {}
        }
        self.commits += u64::from(request.commit.is_some());
        if let Some(Commit::Spanning(primary)) = request.commit {
            // Copy the key, which may be a slice that keeps a large request alive.
            let (at, primary) = (self.multi_region_commits as usize % PRIMARIES, Bytes::copy_from_slice(primary));
            match self.primaries.get_mut(at) {
                Some(old) => *old = primary,
                None => self.primaries.push(primary),
            }
            self.multi_region_commits += 1;
        }
    }

    fn affinity(self, majority: Majority) -> Affinity {
        let leads = |(store, count): &&(StoreId, u64)| match majority {
            Majority::TwoThirds => count * 3 >= self.requests * 2,
            Majority::Relative => {
                self.gateways.iter().all(|(other, other_count)| other == store || count * 3 >= other_count * 4)
            }
        };
        let gateway = self.gateways.iter().find(leads);
        let mostly_span = self.primaries.len() == PRIMARIES && self.multi_region_commits * 2 >= self.commits;
        Affinity {
            gateway_store: gateway.map_or(0, |(store, _)| store.0),
            primaries: if mostly_span { self.primaries } else { Vec::new() },
        }
    }
}

impl AffinityCounter {
    /// Counts reads that a gateway's own follower replica has served. They show that the region's only gateway is busy,
    /// but win no majority: a gateway that needs the leader gains more from having it near.
    pub fn add_follower_reads(&mut self, count: u32) {
        self.window.follower_reads += u64::from(count);
    }

    /// Counts a request to the region. At the end of a counting window with at least `least_per_s` × `WINDOW` requests,
    /// it decides which SQL gateway uses the region most. Returns `true` if that gateway has changed.
    pub fn count(&mut self, now: Instant, request: &Request<'_>, least_per_s: u64) -> bool {
        self.window.add(request);
        let elapsed = now.since(*self.window.since.get_or_insert(now));
        let least = (least_per_s * EARLY_SECONDS).saturating_sub(self.window.follower_reads);
        let is_evident = elapsed >= EARLY_WINDOW
            && matches!(self.window.gateways[..], [(_, count)] if count >= least)
            && self.current(now).is_none();
        // Timestamp requests are exempt: their minimum rate already gives a large sample.
        let is_contested = self.window.gateways.len() > 1 && matches!(self.majority, Majority::TwoThirds);
        let (sampled, longest) =
            if is_contested { (CONTESTED_WINDOW, CONTESTED_WINDOW) } else { (WINDOW, LONGEST_WINDOW) };
        let has_enough = self.window.requests >= least_per_s * sampled.as_secs();
        if elapsed > longest {
            self.window = CountingWindow::default();
            return false;
        }
        if !is_evident && (elapsed < WINDOW || !has_enough) {
            return false;
        }
        let window = std::mem::take(&mut self.window);
        // Report to PD at once only if a different SQL gateway has become the region's main user. The rest of the
        // affinity data can wait for the next periodic heartbeat.
        let (before, affinity) =
            (self.current(now).map(|current| current.gateway_store), window.affinity(self.majority));
        let is_news = before != Some(affinity.gateway_store);
        self.last_affinity = Some((now, affinity));
        is_news
    }

    fn current(&self, now: Instant) -> Option<&Affinity> {
        self.last_affinity.as_ref().filter(|(at, _)| now.since(*at) < KEPT_FOR).map(|(_, affinity)| affinity)
    }

    /// Returns the SQL gateway that uses the region most and a sample of the region's commits, to be reported to PD.
    /// Counting starts over when the leader's `term` changes, because PD may already have acted on the old counts.
    pub fn affinity(&mut self, now: Instant, term: Term) -> Option<Affinity> {
        if self.term.replace(term).is_some_and(|before| before != term) {
            (self.window, self.last_affinity) = Default::default();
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

    /// Simulates one counting window that starts at second `from`, in which gateway 1 sends `counts[0]` requests,
    /// gateway 2 sends `counts[1]`, and so on. Returns whether the region's main gateway has changed.
    fn window(tally: &mut AffinityCounter, from: u64, counts: &[u64]) -> bool {
        let request = |gateway, count| Request { gateway: StoreId(gateway), count, commit: None };
        let senders = Vec::from_iter((1..).zip(counts).filter(|(_, count)| **count > 0));
        senders.iter().for_each(|(gateway, count)| assert!(!tally.count(at(from), &request(*gateway, **count), 10)));
        tally.count(at(from + 3), &request(senders[0].0, 0), 10)
    }

    #[test]
    fn a_gateway_needs_two_thirds_of_enough_requests() {
        let mut tally = AffinityCounter::default();
        let gateway = |tally: &mut AffinityCounter, second| {
            tally.affinity(at(second), Term(5)).map(|affinity| affinity.gateway_store)
        };
        assert!(!window(&mut tally, 0, &[0, 29]));
        assert_eq!(gateway(&mut tally, 3), None);
        assert!(
            tally.count(at(5), &Request { gateway: StoreId(2), count: 1, commit: None }, 10),
            "a slow region takes longer"
        );
        assert!(!window(&mut tally, 6, &[100, 900]), "the same gateway is no news");
        assert!(!window(&mut tally, 9, &[5, 0]));
        assert!(!tally.count(at(22), &Request { gateway: StoreId(1), count: 25, commit: None }, 10));
        assert_eq!(gateway(&mut tally, 68), Some(2), "a trickle changes nothing");
        assert_eq!(gateway(&mut tally, 69), None);
        assert!(window(&mut tally, 70, &[400, 600]));
        assert_eq!(gateway(&mut tally, 73), Some(0));
        assert_eq!(tally.affinity(at(73), Term(7)), None, "another leadership begins anew");
    }

    #[test]
    fn a_chance_majority_in_a_small_sample_decides_nothing() {
        let mut tally = AffinityCounter::default();
        // Two gateways take turns in sending most of the requests.
        for second in (0..21).step_by(3) {
            assert!(!window(&mut tally, second, if second % 2 == 0 { &[50, 10] } else { &[10, 50] }));
        }
        assert!(tally.count(at(21), &Request { gateway: StoreId(2), count: 30, commit: None }, 10));
        assert_eq!(tally.affinity(at(21), Term(1)).unwrap().gateway_store, 0, "neither is the main user");
    }

    #[test]
    fn a_relative_majority_needs_a_clear_lead() {
        for (counts, gateway) in [([30, 45, 15], 2), ([40, 45, 15], 0)] {
            let mut tally = AffinityCounter { majority: Majority::Relative, ..AffinityCounter::default() };
            assert!(window(&mut tally, 0, &counts));
            assert_eq!(tally.affinity(at(3), Term(1)).unwrap().gateway_store, gateway);
        }
    }

    #[test]
    fn a_single_busy_gateway_decides_the_first_affinity_early() {
        let request = |gateway, count| Request { gateway: StoreId(gateway), count, commit: None };
        for (first, count, is_news) in [(2, 149, true), (2, 148, false), (1, 1000, false)] {
            let mut tally = AffinityCounter::default();
            assert!(!tally.count(at(0), &request(first, 1), 10));
            assert_eq!(tally.count(at(1), &request(2, count), 10), is_news);
            assert!(
                !(1..3).any(|second| tally.count(at(second), &request(3, 1000), 10)),
                "a change takes a whole window"
            );
        }
    }

    #[test]
    fn follower_reads_count_only_for_the_only_gateway() {
        let request = |gateway| Request { gateway: StoreId(gateway), count: 1, commit: None };
        for (first, is_news) in [(2, true), (1, false)] {
            let mut tally = AffinityCounter::default();
            assert!(!tally.count(at(0), &request(first), 10));
            tally.add_follower_reads(1000);
            assert_eq!(tally.count(at(1), &request(2), 10), is_news);
        }
    }

    #[test]
    fn primaries_are_reported_when_most_commits_span_regions() {
        let primary = Bytes::from("a");
        for (here, reported) in [(20, PRIMARIES), (21, 0)] {
            let mut tally = AffinityCounter::default();
            let commits = (0..20).map(|_| Commit::Spanning(&primary)).chain((0..here).map(|_| Commit::Here));
            for commit in commits {
                tally.count(at(0), &Request { gateway: StoreId(1), count: 1, commit: Some(commit) }, 1);
            }
            tally.count(at(3), &Request { gateway: StoreId(1), count: 1, commit: None }, 1);
            assert_eq!(tally.affinity(at(3), Term(1)).unwrap().primaries.len(), reported);
        }
    }
}
