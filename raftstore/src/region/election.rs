//! Decides when a replica campaigns, and when it may vote.
//!
//! ```text
//!  silence for one timeout ─► │ rank 0 │  gap  │ rank 1 │  gap  │ rank 2 │      in ticks; 1 to 1.6 timeouts,
//!                                                                                  with five voters up to 1.9
//! ```
//!
//! Voters that campaign simultaneously reject each other, and raft-rs then makes them wait another full timeout. With
//! random timeouts, about one election in seven collides. When a store with a thousand leaders dies, some regions then
//! need three attempts.
//!
//! Each voter therefore campaigns in its own time slot after the timeout. All replicas compute the same order of slots
//! from the region id and the term. The order differs by region and term, so leaders spread out, and a voter that
//! cannot win is not always first. If two voters still collide, a rejected candidate waits only for its next slot.

use proto::{Epoch, Peer, PeerId, PeerRole, Region, Term};
use raft::StateRole;

use crate::keys::INITIAL;

/// The period over which the voters' campaigns are staggered, in tenths of an election timeout. Each voter has its own
/// time slot in it, so that they do not split the vote.
const CAMPAIGN_STAGGER_TIMEOUT_TENTHS: u32 = 6;

/// The Raft state that determines when a replica campaigns, relative to the other voters.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct ElectionTimeoutInputs {
    pub(super) term: Term,
    pub(super) role: StateRole,
    /// The leader of this term. It gets no place in the order in which voters campaign, because it is presumed dead.
    pub(super) leader: Option<PeerId>,
}

/// The state that decides when a replica campaigns and whether it may vote.
pub(super) struct ElectionState {
    base_timeout_ticks: u32,
    /// The state of a seeded random generator, so that runs are repeatable.
    rng_state: u64,
    timeout_ticks: usize,
    last_election_timeout_inputs: Option<(ElectionTimeoutInputs, Epoch)>,
    /// The remaining ticks during which the replica neither votes nor campaigns.
    restart_vote_delay_ticks: u32,
    /// Whether this replica campaigns at every tick, without waiting for a timeout. Set only in a new cluster, for the
    /// first peer of each region.
    is_bootstrap_candidate: bool,
    /// The number of consecutive ticks for which the replica has postponed its campaign.
    ticks_spent_postponing_campaign: u32,
    /// The last observed leadership state: (is leader, term).
    pub(super) last_is_leader_and_term: (bool, Term),
    /// Whether the replica stepped down as leader because it lost its quorum, and has heard of no new leader since.
    pub(super) has_lost_quorum: bool,
    /// The term of the last log entry from before this replica's latest election.
    pub(super) previous_term: Term,
}

impl ElectionState {
    /// Creates the election state; `ticks` is the election timeout. Unless it is `fresh` (it never had a leader), the
    /// replica does not vote during its first timeout. Before a restart it may have acknowledged a heartbeat on which a
    /// leader's lease still rests.
    pub(super) fn new(ticks: u32, seed: u64, fresh: bool, eager: bool) -> Self {
        let vote_delay_ticks = if fresh { 0 } else { ticks };
        let leadership = (false, Term::default());
        ElectionState {
            base_timeout_ticks: ticks,
            rng_state: seed,
            timeout_ticks: 0,
            last_election_timeout_inputs: None,
            restart_vote_delay_ticks: vote_delay_ticks,
            is_bootstrap_candidate: eager,
            ticks_spent_postponing_campaign: 0,
            last_is_leader_and_term: leadership,
            has_lost_quorum: false,
            previous_term: Term::default(),
        }
    }

    /// Starts the period without votes again, as after a restart.
    pub(super) fn reset_vote_delay(&mut self) {
        self.restart_vote_delay_ticks = self.base_timeout_ticks;
    }

    /// Counts down the period after a restart in which the replica must not vote.
    pub(super) fn tick_restart_vote_delay(&mut self) {
        self.restart_vote_delay_ticks = self.restart_vote_delay_ticks.saturating_sub(1);
    }

