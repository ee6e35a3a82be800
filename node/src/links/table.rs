//! Rates a node's links from the round trips of its pings, and chooses the route to each peer. Does no I/O.
//!
//! ```text
//!   direct link   fine ─────── down or slow ───────────────────── fine ──────────────────────
//!   route         direct ─────────────────┤ through a relay ───────────────────────┤ direct
//!                              SWITCH_AFTER                       RETURN_AFTER
//! ```
//!
//! In a large cluster, links that work are pinged less often than once a round, because the pings of all nodes grow with
//! the square of their number. A link that has a relay, or whose last ping was slow, is pinged each round. All are
//! while one is silent or a route is about to change.
//!
//! A link is judged only against its detours, never against a fixed limit. So a distant, overloaded or dead peer, which
//! is equally slow for everybody, gets no relay. Lost packets show as slow round trips, because TCP sends them again.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use proto::{StoreId, wire};
use raftstore::Instant;

/// The length of a round of pings.
pub(super) const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// A link is down once a ping has had no answer for this long.
const DOWN_AFTER: Duration = Duration::from_secs(1);
/// The pings that a node aims to send in a round on average, while its links work.
const PINGS_PER_ROUND: usize = 2;
/// The most rounds from one ping of a working link to the next. Peers must find a node dead within [`SWITCH_AFTER`] of
/// each other, or it gets a relay.
const MAX_ROUNDS_PER_PING: usize = 4;
/// The number of round trips whose mean is a link's latency.
const WINDOW: usize = 40;
/// The number of longest round trips that the mean leaves out, so that an outage or a hiccup is not taken for latency.
const OUTLIERS: usize = 2;
/// A route is slow if its latency is above twice that of the best detour, plus this margin for scheduling noise.
const MARGIN: Duration = Duration::from_millis(8);
/// How long a route must look bad before it is replaced. That lets the peers' reports catch up, which are up to two
/// pings old.
const SWITCH_AFTER: Duration = Duration::from_secs(1);
/// How long a direct link must look fine before it replaces a relay that works. Each change breaks the connections.
const RETURN_AFTER: Duration = Duration::from_secs(10);
/// The pause between pings to a store that no node reaches, such as one that was removed.
const ABSENT_PING_INTERVAL: Duration = Duration::from_secs(2);
/// How long a peer must reach PD while this node does not, before this node's leaders move. It gives a relay the time to
/// take effect, and all nodes the time to find a new PD.
const WITHOUT_PD_AFTER: Duration = Duration::from_secs(2);

/// The state of the link from this node to one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkStatus {
    /// The store at the other end.
    pub peer: StoreId,
    /// The mean round trip of the direct link; `None` while it is down.
    pub latency: Option<Duration>,
    /// The store that relays the traffic, because the direct link is down or slow.
    pub relay: Option<StoreId>,
}

#[derive(Default)]
struct Link {
    round_trips: VecDeque<Duration>,
    /// The mean of `round_trips`; `None` before the first answer.
    mean: Option<Duration>,
    last_ping: Option<Instant>,
    is_pinging: bool,
    /// When the first ping since the last answer was sent. An outage thus yields a single long round trip.
    unanswered_since: Option<Instant>,
    /// The latencies of the peer's own direct links that are up, from its last answer.
    peer_latencies: BTreeMap<StoreId, Duration>,
    peer_reaches_pd: bool,
    relay: Option<StoreId>,
    /// Since when another route has looked better than the current one.
    outdated_since: Option<Instant>,
}

impl Link {
    fn latency(&self, now: Instant) -> Option<Duration> {
        self.mean.filter(|_| self.unanswered_since.is_none_or(|since| now.since(since) < DOWN_AFTER))
    }

    /// Returns whether the last round trip was much longer than the link's shortest one.
    fn has_slowed_down(&self) -> bool {
        let last_and_shortest = self.round_trips.back().zip(self.round_trips.iter().min());
        last_and_shortest.is_some_and(|(last, shortest)| *last > 2 * *shortest + MARGIN)
    }

    fn add_round_trip(&mut self, round_trip: Duration) {
        if self.round_trips.len() == WINDOW {
            self.round_trips.pop_front();
        }
        self.round_trips.push_back(round_trip.min(DOWN_AFTER));
        let mut sorted = Vec::from_iter(self.round_trips.iter().copied());
        // A young link counts as fast as its best round trip, because a node's start delays its first pings.
        sorted.resize(WINDOW, sorted.iter().copied().min().unwrap_or_default());
        sorted.sort_unstable();
        self.mean = Some(sorted[..WINDOW - OUTLIERS].iter().sum::<Duration>() / (WINDOW - OUTLIERS) as u32);
    }
}

