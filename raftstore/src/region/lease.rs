//! The leader lease: the time in which a leader may serve reads without asking a quorum.
//!
//! ```text
//! leader    ──heartbeat(sent_ns)──►  followers            lease = [sent, sent + (election ticks − 1) × tick − drift)
//!           ◄─response(sent_ns)────                       from the quorum's oldest `sent`
//! ```
//!
//! A voter that received a heartbeat votes for no other candidate for (election ticks − 1) ticks (raft-rs's
//! check-quorum), so no other leader can be elected or commit before the lease ends. The lease counts from when the
//! heartbeat was *sent*. The leader puts that time into the heartbeat's context, and the response echoes it.
//!
//! There are four restrictions:
//! - Readers do not use a lease from before a pause that the monotonic clock may have hidden ([`crate::clock`]).
//! - A leader has no lease until it has applied an entry of its own term.
//! - After it sends TimeoutNow, it has none for the rest of the term, because voters do not wait in a leader transfer.
//! - The lease is not renewed while a split is committed but not applied here. Other stores may already have created
//!   the new regions, which know nothing of this lease.

use std::{collections::BTreeMap, time::Duration};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use proto::{PeerId, PeerRole, Region, Term};

use crate::clock::Instant;

/// The length of the send time at the start of a heartbeat's context.
const SEND_TIME_BYTES: usize = 8;

/// Prepends the send time to a heartbeat's context.
pub(super) fn prepend_send_time(sent: Instant, context: &[u8]) -> Bytes {
    let mut stamped = BytesMut::with_capacity(SEND_TIME_BYTES + context.len());
    // The conversion overflows only after 584 years of uptime.
    stamped.put_u64(u64::try_from(sent.0.as_nanos()).unwrap_or(u64::MAX));
    stamped.put_slice(context);
    stamped.freeze()
}

/// Splits the send time off a response's context; `None` if it has none.
pub(super) fn strip_send_time(mut context: Bytes) -> Option<(Instant, Bytes)> {
    if context.len() < SEND_TIME_BYTES {
        return None;
    }
    let sent = Instant(Duration::from_nanos(context.get_u64()));
    Some((sent, context))
}

/// A leader's lease state, reset with each term.
#[derive(Debug)]
pub(super) struct Lease {
    duration: Duration,
    term: Term,
    leader_since: Instant,
    /// The send time of the latest heartbeat that each peer has acknowledged.
    acked_heartbeat_send_times: BTreeMap<PeerId, Instant>,
    is_revoked_by_transfer: bool,
}

impl Lease {
    pub(super) fn new(duration: Duration) -> Self {
        Lease {
            duration,
            term: Term(0),
            leader_since: Instant::default(),
            acked_heartbeat_send_times: BTreeMap::new(),
            is_revoked_by_transfer: false,
        }
    }

    /// Resets the lease at the start of a leadership term.
    pub(super) fn reset_for_term(&mut self, term: Term, now: Instant) {
        assert!(term > self.term, "a lease that was given up never returns in the same term");
        *self = Lease { term, leader_since: now, ..Lease::new(self.duration) };
    }

    /// Records that a peer has responded to the heartbeat sent at `sent`. The response is ignored if `sent` is in the
    /// future, or is from before this replica became leader.
    pub(super) fn record_heartbeat_ack(&mut self, peer: PeerId, sent: Instant, now: Instant) {
        if self.leader_since <= sent && sent <= now {
            let latest = self.acked_heartbeat_send_times.entry(peer).or_default();
            *latest = (*latest).max(sent);
        }
    }

    /// Returns whether the peer has acknowledged a heartbeat that was sent at most `within` ago.
    pub(super) fn peer_acked_heartbeat_within(&self, peer: PeerId, now: Instant, within: Duration) -> bool {
        self.acked_heartbeat_send_times.get(&peer).is_some_and(|&sent| now.since(sent) <= within)
    }

    /// Gives up the lease for the rest of the term, because after TimeoutNow another peer may be elected at any time.
    pub(super) fn revoke_for_term(&mut self) {
        self.is_revoked_by_transfer = true;
    }