    /// Returns whether the replica restarted less than an election timeout ago. It must not vote then, because before
    /// the crash it may have acknowledged the heartbeat that a leader's lease rests on.
    pub(super) fn is_in_restart_vote_delay(&self) -> bool {
        self.restart_vote_delay_ticks > 0
    }

    /// Returns whether to campaign at once, without waiting for an election timeout. In a new cluster, the designated
    /// first leader of each region does so until the region has a leader.
    pub(super) fn should_campaign_now(&mut self, term: Term, role: StateRole, leader_known: bool) -> bool {
        self.is_bootstrap_candidate &= term <= INITIAL.term && !leader_known;
        self.is_bootstrap_candidate && matches!(role, StateRole::Follower | StateRole::PreCandidate)
    }

    /// Returns whether a replica on a full or hanging disk should postpone its campaign for another tick, so that a
    /// healthier voter can win. `due` tells whether its election timer has expired. It postpones for at most one
    /// election timeout.
    pub(super) fn should_postpone_campaign(&mut self, due: bool) -> bool {
        self.ticks_spent_postponing_campaign = if due { self.ticks_spent_postponing_campaign + 1 } else { 0 };
        due && self.ticks_spent_postponing_campaign <= self.base_timeout_ticks
    }

    /// Returns the ticks until the replica campaigns: one election timeout plus an offset that differs between voters.
    /// This replaces raft-rs's own random timeout, which would cause split votes and make runs unrepeatable.
    pub(super) fn staggered_timeout_ticks(
        &mut self,
        region: &Region,
        own_peer_id: PeerId,
        state: ElectionTimeoutInputs,
    ) -> usize {
        // Choose a new timeout only when the term, role, leader or epoch has changed.
        if self.last_election_timeout_inputs != Some((state, region.epoch)) {
            self.last_election_timeout_inputs = Some((state, region.epoch));
            self.rng_state = splitmix64_finalize(self.rng_state.wrapping_add(state.term.0));
            let delay = campaign_delay_ticks(region, own_peer_id, state, self.base_timeout_ticks, self.rng_state);
            // raft-rs requires the randomized election timeout to be less than twice the configured one.
            self.timeout_ticks = (self.base_timeout_ticks + 1 + delay).min(2 * self.base_timeout_ticks - 1) as usize;
        }
        self.timeout_ticks
    }
}

/// Returns how many ticks this voter waits after the election timeout before it campaigns. Each voter gets a different
/// delay, so that they do not split the vote. The delays are at least two ticks apart where possible, because stores do
/// not tick in step.
fn campaign_delay_ticks(
    region: &Region,
    own_peer_id: PeerId,
    state: ElectionTimeoutInputs,
    ticks: u32,
    random: u64,
) -> u32 {
    // All replicas compute the same pseudo-random order of the voters. This voter's rank in it selects its time slot.
    let sort_key =
        |peer: PeerId| splitmix64_finalize(splitmix64_finalize(region.id.0 ^ state.term.0.rotate_left(32)) ^ peer.0);
    let may_campaign = |peer: &&Peer| peer.role != PeerRole::Learner && Some(peer.id) != state.leader;
    let voters = || region.peers.iter().filter(may_campaign).map(|peer| peer.id);
    let rank =
        voters().filter(|peer| (sort_key(*peer), peer.0) < (sort_key(own_peer_id), own_peer_id.0)).count() as u32;

    let voter_count = voters().count().max(1) as u32;
    let slot_ticks = (ticks * CAMPAIGN_STAGGER_TIMEOUT_TENTHS / 10).div_ceil(voter_count);

    // Add jitter within the slot, so that a store with thousands of regions does not start all their campaigns in one
    // tick.
    let jitter = random % u64::from(slot_ticks.saturating_sub(1).max(1));
    rank * slot_ticks + jitter as u32
}