/// The links from one node to all others.
#[derive(Default)]
pub(super) struct LinkTable {
    links: BTreeMap<StoreId, Link>,
    /// The number of calls of `begin_pings`.
    round: usize,
    reaches_pd: bool,
    /// Since when a peer has reached PD while this node has not.
    without_pd_since: Option<Instant>,
}

impl LinkTable {
    /// Begins a round: sets the list of peers, and returns those to ping now.
    /// The caller passes each outcome to `end_ping`.
    pub(super) fn begin_pings(&mut self, now: Instant, peers: &[StoreId]) -> Vec<StoreId> {
        self.links.retain(|store, _| peers.contains(store));

        self.round += 1;
        let pings_all = self.round.is_multiple_of(self.rounds_per_ping()) || self.needs_latest_reports(now);

        let mut due = Vec::new();
        for peer in peers {
            let is_absent = self.is_absent(now, *peer);
            let link = self.links.entry(*peer).or_default();
            let is_due = match link.last_ping {
                Some(last) if is_absent => now.since(last) >= ABSENT_PING_INTERVAL,
                Some(_) => pings_all || link.has_slowed_down() || link.relay.is_some(),
                None => true,
            };
            if is_due && !link.is_pinging {
                link.is_pinging = true;
                link.last_ping = Some(now);
                link.unanswered_since.get_or_insert(now);
                due.push(*peer);
            }
        }
        due
    }

    /// Returns the number of rounds from one ping of a working link to the next.
    fn rounds_per_ping(&self) -> usize {
        self.links.len().div_ceil(PINGS_PER_ROUND).clamp(1, MAX_ROUNDS_PER_PING)
    }

    /// Returns how much later a node may notice a fault than if it pinged each round.
    fn detection_lag(&self) -> Duration {
        ROUND_INTERVAL * (self.rounds_per_ping() - 1) as u32
    }

    /// Returns whether a route may change soon, which the peers' reports decide.
    fn needs_latest_reports(&self, now: Instant) -> bool {
        self.links.iter().any(|(peer, link)| {
            let is_silent = link.unanswered_since.is_some() && !self.is_absent(now, *peer);
            is_silent || link.outdated_since.is_some()
        })
    }

    /// Returns whether `peer` has long been silent, and no other peer reaches it either.
    fn is_absent(&self, now: Instant, peer: StoreId) -> bool {
        let unanswered_since = self.links.get(&peer).and_then(|link| link.unanswered_since);
        unanswered_since.is_some_and(|since| now.since(since) > RETURN_AFTER) && self.best_detour(now, peer).is_none()
    }

    /// Records the answer to a ping, or that it has failed.
    pub(super) fn end_ping(&mut self, now: Instant, peer: StoreId, answer: Option<wire::PingResponse>) {
        let Some(link) = self.links.get_mut(&peer) else { return };
        link.is_pinging = false;
        let Some(answer) = answer else { return };
        let since = link.unanswered_since.take().unwrap_or(now);
        link.add_round_trip(now.since(since));
        let entry = |link: &wire::LinkLatency| (StoreId(link.store_id), Duration::from_micros(link.latency_us.into()));
        link.peer_latencies = answer.links.iter().map(entry).collect();
        link.peer_reaches_pd = answer.reaches_pd;
    }

    /// Returns this node's answer to a ping.
    pub(super) fn report(&self, now: Instant) -> wire::PingResponse {
        let entry = |(store, link): (&StoreId, &Link)| {
            Some(wire::LinkLatency { store_id: store.0, latency_us: link.latency(now)?.as_micros() as u32 })
        };
        let links = self.links.iter().filter_map(entry).collect();
        wire::PingResponse { links, reaches_pd: self.reaches_pd, ..Default::default() }
    }

    pub(super) fn statuses(&self, now: Instant) -> Vec<LinkStatus> {
        let status =
            |(peer, link): (&StoreId, &Link)| LinkStatus { peer: *peer, latency: link.latency(now), relay: link.relay };
        self.links.iter().map(status).collect()
    }

    /// Returns the latency to `target` through `relay`; `None` if one of the two links is down.
    fn relay_latency(&self, now: Instant, relay: StoreId, target: StoreId) -> Option<Duration> {
        let link = self.links.get(&relay).filter(|_| relay != target)?;
        Some(link.latency(now)? + *link.peer_latencies.get(&target)?)
    }

    fn best_detour(&self, now: Instant, target: StoreId) -> Option<(Duration, StoreId)> {
        self.links.keys().filter_map(|relay| Some((self.relay_latency(now, *relay, target)?, *relay))).min()
    }