    /// Returns when the leader lease ends, or `None` if this leader has no lease.
    pub(super) fn expiry(&self, region: &Region, own_peer_id: PeerId, term: Term, now: Instant) -> Option<Instant> {
        if self.is_revoked_by_transfer || self.term != term {
            return None;
        }

        // In a joint configuration, the lease needs a majority of the new voters and one of the old voters.
        let is_incoming = |role| matches!(role, PeerRole::Voter | PeerRole::IncomingVoter);
        let is_outgoing = |role| matches!(role, PeerRole::Voter | PeerRole::DemotingVoter);
        let incoming_start = self.quorum_acked_send_time(region, own_peer_id, now, is_incoming)?;
        let outgoing_start = self.quorum_acked_send_time(region, own_peer_id, now, is_outgoing)?;
        Some(incoming_start.min(outgoing_start) + self.duration)
    }

    /// Returns the start of the lease: the newest send time such that a majority has acknowledged that heartbeat or a
    /// later one. Only peers whose role passes `counts` take part.
    fn quorum_acked_send_time(
        &self,
        region: &Region,
        own_peer_id: PeerId,
        now: Instant,
        counts: impl Fn(PeerRole) -> bool,
    ) -> Option<Instant> {
        let mut send_times: Vec<Option<Instant>> = region
            .peers
            .iter()
            .filter(|peer| counts(peer.role))
            .map(|peer| {
                if peer.id == own_peer_id { Some(now) } else { self.acked_heartbeat_send_times.get(&peer.id).copied() }
            })
            .collect();

        // Newest first, and peers without an acknowledgement last. The middle element then completes a majority.
        send_times.sort_unstable_by(|a, b| b.cmp(a));
        send_times.get(send_times.len() / 2).copied().flatten()
    }
}

#[cfg(test)]
mod tests {
    use proto::{Epoch, KeyRange, Peer, RegionId, StoreId};

    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(Duration::from_millis(ms))
    }

    fn region(roles: &[PeerRole]) -> Region {
        let peer = |(i, &role): (usize, &PeerRole)| {
            let id = i as u64 + 1;
            Peer { id: PeerId(id), store: StoreId(id), role }
        };
        let peers = roles.iter().enumerate().map(peer).collect();
        Region { id: RegionId(1), range: KeyRange::default(), epoch: Epoch::default(), peers }
    }

    #[test]
    fn it_counts_from_the_sending_that_a_majority_acknowledged() {
        let region = region(&[PeerRole::Voter; 3]);
        let mut lease = Lease::new(Duration::from_millis(900));
        lease.reset_for_term(Term(7), at(100));
        let until = |lease: &Lease, now| lease.expiry(&region, PeerId(1), Term(7), at(now));
        assert_eq!(until(&lease, 200), None);

        lease.record_heartbeat_ack(PeerId(2), at(50), at(210));
        assert_eq!(until(&lease, 210), None, "a stamp from before this leadership");
        lease.record_heartbeat_ack(PeerId(2), at(150), at(240));
        assert_eq!(until(&lease, 250), Some(at(1050)));

        lease.record_heartbeat_ack(PeerId(3), at(200), at(260));
        lease.record_heartbeat_ack(PeerId(3), at(120), at(270));
        assert_eq!(until(&lease, 280), Some(at(1100)), "an older acknowledgement changes nothing");

        lease.record_heartbeat_ack(PeerId(2), at(5000), at(300));
        assert_eq!(until(&lease, 300), Some(at(1100)), "a stamp from the future is not ours");

        assert_eq!(lease.expiry(&region, PeerId(1), Term(8), at(300)), None);
        lease.revoke_for_term();
        assert_eq!(until(&lease, 300), None);
    }

    #[test]
    fn in_a_joint_state_both_majorities_count() {
        let region = region(&[PeerRole::Voter, PeerRole::IncomingVoter, PeerRole::DemotingVoter, PeerRole::Learner]);
        let mut lease = Lease::new(Duration::from_millis(900));
        lease.reset_for_term(Term(7), at(0));
        lease.record_heartbeat_ack(PeerId(2), at(10), at(20));
        lease.record_heartbeat_ack(PeerId(4), at(10), at(20));
        assert_eq!(lease.expiry(&region, PeerId(1), Term(7), at(20)), None);
        lease.record_heartbeat_ack(PeerId(3), at(15), at(20));
        assert_eq!(lease.expiry(&region, PeerId(1), Term(7), at(20)), Some(at(910)));
    }

    #[test]
    fn stamps_travel_in_front_of_the_context() {
        let stamped = prepend_send_time(at(1234), b"read");
        assert_eq!(strip_send_time(stamped), Some((at(1234), Bytes::from_static(b"read"))));
        assert_eq!(strip_send_time(Bytes::from_static(b"short")), None);
    }
}
