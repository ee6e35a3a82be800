//! Finds out which SQL gateway uses a region most, or that several share it. This is the region's *affinity*. This
//! module does no I/O.
//!
//! PD moves the region's leader to that gateway (`pd::scheduler::colocate_leader`). Only
//! short requests count, such as point reads and prewrites. Pushed-down scans do not, because they benefit from running
//! on many stores.

use std::time::Duration;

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
/// The share of a region's use with which a gateway attracts the leader.
const ATTRACT_PERCENT: u64 = 66;
/// The share with which a gateway keeps a leader that is on its node. It is lower, so that a share near either limit
/// does not move the leader back and forth.
const KEEP_PERCENT: u64 = 55;
/// If no gateway has this share of [`EARLY_SECONDS`] × `least_per_s` requests, a region without an affinity counts as
/// shared at once.
const SHARED_BELOW_PERCENT: u64 = 50;

/// A short request, such as a point read or a prewrite. These are counted to find the gateway that uses a region most.
pub struct Request {
    /// The store on the node whose SQL gateway sent the request; 0 if unknown.
    pub gateway: StoreId,
    /// How many requests this one counts as. That is 1, except that a request for N timestamps counts as N.
    pub count: u64,
    /// The reads that the gateway's own follower replica has served since its last request.
    pub follower_reads: u32,
    /// Whether the request is a prewrite.
    pub is_commit: bool,
}

/// The use of a region by one gateway, or by all.
#[derive(Default)]
struct Usage {
    requests: u64,
    /// The requests plus the follower reads.
    accesses: u64,
    commits: u64,
}

impl Usage {
    fn add(&mut self, request: &Request) {
        self.requests += request.count;
        self.accesses += request.count + u64::from(request.follower_reads);
        self.commits += u64::from(request.is_commit);
    }

    /// Returns this gateway's share of `total`, in percent.
    ///
    /// Requests alone favour the leader's own gateway, because the others read their followers. So the accesses or the
    /// commits, which do not depend on where the leader is, must confirm the share.
    fn percent_of(&self, total: &Usage) -> u64 {
        let percent = |part: u64, whole: u64| part * 100 / whole.max(1);
        let unbiased = percent(self.accesses, total.accesses).max(percent(self.commits, total.commits));
        percent(self.requests, total.requests).min(unbiased)
    }
}

/// The requests that a region has received in one counting window.
#[derive(Default)]
struct CountingWindow {
    since: Option<Instant>,
    total: Usage,
    gateways: Vec<(StoreId, Usage)>,
}

/// The result of a counting window.
#[derive(Clone, Copy, PartialEq)]
enum Finding {
    /// This gateway attracts the leader.
    ClearMajority(StoreId),
    /// This gateway keeps the leader if it has it.
    NarrowMajority(StoreId),
    SharedUse,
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
    last_finding: Option<(Instant, Finding)>,
    term: Option<Term>,
}

impl CountingWindow {
    fn add(&mut self, request: &Request) {
        self.total.add(request);
        if self.gateways.len() < GATEWAYS && self.gateways.iter().all(|(store, _)| *store != request.gateway) {
            self.gateways.push((request.gateway, Usage::default()));
        }
        if let Some((_, usage)) = self.gateways.iter_mut().find(|(store, _)| *store == request.gateway) {
            usage.add(request);
        }
    }

    /// Returns whether the result is clear before the window has its full length or number of requests.
    fn is_evident(&self, elapsed: Duration, least: u64) -> bool {
        match &self.gateways[..] {
            [_] => elapsed >= EARLY_WINDOW && self.total.accesses >= least,
            gateways => {
                elapsed >= WINDOW
                    && self.total.requests >= least
                    && gateways.iter().all(|(_, usage)| usage.percent_of(&self.total) < SHARED_BELOW_PERCENT)
            }
        }
    }

    fn finding(&self, majority: Majority) -> Finding {
        let Some((store, usage)) = self.gateways.iter().max_by_key(|(_, usage)| usage.requests) else {
            return Finding::SharedUse;
        };

        let is_ahead =
            self.gateways.iter().all(|(other, rival)| other == store || usage.requests * 3 >= rival.requests * 4);
        let percent = usage.percent_of(&self.total);
        match majority {
            Majority::Relative if is_ahead => Finding::ClearMajority(*store),
            Majority::TwoThirds if percent >= ATTRACT_PERCENT => Finding::ClearMajority(*store),
            Majority::TwoThirds if percent >= KEEP_PERCENT => Finding::NarrowMajority(*store),
            _ => Finding::SharedUse,
        }
    }
}

impl AffinityCounter {
    /// Counts a request to the region. At the end of a counting window with at least `least_per_s` × `WINDOW` requests,
    /// it decides which SQL gateway uses the region most. Returns `true` if the finding has changed.
    pub fn count(&mut self, now: Instant, request: &Request, least_per_s: u64) -> bool {
        self.window.add(request);
        let elapsed = now.since(*self.window.since.get_or_insert(now));
        let is_evident = self.current(now).is_none() && self.window.is_evident(elapsed, least_per_s * EARLY_SECONDS);

        // Timestamp requests are exempt: their minimum rate already gives a large sample.
        let is_contested = self.window.gateways.len() > 1 && matches!(self.majority, Majority::TwoThirds);
        let (sampled, longest) =
            if is_contested { (CONTESTED_WINDOW, CONTESTED_WINDOW) } else { (WINDOW, LONGEST_WINDOW) };
        let has_enough = self.window.total.requests >= least_per_s * sampled.as_secs();

        if elapsed > longest {
            self.window = CountingWindow::default();
            return false;
        }
        if !is_evident && (elapsed < WINDOW || !has_enough) {
            return false;
        }

        let finding = std::mem::take(&mut self.window).finding(self.majority);
        let has_changed = self.current(now) != Some(finding);
        self.last_finding = Some((now, finding));
        has_changed
    }