    /// Returns the relay that `target` should have, and for how long that must hold before the route changes.
    fn preferred_relay(&self, now: Instant, target: StoreId, link: &Link) -> (Option<StoreId>, Duration) {
        let Some((best, relay)) = self.best_detour(now, target) else { return (None, SWITCH_AFTER) };
        let is_fine = |latency: Option<Duration>| latency.is_some_and(|latency| latency <= 2 * best + MARGIN);
        let relay_is_fine = is_fine(link.relay.and_then(|current| self.relay_latency(now, current, target)));
        match (is_fine(link.latency(now)), relay_is_fine) {
            (true, true) => (None, RETURN_AFTER),
            (true, false) => (None, SWITCH_AFTER),
            (false, true) => (link.relay, SWITCH_AFTER),
            // The target may be slow for everybody, and the relay may have yet to notice.
            (false, false) if link.latency(now).is_some() => (Some(relay), SWITCH_AFTER + self.detection_lag()),
            (false, false) => (Some(relay), SWITCH_AFTER),
        }
    }

    /// Replaces the routes that have been worse than another one for long enough.
    pub(super) fn update_routes(&mut self, now: Instant) {
        let choices = Vec::from_iter(self.links.iter().map(|(target, link)| self.preferred_relay(now, *target, link)));
        for (link, (relay, delay)) in self.links.values_mut().zip(choices) {
            if relay == link.relay || now.since(*link.outdated_since.get_or_insert(now)) >= delay {
                link.relay = relay;
                link.outdated_since = None;
            }
        }
    }

