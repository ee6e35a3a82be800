//! Decides how long a leader's grace period for new keys lasts, and whether their row locks may still be handed over.
//! Pure logic, without I/O.
//!
//! ```text
//!   nothing is heard          arrival ├── LOCK_LEASE_WITH_DRIFT ──┤
//!   a handover is announced           ├────────────────────── MAX_HANDOVER_WAIT ──────────────────────┤
//!   it is received                    ├─────┼─ the leases that it does not carry ─┤
//! ```
//!
//! A handover is accepted only during the grace period, in which no row lock is granted and no prewrite accepted. So a
//! grace period that has ended must never begin again: an announcement that comes after its end does not count.

use std::{collections::BTreeMap, time::Duration};

use proto::{RegionId, Term, wire::LockSuccessor};
use raftstore::Instant;

use super::LOCK_LEASE_WITH_DRIFT;

/// How long a leader waits for an announced handover. It only waits that long if the old leader dies or is cut off in
/// the middle of its move.
pub(crate) const MAX_HANDOVER_WAIT: Duration = Duration::from_secs(2);
/// An announcement counts for keys that arrive within this time, in which a transfer or a merge ends or is given up.
const ANNOUNCEMENT_LIFETIME: Duration = Duration::from_secs(5);
/// A record is kept at least this long, which outlasts every grace period that it can affect.
const RECORD_LIFETIME: Duration = ANNOUNCEMENT_LIFETIME.saturating_add(MAX_HANDOVER_WAIT);
/// The most records of a store. Beyond it, announcements and handovers are refused.
const MAX_RECORDS: usize = 16_384;

/// An event that gives a leader keys which another may have served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Arrival {
    /// The region's first election after the leader of this term. For a new region, that is the initial term.
    Election(RegionId, Term),
    /// The merge that gives the region's epoch this version.
    Merge(RegionId, u64),
}

impl From<LockSuccessor> for Arrival {
    fn from(successor: LockSuccessor) -> Self {
        let region = RegionId(successor.region_id);
        if successor.is_merge {
            Arrival::Merge(region, successor.version)
        } else {
            Arrival::Election(region, Term(successor.term))
        }
    }
}

/// What a leader knows of the handover for an arrival. The states are ordered by how sure it is to come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HandoverState {
    /// It has been installed.
    Received,
    /// One may come, but the old leader has probably died.
    Possible,
    /// The old leader has promised it.
    Announced,
}

/// The grace period after one arrival.
#[derive(Clone, Copy, Debug)]
pub struct GracePeriod {
    /// Its end, which may be in the past.
    pub end: Instant,
    /// Whether it waits for row locks, or only for leases.
    pub handover: HandoverState,
}

#[derive(Clone, Copy, Debug)]
struct Record {
    noted_at: Instant,
    /// The end of the leases that the handover did not carry. `None` while it is only announced.
    leases_end: Option<Instant>,
}

/// The handovers that a store has been promised or has received.
#[derive(Debug, Default)]
pub struct GracePeriods {
    records: BTreeMap<Arrival, Record>,
    last_announced_at: Option<Instant>,
}

impl GracePeriods {
    /// Returns the grace period after `arrival`, which has happened at `arrived_at`.
    pub fn after(&self, arrival: Arrival, arrived_at: Instant) -> GracePeriod {
        let usual_end = arrived_at + LOCK_LEASE_WITH_DRIFT;
        match self.records.get(&arrival) {
            Some(Record { leases_end: Some(end), .. }) => {
                GracePeriod { end: usual_end.min(*end), handover: HandoverState::Received }
            }
            Some(record) if record.noted_at < usual_end && arrived_at < record.noted_at + ANNOUNCEMENT_LIFETIME => {
                GracePeriod { end: arrived_at + MAX_HANDOVER_WAIT, handover: HandoverState::Announced }
            }
            _ => GracePeriod { end: usual_end, handover: HandoverState::Possible },
        }
    }

    /// Notes that a handover will follow `arrival`.
    pub fn announce(&mut self, arrival: Arrival, now: Instant) {
        let is_received = self.records.get(&arrival).is_some_and(|record| record.leases_end.is_some());
        if !is_received && self.make_room(arrival, now) {
            self.records.insert(arrival, Record { noted_at: now, leases_end: None });
            self.last_announced_at = Some(now);
        }
    }

    /// Forgets the announcement of a handover that will not come, or was refused.
    pub fn withdraw(&mut self, arrival: Arrival) {
        if self.records.get(&arrival).is_some_and(|record| record.leases_end.is_none()) {
            self.records.remove(&arrival);
        }
    }

    /// Accepts the handover for `arrival`, and shortens the grace period to `leases_end`. Returns `false` if it is
    /// repeated or comes too late.
    pub fn receive(&mut self, arrival: Arrival, arrived_at: Instant, leases_end: Instant, now: Instant) -> bool {
        let period = self.after(arrival, arrived_at);
        if period.handover == HandoverState::Received || period.end <= now || !self.make_room(arrival, now) {
            return false;
        }
        self.records.insert(arrival, Record { noted_at: now, leases_end: Some(leases_end) });
        true
    }

    /// Returns whether a neighbour has announced a merge into `region`, whose epoch has `version`, that may still come.
    pub fn expects_merge(&self, region: RegionId, version: u64, now: Instant) -> bool {
        let mut later = self.records.range(Arrival::Merge(region, version + 1)..=Arrival::Merge(region, u64::MAX));
        later.any(|(_, record)| record.leases_end.is_none() && now < record.noted_at + ANNOUNCEMENT_LIFETIME)
    }

    /// Returns whether row locks may be on their way to this store.
    pub fn expects_any(&self, now: Instant) -> bool {
        self.last_announced_at.is_some_and(|announced_at| now < announced_at + RECORD_LIFETIME)
    }

    /// Returns whether `arrival` can have a record. A young one is never dropped for it, because a second copy of its
    /// handover could then be accepted.
    fn make_room(&mut self, arrival: Arrival, now: Instant) -> bool {
        if self.records.len() >= MAX_RECORDS {
            self.records.retain(|_, record| now < record.noted_at + RECORD_LIFETIME);
        }
        self.records.len() < MAX_RECORDS || self.records.contains_key(&arrival)
    }
}
