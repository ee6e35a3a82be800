//! Tests of the checker of Raft's invariants.

use std::time::Duration;

use proto::{KeyRange, LogIndex, Peer, PeerRole, Region, RegionId, StoreId, Term};
use sim::check::raft_invariants::RaftInvariantChecker;

const REGION: RegionId = RegionId(7);

fn region(id: u64, start: &'static str, end: &'static str) -> Region {
    Region { id: RegionId(id), range: KeyRange::new(start, end), epoch: Default::default(), peers: Vec::new() }
}

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

#[test]
fn a_term_has_one_leader() {
    let raft_checker = RaftInvariantChecker::default();
    raft_checker.leads(REGION, Term(3), StoreId(1)).unwrap();
    raft_checker.leads(REGION, Term(3), StoreId(1)).unwrap();
    raft_checker.leads(REGION, Term(4), StoreId(2)).unwrap();
    raft_checker.leads(REGION, Term(3), StoreId(2)).unwrap_err();
}

#[test]
fn replicas_apply_the_same_entries() {
    let raft_checker = RaftInvariantChecker::default();
    raft_checker.applies(REGION, LogIndex(9), Term(3), 0xaa, StoreId(1)).unwrap();
    raft_checker.applies(REGION, LogIndex(9), Term(3), 0xaa, StoreId(2)).unwrap();
    raft_checker.applies(REGION, LogIndex(9), Term(3), 0xbb, StoreId(3)).unwrap_err();
    raft_checker.applies(REGION, LogIndex(9), Term(4), 0xaa, StoreId(3)).unwrap_err();
}

#[test]
fn voters_to_be_are_alive() {
    let raft_checker = RaftInvariantChecker::default();
    let peer = |id, role| Peer { id: proto::PeerId(id), store: StoreId(id), role };
    let peers = [peer(1, PeerRole::Voter), peer(2, PeerRole::DemotingVoter), peer(3, PeerRole::IncomingVoter)];
    for store in 1..=3 {
        raft_checker.stirs(StoreId(store), ms(100));
    }
    let propose = |index, now| raft_checker.proposes_voters((REGION, LogIndex(index), Term(3)), &peers, now, ms(500));
    propose(7, ms(200)).unwrap();
    raft_checker.stirs(StoreId(1), ms(700));
    raft_checker.stirs(StoreId(2), ms(700));
    propose(8, ms(800)).unwrap_err();
    propose(7, ms(800)).unwrap();
}

#[test]
fn leases_do_not_overlap() {
    let raft_checker = RaftInvariantChecker::default();
    let whole = region(7, "a", "z");
    raft_checker.lease(&whole, StoreId(1), ms(10), Some(ms(100))).unwrap();
    raft_checker.lease(&whole, StoreId(2), ms(50), Some(ms(150))).unwrap_err();
    raft_checker.lease(&region(8, "m", "z"), StoreId(3), ms(50), Some(ms(150))).unwrap_err();
    raft_checker.died(StoreId(2));
    raft_checker.died(StoreId(3));
    raft_checker.lease(&region(8, "z", ""), StoreId(3), ms(50), Some(ms(150))).unwrap();
    raft_checker.lease(&whole, StoreId(2), ms(100), Some(ms(150))).unwrap();
    raft_checker.died(StoreId(2));
    raft_checker.lease(&whole, StoreId(3), ms(110), Some(ms(200))).unwrap();
    raft_checker.lease(&whole, StoreId(3), ms(120), None).unwrap();
    raft_checker.lease(&whole, StoreId(1), ms(130), Some(ms(300))).unwrap();
}