    /// Records whether PD answers this node. Returns whether the node should leave its leaderships to its peers, which
    /// is not so while they cannot reach PD either.
    pub(super) fn update_pd_contact(&mut self, now: Instant, reaches_pd: bool) -> bool {
        self.reaches_pd = reaches_pd;
        let any_peer_reaches_pd = self.links.values().any(|link| link.peer_reaches_pd && link.latency(now).is_some());
        self.without_pd_since = (!reaches_pd && any_peer_reaches_pd).then(|| self.without_pd_since.unwrap_or(now));
        self.without_pd_since.is_some_and(|since| now.since(since) >= WITHOUT_PD_AFTER + self.detection_lag())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_MS: u64 = 200;

    /// The tables of all nodes, which are numbered from 0 like their stores.
    struct Mesh {
        tables: Vec<LinkTable>,
        now_ms: u64,
    }

    fn at(ms: u64) -> Instant {
        Instant(Duration::from_millis(ms))
    }

    impl Mesh {
        fn new(nodes: usize) -> Mesh {
            let mut mesh = Mesh { tables: (0..nodes).map(|_| LinkTable::default()).collect(), now_ms: 0 };
            mesh.run(10_000, |_, _| Some(1));
            mesh
        }

        /// Runs for `ms`, and returns the number of route changes. `round_trip_ms` gets the two ends of a link, the lower
        /// one first, and the round's number. It returns `None` for a lost ping.
        fn run(&mut self, ms: u64, round_trip_ms: impl Fn((u64, u64), u64) -> Option<u64>) -> usize {
            let nodes = self.tables.len() as u64;
            let mut changes = 0;
            for _ in 0..ms / ROUND_MS {
                self.now_ms += ROUND_MS;
                let now = at(self.now_ms);

                let before = self.relays();
                let reports = Vec::from_iter(self.tables.iter().map(|table| table.report(now)));
                for (node, table) in (0..nodes).zip(&mut self.tables) {
                    table.update_routes(now);
                    let peers = Vec::from_iter((0..nodes).filter(|peer| *peer != node).map(StoreId));
                    for peer in table.begin_pings(now, &peers) {
                        let round_trip = round_trip_ms((node.min(peer.0), node.max(peer.0)), self.now_ms / ROUND_MS);
                        let answer = round_trip.map(|_| reports[peer.0 as usize].clone());
                        table.end_ping(at(self.now_ms + round_trip.unwrap_or(0)), peer, answer);
                    }
                }

                changes += usize::from(self.relays() != before);
            }
            changes
        }

        /// Returns (source, target, relay) for each route that is not direct.
        fn relays(&self) -> Vec<(u64, u64, u64)> {
            let of_node = |(node, table): (u64, &LinkTable)| {
                let statuses = table.statuses(at(self.now_ms)).into_iter();
                statuses.filter_map(move |status| Some((node, status.peer.0, status.relay?.0)))
            };
            (0..).zip(&self.tables).flat_map(of_node).collect()
        }
    }

    #[test]
    fn a_cut_link_is_relayed_until_it_has_worked_for_a_while() {
        let mut mesh = Mesh::new(3);
        let cut = |link, _| (link != (0, 1)).then_some(1);
        mesh.run(2_400, cut);
        assert_eq!(mesh.relays(), [(0, 1, 2), (1, 0, 2)]);

        assert_eq!(mesh.run(60_000, cut) + mesh.run(9_000, |_, _| Some(1)), 0);
        mesh.run(2_000, |_, _| Some(1));
        assert_eq!(mesh.relays(), []);
    }

    #[test]
    fn slow_and_lossy_links_are_relayed_without_flapping() {
        type Latency = fn((u64, u64), u64) -> Option<u64>;
        let slow: Latency = |link, _| Some(if link == (1, 2) { 50 } else { 1 });
        let lossy: Latency = |link, round| Some(if link == (1, 2) && round.is_multiple_of(5) { 200 } else { 1 });
        for fault in [slow, lossy] {
            let mut mesh = Mesh::new(3);
            mesh.run(7_000, fault);
            assert_eq!(mesh.relays(), [(1, 2, 0), (2, 1, 0)]);
            assert_eq!(mesh.run(60_000, fault), 0);
        }
    }

    #[test]
    fn a_dead_or_distant_node_and_a_hiccup_change_no_route() {
        let mut mesh = Mesh::new(3);
        assert_eq!(mesh.run(60_000, |link, _| (link.0 != 0).then_some(1)), 0);
        assert_eq!(mesh.run(20_000, |_, _| Some(1)), 0);
        assert_eq!(mesh.run(1_200, |link, _| (link != (0, 1)).then_some(1)) + mesh.run(20_000, |_, _| Some(1)), 0);
        assert_eq!(mesh.run(60_000, |link, _| Some(if link.0 == 0 { 150 } else { 1 })), 0);
    }

    #[test]
    fn a_large_cluster_pings_less_often_and_still_finds_each_fault() {
        let mut mesh = Mesh::new(9);
        let pings = std::cell::Cell::new(0);
        mesh.run(8_000, |_, _| {
            pings.set(pings.get() + 1);
            Some(1)
        });
        assert_eq!(pings.get(), 9 * PINGS_PER_ROUND * 40);

        type Latency = fn((u64, u64), u64) -> Option<u64>;
        let cut: Latency = |link, _| (link != (1, 2)).then_some(1);
        let slow: Latency = |link, _| Some(if link == (1, 2) { 50 } else { 1 });
        let lossy: Latency = |link, round| Some(if link == (1, 2) && round.is_multiple_of(5) { 200 } else { 1 });
        for (fault, ms) in [(cut, 3_200), (slow, 5_000), (lossy, 25_000)] {
            let mut mesh = Mesh::new(9);
            mesh.run(ms, fault);
            assert_eq!(mesh.relays(), [(1, 2, 0), (2, 1, 0)]);
            assert_eq!(mesh.run(60_000, fault), 0);
        }
    }

    #[test]
    fn a_dead_or_slow_node_gets_no_relay_from_peers_that_ping_in_different_rounds() {
        for round_trip_ms in [None, Some(150)] {
            let mut mesh = Mesh::new(9);
            for (node, table) in mesh.tables.iter_mut().enumerate() {
                table.round += node;
            }
            assert_eq!(mesh.run(20_000, |link, _| if link.0 == 0 { round_trip_ms } else { Some(1) }), 0);
        }
    }

    #[test]
    fn a_relay_that_fails_is_replaced() {
        let mut mesh = Mesh::new(4);
        mesh.run(3_000, |link, _| (link != (0, 1)).then_some(1));
        assert_eq!(mesh.relays(), [(0, 1, 2), (1, 0, 2)]);

        mesh.run(3_000, |link, _| (link != (0, 1) && link.0 != 2 && link.1 != 2).then_some(1));
        assert_eq!(mesh.relays(), [(0, 1, 3), (1, 0, 3)]);

        mesh.run(3_000, |link, _| (link != (0, 3)).then_some(1));
        assert!(mesh.relays().iter().all(|(source, target, _)| source + target == 3), "{:?}", mesh.relays());
    }

    #[test]
    fn a_node_without_pd_gives_way_only_to_a_peer_with_it() {
        let mut mesh = Mesh::new(2);
        let mut gives_way = |peer_reaches_pd, reaches_pd, ms| {
            mesh.tables[1].update_pd_contact(at(mesh.now_ms), peer_reaches_pd);
            mesh.run(ms, |_, _| Some(1));
            mesh.tables[0].update_pd_contact(at(mesh.now_ms), reaches_pd)
        };

        assert!(!gives_way(false, false, 10_000) && !gives_way(false, false, 10_000));
        assert!(!gives_way(true, false, 1_000) && !gives_way(true, false, 1_000));
        assert!(gives_way(true, false, 1_000));
        assert!(!gives_way(true, true, 200));
    }
}