/// splitmix64's finisher: every bit of the result depends on every bit of the input.
fn splitmix64_finalize(value: u64) -> u64 {
    let mut z = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proto::{KeyRange, RegionId, StoreId};

    use super::*;

    const TICKS: u32 = 10;

    fn region(id: u64, voters: u64) -> Region {
        let peer = |n| Peer { id: PeerId(id * 100 + n), store: StoreId(n), role: PeerRole::Voter };
        let epoch = Epoch { conf_ver: 1, version: 1 };
        Region { id: RegionId(id), range: KeyRange::default(), epoch, peers: (1..=voters).map(peer).collect() }
    }

    /// Returns the election timeouts, in ticks, of all peers except `leader`.
    fn timeouts(region: &Region, term: u64, leader: Option<PeerId>, ticks: u32) -> Vec<usize> {
        let state = ElectionTimeoutInputs { term: Term(term), role: StateRole::Follower, leader };
        let others = region.peers.iter().filter(|peer| Some(peer.id) != leader);
        let timeout = |peer: &Peer| {
            ElectionState::new(ticks, peer.id.0 ^ term, true, false).staggered_timeout_ticks(region, peer.id, state)
        };
        others.map(timeout).collect()
    }

    #[test]
    fn voters_that_know_the_same_stand_two_ticks_apart() {
        for (id, voters) in [(1, 3), (7, 3), (10_001, 3), (2, 5), (3, 4)] {
            let region = region(id, voters);
            for term in 6..200 {
                for leader in [None, Some(region.peers[(term % voters) as usize].id)] {
                    let mut ticks_by_voter = timeouts(&region, term, leader, TICKS);
                    ticks_by_voter.sort_unstable();
                    assert!(
                        ticks_by_voter.windows(2).all(|two| two[1] - two[0] >= 2),
                        "{voters} voters: {ticks_by_voter:?}"
                    );
                    assert!(
                        ticks_by_voter[0] > TICKS as usize
                            && ticks_by_voter[ticks_by_voter.len() - 1] < 2 * TICKS as usize,
                        "{ticks_by_voter:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn every_timeout_is_one_that_raft_accepts() {
        for (ticks, voters) in [(2, 3), (3, 3), (10, 7), (10, 32)] {
            for term in 1..50 {
                let ticks_by_voter = timeouts(&region(9, voters), term, None, ticks);
                assert!(
                    ticks_by_voter.iter().all(|timeout| (ticks as usize..2 * ticks as usize).contains(timeout)),
                    "{ticks_by_voter:?}"
                );
            }
        }
    }

    #[test]
    fn of_many_regions_each_store_is_first_for_its_part() {
        let mut first = BTreeMap::new();
        for id in 1..=1000 {
            let region = region(id, 3);
            let leader = region.peers[2].id;
            let ticks_by_voter = timeouts(&region, 8, Some(leader), TICKS);
            *first.entry(ticks_by_voter[0] < ticks_by_voter[1]).or_insert(0) += 1;
        }
        assert!(first.values().all(|part| (400..=600).contains(part)), "{first:?}");
    }

    #[test]
    fn a_timeout_holds_until_what_it_depends_on_changes() {
        let region = region(4, 3);
        let mut election = ElectionState::new(TICKS, 1, true, false);
        let mut draw = |term, role| {
            election.staggered_timeout_ticks(
                &region,
                region.peers[0].id,
                ElectionTimeoutInputs { term: Term(term), role, leader: None },
            )
        };
        let drawn = draw(7, StateRole::Follower);
        assert!((0..100).all(|_| draw(7, StateRole::Follower) == drawn));
        assert!((8..40).any(|term| draw(term, StateRole::Follower) != drawn));
    }

    #[test]
    fn silence_lasts_one_election_timeout() {
        let mut election = ElectionState::new(3, 1, false, false);
        for _ in 0..3 {
            assert!(election.is_in_restart_vote_delay());
            election.tick_restart_vote_delay();
        }
        assert!(!election.is_in_restart_vote_delay());
        assert!(!ElectionState::new(3, 1, true, false).is_in_restart_vote_delay());
    }
}
