//! Evens out the numbers of sessions, so that a node that is new or has returned gets a share of the old ones.
//!
//! Each node decides for itself. Now and then it asks the others for their numbers, and if it has far more than one of
//! them, it publishes a [`BalancePlan`]. Each of its sessions that has an entry then draws a host from the plan, or
//! none. Busy and idle sessions have the same chance, because only the busy ones carry load.
//!
//! A node sheds only what it has above the mean, and each host gets a part of that in proportion to what it lacks. So
//! nodes that shed at once do not overfill a host, although they know nothing of each other's plans.

use std::{
    collections::BTreeMap,
    f64::consts::GOLDEN_RATIO,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use kv::Clock;
use platform::clock::SystemClock;

use crate::SqlListener;

/// Two nodes may differ by this many sessions, or by this share of the mean if that is more.
const TOLERATED_SESSIONS: u32 = 4;
const TOLERATED_SHARE: f64 = 0.25;
/// A host gets sessions once it has been ready at this many looks in a row, so that one that keeps crashing gets none.
const STEADY_LOOKS: u32 = 3;

/// The shares of a node's sessions that are to move to other hosts.
#[derive(Debug)]
pub(super) struct BalancePlan {
    /// The gRPC address of each host, and its share. The shares add up to less than 1.
    shares: Vec<(String, f64)>,
    draws: AtomicU32,
}

impl BalancePlan {
    /// Returns the host to which one more session is to move, if any.
    pub fn draw(&self) -> Option<&str> {
        // These multiples fill the unit interval evenly, so that even a few sessions keep the shares.
        let position = (f64::from(self.draws.fetch_add(1, Ordering::Relaxed)) * GOLDEN_RATIO).fract();
        let mut end = 0.0;
        let (address, _) = self.shares.iter().find(|(_, share)| {
            end += share;
            position < end
        })?;
        Some(address)
    }
}

/// What a node remembers of its looks at the others.
#[derive(Default)]
struct Balancer {
    looks: u32,
    /// The number of looks in a row at which each host has been ready.
    ready_looks: BTreeMap<String, u32>,
}

impl Balancer {
    /// Takes the numbers of sessions of this node and of all ready hosts. Returns `None` if they are even enough.
    fn plan(&mut self, own_sessions: u32, mut hosts: BTreeMap<String, u32>) -> Option<BalancePlan> {
        self.looks = self.looks.wrapping_add(1);
        self.ready_looks.retain(|address, _| hosts.contains_key(address));
        hosts.retain(|address, _| {
            let looks = self.ready_looks.entry(address.clone()).or_default();
            *looks = STEADY_LOOKS.min(*looks + 1);
            *looks == STEADY_LOOKS
        });

        let own = f64::from(own_sessions);
        let mean = (own + hosts.values().copied().map(f64::from).sum::<f64>()) / (hosts.len() + 1) as f64;
        let tolerance = (mean * TOLERATED_SHARE).max(f64::from(TOLERATED_SESSIONS));
        if own <= mean || own <= f64::from(*hosts.values().min()?) + tolerance {
            return None;
        }

        let lacks = hosts.into_iter().map(|(address, sessions)| (address, mean - f64::from(sessions)));
        let mut shares = Vec::from_iter(lacks.filter(|(_, lack)| *lack > 0.0));
        let total_lack: f64 = shares.iter().map(|(_, lack)| lack).sum();
        shares.iter_mut().for_each(|(_, share)| *share *= (own - mean) / own / total_lack);
        // Each plan begins elsewhere, or it might always draw the same sessions, which may be unable to move.
        Some(BalancePlan { shares, draws: AtomicU32::new(self.looks) })
    }
}

impl SqlListener {
    /// Compares this node's number of sessions with the others' once in each `interval`, and lets a surplus move. Never
    /// completes.
    pub async fn balance_sessions(self: Arc<Self>, interval: Duration) {
        let mut balancer = Balancer::default();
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
    fn look(balancers: &mut [Balancer], sessions: &mut [u32]) -> u32 {
        let before = sessions.to_vec();
        let mut moves = 0;
        for (node, balancer) in balancers.iter_mut().enumerate() {
            let others = before.iter().enumerate().filter(|(other, _)| *other != node);
            let plan = balancer.plan(before[node], others.map(|(other, count)| (other.to_string(), *count)).collect());
            for host in (0..before[node]).filter_map(|_| plan.as_ref()?.draw()) {
                sessions[node] -= 1;
                sessions[host.parse::<usize>().unwrap()] += 1;
                moves += 1;
            }
        }
        moves
    }

    /// Returns the number of moves at each of ten looks.
    fn settle(sessions: &mut [u32]) -> [u32; 10] {
        let mut balancers = Vec::from_iter(sessions.iter().map(|_| Balancer::default()));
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
        let mut balancer = Balancer::default();
        for look in 0..20 {
            let ready_hosts = (look % STEADY_LOOKS != 0).then(|| ("flapping".to_owned(), 0));
            assert!(balancer.plan(100, BTreeMap::from_iter(ready_hosts)).is_none());
        }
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