    fn current(&self, now: Instant) -> Option<Finding> {
        self.last_finding.filter(|(at, _)| now.since(*at) < KEPT_FOR).map(|(_, finding)| finding)
    }

    /// Returns the affinity of the region, which the store `leader` leads, to be reported to PD. Counting starts over
    /// when the leader's `term` changes, because PD may already have acted on the old counts.
    pub fn affinity(&mut self, now: Instant, leader: StoreId, term: Term) -> Option<Affinity> {
        if self.term.replace(term).is_some_and(|before| before != term) {
            (self.window, self.last_finding) = Default::default();
        }
        let gateway_store = match self.current(now)? {
            Finding::ClearMajority(store) => store.0,
            Finding::NarrowMajority(store) if store == leader => store.0,
            _ => 0,
        };
        Some(Affinity { gateway_store })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant(Duration::from_secs(seconds))
    }

    fn request(gateway: u64, count: u64) -> Request {
        Request { gateway: StoreId(gateway), count, follower_reads: 0, is_commit: false }
    }

    /// Simulates one counting window that starts at second `from`, in which gateway 1 sends `counts[0]` requests,
    /// gateway 2 sends `counts[1]`, and so on. Returns whether the region's main gateway has changed.
    fn window(tally: &mut AffinityCounter, from: u64, counts: &[u64]) -> bool {
        let senders = Vec::from_iter((1..).zip(counts).filter(|(_, count)| **count > 0));
        senders.iter().for_each(|(gateway, count)| assert!(!tally.count(at(from), &request(*gateway, **count), 10)));
        tally.count(at(from + 3), &request(senders[0].0, 0), 10)
    }

    #[test]
    fn a_gateway_needs_two_thirds_of_enough_requests() {
        let mut counter = AffinityCounter::default();
        let gateway = |counter: &mut AffinityCounter, second| {
            counter.affinity(at(second), StoreId(1), Term(5)).map(|affinity| affinity.gateway_store)
        };

        assert!(!window(&mut counter, 0, &[0, 29]));
        assert_eq!(gateway(&mut counter, 3), None);
        assert!(counter.count(at(5), &request(2, 1), 10), "a slow region takes longer");
        assert!(!window(&mut counter, 6, &[100, 900]), "the same gateway is no news");
        assert!(!window(&mut counter, 9, &[5, 0]));
        assert!(!counter.count(at(22), &request(1, 25), 10));
        assert_eq!(gateway(&mut counter, 68), Some(2), "a trickle changes nothing");
        assert_eq!(gateway(&mut counter, 69), None);

        assert!(window(&mut counter, 70, &[400, 600]));
        assert_eq!(gateway(&mut counter, 73), Some(0));
        assert_eq!(counter.affinity(at(73), StoreId(1), Term(7)), None, "another leadership begins anew");
    }

    #[test]
    fn a_chance_majority_in_a_small_sample_decides_nothing() {
        let mut tally = AffinityCounter::default();
        // Two gateways take turns in sending most of the requests.
        for second in (0..21).step_by(3) {
            assert!(!window(&mut tally, second, if second % 2 == 0 { &[50, 10] } else { &[10, 50] }));
        }
        assert!(tally.count(at(21), &request(2, 30), 10));
        assert_eq!(tally.affinity(at(21), StoreId(1), Term(1)).unwrap().gateway_store, 0, "neither is the main user");
    }

    #[test]
    fn a_relative_majority_needs_a_clear_lead() {
        for (counts, gateway) in [([30, 45, 15], 2), ([40, 45, 15], 0)] {
            let mut tally = AffinityCounter { majority: Majority::Relative, ..AffinityCounter::default() };
            assert!(window(&mut tally, 0, &counts));
            assert_eq!(tally.affinity(at(3), StoreId(1), Term(1)).unwrap().gateway_store, gateway);
        }
    }

    #[test]
    fn a_single_busy_gateway_decides_the_first_affinity_early() {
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
    fn follower_reads_speed_up_only_a_single_gateway() {
        for (first, is_news) in [(2, true), (1, false)] {
            let mut tally = AffinityCounter::default();
            assert!(!tally.count(at(0), &request(first, 1), 10));
            assert_eq!(tally.count(at(1), &Request { follower_reads: 1000, ..request(2, 1) }, 10), is_news);
        }
    }

    #[test]
    fn a_narrow_majority_keeps_a_leader_and_attracts_none() {
        // The last sample is small, but enough to tell that the region is shared.
        for (counts, gateway) in [([600, 300, 100], 1), ([300, 600, 100], 0), ([500, 300, 200], 0), ([60, 50, 40], 0)] {
            let mut tally = AffinityCounter::default();
            assert!(window(&mut tally, 0, &counts));
            assert_eq!(tally.affinity(at(3), StoreId(1), Term(1)).unwrap().gateway_store, gateway);
        }
    }

    #[test]
    fn local_reads_win_a_majority_only_for_the_main_writer() {
        for (is_commit, gateway) in [(true, 0), (false, 1)] {
            let mut tally = AffinityCounter::default();
            for remote in [2, 3] {
                tally.count(at(0), &Request { follower_reads: 900, is_commit, ..request(remote, 100) }, 10);
            }
            assert!(tally.count(at(3), &Request { is_commit: true, ..request(1, 1000) }, 10));
            assert_eq!(tally.affinity(at(3), StoreId(1), Term(1)).unwrap().gateway_store, gateway);
        }
    }
}
