//! Evens out the numbers of sessions, so that a node that is new or has returned gets a share of the old ones.
//!
//! Each node decides for itself. Now and then it asks the others for their numbers, and if it has far more than one of
//! them, it publishes a [`BalancePlan`]. Each of its sessions that has an entry then draws a host from the plan, or
//! none. Busy and idle sessions have the same chance, because only the busy ones carry load.
//!
//! A node sheds only what it has above the mean, and each host gets a part of that in proportion to what it lacks. So
//! nodes that shed at once hardly overfill a host, although they know nothing of each other's plans.
//!
//! A move that fails can hold its session up for seconds, for example if the entry cannot reach the host. So the first
//! failure withdraws the host's share, and the host gets its next one after a pause that doubles each time.

use std::{
    collections::BTreeMap,
    f64::consts::GOLDEN_RATIO,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use kv::Clock;
use platform::clock::SystemClock;
use uuid::Uuid;

use crate::SqlListener;

/// Two nodes may differ by this many sessions, or by this share of the mean if that is more.
const TOLERATED_SESSIONS: u32 = 4;
const TOLERATED_SHARE: f64 = 0.25;
/// A host gets sessions once it has been ready at this many looks in a row, so that one that keeps crashing gets none.
const STEADY_LOOKS: u32 = 3;
/// The most looks for which a host is passed over after failed moves.
const PAUSE_LOOKS_MAX: u32 = 360;

/// The part of a node's sessions that is to move to one host.
#[derive(Debug)]
pub(crate) struct HostShare {
    /// The gRPC address of the host.
    pub address: String,
    fraction: f64,
    /// All shares of a host have the same flag until a look finds it set, because a move can outlast its plan.
    has_failed: Arc<AtomicBool>,
}

impl HostShare {
    /// Returns whether a move has failed, so that no further session is to try.
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Withdraws the share, because a move to its host has failed. Returns whether that was the first to fail.
    pub fn fail(&self) -> bool {
        !self.has_failed.swap(true, Ordering::Relaxed)
    }
}

/// The shares of a node's sessions that are to move to other hosts. They add up to less than all.
#[derive(Debug)]
pub(super) struct BalancePlan {
    shares: Vec<Arc<HostShare>>,
    draws: AtomicU32,
}

impl BalancePlan {
    /// Returns the share to which one more session belongs, if any.
    pub fn draw(&self) -> Option<&Arc<HostShare>> {
        // These multiples fill the unit interval evenly, so that even a few sessions keep the shares.
        let position = (f64::from(self.draws.fetch_add(1, Ordering::Relaxed)) * GOLDEN_RATIO).fract();
        let mut end = 0.0;
        self.shares.iter().find(|share| {
            end += share.fraction;
            position < end
        })
    }
}

/// What a node remembers of a host that has been ready at each look since some time.
struct CandidateHost {
    /// The number of looks that must still pass before it gets a share.
    looks_left: u32,
    /// The length of its last wait, which each failure doubles.
    pause_looks: u32,
    has_failed: Arc<AtomicBool>,
}

/// What a node remembers of its looks at the others.
#[derive(Default)]
struct SessionBalancer {
    /// Where the last plan's draws began. Plans that began alike would all draw the same sessions and hosts.
    first_draw: u32,
    candidates: BTreeMap<String, CandidateHost>,
}

impl SessionBalancer {
    /// Takes the numbers of sessions of this node and of all ready hosts. Returns `None` if they are even enough.
    fn plan(&mut self, own_sessions: u32, mut hosts: BTreeMap<String, u32>) -> Option<BalancePlan> {
        self.keep_steady(&mut hosts);

        let own = f64::from(own_sessions);
        let mean = (own + hosts.values().copied().map(f64::from).sum::<f64>()) / (hosts.len() + 1) as f64;
        let tolerance = (mean * TOLERATED_SHARE).max(f64::from(TOLERATED_SESSIONS));
        if own <= mean || own <= f64::from(*hosts.values().min()?) + tolerance {
            return None;
        }

        hosts.retain(|_, sessions| f64::from(*sessions) < mean);
        let total_lack: f64 = hosts.values().map(|sessions| mean - f64::from(*sessions)).sum();
        let shares = Vec::from_iter(hosts.into_iter().map(|(address, sessions)| {
            let fraction = (own - mean) / own * (mean - f64::from(sessions)) / total_lack;
            Arc::new(HostShare { has_failed: Arc::clone(&self.candidates[&address].has_failed), address, fraction })
        }));
        self.first_draw = self.first_draw.wrapping_add(1);
        Some(BalancePlan { shares, draws: AtomicU32::new(self.first_draw) })
    }

    /// Counts a look, and removes the ready `hosts` that must still wait.
    fn keep_steady(&mut self, hosts: &mut BTreeMap<String, u32>) {
        self.candidates.retain(|address, _| hosts.contains_key(address));
        for candidate in self.candidates.values_mut() {
            if candidate.has_failed.load(Ordering::Relaxed) {
                candidate.has_failed = Arc::default();
                candidate.pause_looks = PAUSE_LOOKS_MAX.min(2 * candidate.pause_looks);
                candidate.looks_left = candidate.pause_looks;
            }
        }

        hosts.retain(|address, _| {
            let newcomer =
                CandidateHost { looks_left: STEADY_LOOKS, pause_looks: STEADY_LOOKS, has_failed: Arc::default() };
            let candidate = self.candidates.entry(address.clone()).or_insert(newcomer);
            candidate.looks_left = candidate.looks_left.saturating_sub(1);
            candidate.looks_left == 0
        });
    }
}

impl SqlListener {
    /// Compares this node's number of sessions with the others' once in each `interval`, and lets a surplus move. Never
    /// completes.
    pub async fn balance_sessions(self: Arc<Self>, interval: Duration) {
        let mut balancer = SessionBalancer { first_draw: Uuid::new_v4().as_fields().0, ..SessionBalancer::default() };
        loop {
            SystemClock.sleep(interval).await;
            let may_shed = self.relay.plans.receiver_count() > 0 && self.open_sessions() as u32 > TOLERATED_SESSIONS;
            let hosts = if may_shed { self.sessions_of_ready_hosts().await } else { BTreeMap::new() };
            let plan = balancer.plan(self.open_sessions() as u32, hosts);
            tracing::debug!(?plan, "the sessions of the nodes were compared");

            // A change wakes all sessions, and replaces what they have drawn before.
            if plan.is_some() || self.relay.plans.borrow().is_some() {
                self.relay.plans.send_replace(plan);
            }
        }
    }

    async fn sessions_of_ready_hosts(&self) -> BTreeMap<String, u32> {
        let Some(network) = self.relay.network.get() else { return BTreeMap::new() };
        let addresses = network.peers.other_members();
        let answers = join_all(addresses.iter().map(|address| network.hosts.ping_once(address))).await;

        let statuses = addresses.into_iter().zip(answers).filter_map(|(address, answer)| Some((address, answer.ok()?)));
        let ready = statuses.filter(|(_, status)| status.obstacle.is_none());
        ready.map(|(address, status)| (address, status.sessions)).collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    /// Lets all nodes look at once, and moves the sessions that draw a host. Returns the number of moves.
    fn look(balancers: &mut [SessionBalancer], sessions: &mut [u32]) -> u32 {
        let before = sessions.to_vec();
        let mut moves = 0;
        for (node, balancer) in balancers.iter_mut().enumerate() {
            let others = before.iter().enumerate().filter(|(other, _)| *other != node);
            let plan = balancer.plan(before[node], others.map(|(other, count)| (other.to_string(), *count)).collect());
            for share in (0..before[node]).filter_map(|_| plan.as_ref()?.draw()) {
                sessions[node] -= 1;
                sessions[share.address.parse::<usize>().unwrap()] += 1;
                moves += 1;
            }
        }
        moves
    }

    /// Returns the number of moves at each of ten looks.
    fn settle(sessions: &mut [u32]) -> [u32; 10] {
        let mut balancers = Vec::from_iter(sessions.iter().map(|_| SessionBalancer::default()));
        std::array::from_fn(|_| look(&mut balancers, sessions))
    }

    #[test]
    fn a_returned_node_gets_its_share_at_the_third_look() {
        let mut sessions = [600, 600, 0];
        let moves = settle(&mut sessions);
        assert!(matches!(moves, [0, 0, 396..=404, 0, 0, 0, 0, 0, 0, 0]), "{moves:?}");
        assert!(sessions.iter().all(|count| count.abs_diff(400) <= 4), "{sessions:?}");
    }

    #[test]
    fn small_differences_move_nothing() {
        for mut sessions in [[4, 0, 0], [9, 5, 7], [330, 270, 300]] {
            assert_eq!(settle(&mut sessions), [0; 10]);
        }
    }

    #[test]
    fn a_host_that_keeps_failing_gets_nothing() {
        let mut balancer = SessionBalancer::default();
        for look in 0..20_u32 {
            let ready_hosts = (!look.is_multiple_of(STEADY_LOOKS)).then(|| ("flapping".to_owned(), 0));
            assert!(balancer.plan(100, BTreeMap::from_iter(ready_hosts)).is_none());
        }
    }

    #[test]
    fn a_host_to_which_moves_fail_is_tried_ever_more_rarely() {
        let mut balancer = SessionBalancer::default();
        let attempts = (1..=100).filter(|_| {
            let plan = balancer.plan(100, BTreeMap::from([("unreachable".to_owned(), 0)]));
            plan.is_some_and(|plan| plan.shares[0].fail())
        });
        assert_eq!(Vec::from_iter(attempts), [3, 9, 21, 45, 93]);
    }

    #[test]
    fn a_move_that_fails_after_the_next_look_counts_too() {
        let mut balancer = SessionBalancer::default();
        let mut look = || balancer.plan(100, BTreeMap::from([("slow".to_owned(), 0)]));
        let [_, _, Some(earlier), Some(later)] = [look(), look(), look(), look()] else { panic!("no plans") };

        earlier.shares[0].fail();
        assert!(later.shares[0].has_failed() && look().is_none());
    }

    #[test]
    fn the_moves_come_to_an_end_with_even_numbers() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for _ in 0..300 {
            let most = rng.random_range(1..1000);
            let mut sessions = Vec::from_iter((0..rng.random_range(2..10)).map(|_| rng.random_range(0..most)));
            let moves = settle(&mut sessions);

            let mean = sessions.iter().sum::<u32>() / sessions.len() as u32;
            assert!(moves[9] <= 1, "{moves:?}");
            assert!(sessions.iter().all(|count| count.abs_diff(mean) <= 5 + mean / 4), "{sessions:?}");
        }
    }
}
