//! Decides which process of each other store this node listens to. It does no I/O.
//!
//! The admitted process of a store is its *incumbent*. Any other process that names that store is a *candidate*. A
//! candidate is approved when the incumbent is known to have ended, and takes its place with the first message that
//! shows its store running. So a process that gives up during its start leaves no trace.

use std::{collections::BTreeMap, time::Duration};

use proto::{
    StoreId,
    wire::{AdmissionVerdict, Incarnation, IncarnationStamp},
};
use raftstore::{Instant, Planted};

use super::lineage::descends_from;

/// How long a process must be silent to count as ended. It is twice the time after which PD gives up on a heartbeat.
pub(super) const SILENCE_LIMIT: Duration = Duration::from_secs(10);
/// How long a process must have sent nothing if its address refuses connections, which a firewall may cause too.
const QUIET_TIME: Duration = Duration::from_millis(500);
/// The number of checks after which an incumbent that sends but does not answer counts as alive. Fewer could be
/// explained by the delayed messages of a dead one.
const CHECKS_WITH_TRAFFIC_MAX: u32 = 10;
/// The most candidates that are remembered for one store.
const CANDIDATES_MAX: usize = 8;
/// The most stores that are remembered. It bounds the memory that forged store ids can use.
const STORES_MAX: usize = 4_096;

/// What a probe has found at the address of a store's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occupant {
    /// The process of that store with this incarnation id.
    Process(u64),
    /// Nothing listens there, or another store does.
    Nobody,
    /// No answer came.
    Unknown,
}

/// Where a new store runs, as seen from the address of the store that it wants to replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SuccessorLocation {
    /// It advertises that address, and answers there.
    InPlace,
    /// It advertises that address, but does not answer there. So it is with a cloned machine.
    Unverified,
    /// It advertises another address.
    Elsewhere,
}

/// A node's decision on a process of another store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    pub kind: AdmissionVerdict,
    /// Why the process is not admitted, for people.
    pub reason: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CandidateState {
    /// The incumbent's address is being checked.
    Waiting,
    Approved,
    Refused,
}

struct Candidate {
    process: Incarnation,
    state: CandidateState,
    first_seen_at: Instant,
    last_check_at: Instant,
    check_count: u32,
    /// The number of checks before which the incumbent had sent something new.
    checks_with_traffic: u32,
}

#[derive(Default)]
struct StoreEntry {
    incumbent: Option<Incarnation>,
    /// When the incumbent's last message arrived; `None` if none has reached this process.
    heard_at: Option<Instant>,
    /// Like `heard_at`, but without probes and their answers.
    traffic_at: Option<Instant>,
    candidates: Vec<Candidate>,
}

/// The incumbents and candidates of all other stores.
pub(super) struct Registry {
    stores: BTreeMap<StoreId, StoreEntry>,
    opened_at: Instant,
    planted: Planted,
    /// The stores whose incumbent has changed since [`Registry::take_new_incumbents`].
    changed_stores: Vec<StoreId>,
}

/// Returns the stamp of a process.
pub(super) fn stamp_of(process: &Incarnation) -> IncarnationStamp {
    process.stamp.unwrap_or_default()
}

/// Returns the reason with which a second process of `store` is refused.
pub(super) fn duplicate_reason(store: StoreId, address: &str) -> String {
    format!("store {} is already running at {address}", store.0)
}

impl Registry {
    /// Creates the registry from the incumbents that the data directory remembers.
    pub(super) fn new(now: Instant, incumbents: Vec<Incarnation>, planted: Planted) -> Registry {
        let entry = |process: Incarnation| {
            (StoreId(process.store_id), StoreEntry { incumbent: Some(process), ..StoreEntry::default() })
        };
        let stores = BTreeMap::from_iter(incumbents.into_iter().map(entry));
        Registry { changed_stores: stores.keys().copied().collect(), stores, opened_at: now, planted }
    }

    /// Returns the admitted process of a store.
    pub(super) fn incumbent(&self, store: StoreId) -> Option<&Incarnation> {
        self.stores.get(&store)?.incumbent.as_ref()
    }

    /// Returns the admitted processes of all stores.
    pub(super) fn incumbents(&self) -> Vec<Incarnation> {
        self.stores.values().filter_map(|entry| entry.incumbent.clone()).collect()
    }

    /// Returns whether the admitted process at `address` has lately stopped sending. One that shares no region with
    /// this store sends no beats, so it has none to stop.
    pub(super) fn has_fallen_silent(&self, now: Instant, address: &str) -> bool {
        let is_there = |entry: &&StoreEntry| entry.incumbent.as_ref().is_some_and(|process| process.address == address);
        let traffic_at = self.stores.values().filter(is_there).filter_map(|entry| entry.traffic_at).max();
        traffic_at.is_some_and(|time| (QUIET_TIME..SILENCE_LIMIT).contains(&now.since(time)))
    }

    /// Returns the incumbents that are new since the last call.
    pub(super) fn take_new_incumbents(&mut self) -> Vec<Incarnation> {
        let stores = std::mem::take(&mut self.changed_stores);
        stores.into_iter().filter_map(|store| self.incumbent(store).cloned()).collect()
    }

    /// Records that a process has introduced itself. Returns whether the caller must now check the incumbent's address,
    /// and report to [`Registry::on_check`].
    pub(super) fn introduce(&mut self, now: Instant, process: &Incarnation) -> bool {
        let store = StoreId(process.store_id);
        if self.stores.len() >= STORES_MAX && !self.stores.contains_key(&store) {
            return false;
        }

        let stamp = stamp_of(process);
        let entry = self.stores.entry(store).or_default();
        let is_new = !entry.is_incumbent(stamp.incarnation) && entry.candidate(stamp.incarnation).is_none();
        let needs_check = is_new && entry.incumbent.is_some();
        if is_new {
            if entry.candidates.len() == CANDIDATES_MAX {
                entry.candidates.remove(0);
            }
            entry.candidates.push(Candidate {
                process: process.clone(),
                state: if needs_check { CandidateState::Waiting } else { CandidateState::Approved },
                first_seen_at: now,
                last_check_at: now,
                check_count: 0,
                checks_with_traffic: 0,
            });
        }

        self.hear(now, store, stamp);
        needs_check
    }

    /// Records a message of a process, and returns whether it is the store's incumbent.
    pub(super) fn on_message(&mut self, now: Instant, store: StoreId, stamp: IncarnationStamp) -> bool {
        let Some(entry) = self.hear(now, store, stamp) else { return false };
        entry.traffic_at = Some(now);
        true
    }

    /// Records any sign of life of a process. Returns the store's entry if the process is its incumbent.
    fn hear(&mut self, now: Instant, store: StoreId, stamp: IncarnationStamp) -> Option<&mut StoreEntry> {
        let entry = self.stores.get_mut(&store)?;
        if !entry.is_incumbent(stamp.incarnation) {
            if stamp.generation == 0 || entry.verdict(stamp.incarnation, self.planted) != AdmissionVerdict::Admitted {
                return None;
            }

            // The other candidates were judged against the former incumbent.
            let process = entry.candidate(stamp.incarnation).map(|candidate| candidate.process.clone());
            entry.incumbent = process.map(|process| Incarnation { ancestors: Vec::new(), ..process });
            entry.candidates.clear();
            self.changed_stores.push(store);
        }

        if let Some(newest) = entry.incumbent.as_mut().and_then(|incumbent| incumbent.stamp.as_mut()) {
            newest.generation = newest.generation.max(stamp.generation);
        }
        entry.heard_at = Some(now);
        Some(entry)
    }

    /// Returns the address to check for a candidate; `None` if it waits no more.
    pub(super) fn address_to_check(&self, store: StoreId, candidate: u64) -> Option<String> {
        let entry = self.stores.get(&store)?;
        entry.candidate(candidate).filter(|candidate| candidate.state == CandidateState::Waiting)?;
        entry.incumbent.as_ref().map(|incumbent| incumbent.address.clone())
    }

    /// Records who is at the incumbent's address, by a probe that was sent after `candidate` had introduced itself.
    pub(super) fn on_check(&mut self, now: Instant, store: StoreId, candidate: u64, occupant: Occupant) {
        let admits_twins = is_planted(self.planted, Planted::AdmitTwin);
        let Some(entry) = self.stores.get_mut(&store) else { return };
        let incumbent_answers = matches!(occupant, Occupant::Process(id) if entry.is_incumbent(id));
        let heard_at = entry.heard_at;
        let is_waiting = |other: &&mut Candidate| other.id() == candidate && other.state == CandidateState::Waiting;
        let Some(candidate) = entry.candidates.iter_mut().find(is_waiting) else { return };

        candidate.check_count += 1;
        candidate.checks_with_traffic += u32::from(heard_at.is_some_and(|time| time > candidate.last_check_at));
        candidate.last_check_at = now;

        let is_quiet_for = |limit| heard_at.is_none_or(|time| now.since(time) >= limit);
        let has_ended = match occupant {
            // A third process there may be the incumbent's restart, which goes first.
            Occupant::Process(id) => id == candidate.id(),
            Occupant::Nobody => is_quiet_for(QUIET_TIME),
            // A single check may have timed out because this process was paused.
            Occupant::Unknown => {
                candidate.check_count > 1
                    && now.since(candidate.first_seen_at) >= SILENCE_LIMIT
                    && is_quiet_for(SILENCE_LIMIT)
            }
        };

        if has_ended || admits_twins {
            candidate.state = CandidateState::Approved;
        } else if incumbent_answers || candidate.checks_with_traffic >= CHECKS_WITH_TRAFFIC_MAX {
            candidate.state = CandidateState::Refused;
        }
    }

    /// Returns the decision on a process that has introduced itself.
    pub(super) fn verdict(&self, store: StoreId, incarnation: u64) -> Verdict {
        let entry = self.stores.get(&store);
        let kind = entry.map_or(AdmissionVerdict::Pending, |entry| entry.verdict(incarnation, self.planted));
        let candidate = entry.and_then(|entry| entry.candidate(incarnation));
        let has_incumbent_ended = candidate.is_some_and(|candidate| candidate.state == CandidateState::Approved);

        let reason = match (kind, self.incumbent(store)) {
            (AdmissionVerdict::Pending, Some(incumbent)) => {
                format!("store {} may still be running at {}", store.0, incumbent.address)
            }
            (AdmissionVerdict::Duplicate, Some(incumbent)) if has_incumbent_ended => {
                format!("store {} has a newer data directory at {}", store.0, incumbent.address)
            }
            (AdmissionVerdict::Duplicate, Some(incumbent)) => duplicate_reason(store, &incumbent.address),
            (AdmissionVerdict::Outdated, Some(incumbent)) => format!(
                "store {} has reached generation {} in its start number {}",
                store.0,
                stamp_of(incumbent).generation,
                incumbent.boot_id
            ),
            _ => String::new(),
        };
        Verdict { kind, reason }
    }

    /// Returns whether the process with this boot id may declare the earlier processes of its store ended.
    pub(super) fn may_fence(&self, store: StoreId, boot_id: u64) -> bool {
        let Some(entry) = self.stores.get(&store) else { return true };
        let is_approved = |candidate: &Candidate| {
            candidate.process.boot_id == boot_id
                && entry.verdict(candidate.id(), self.planted) == AdmissionVerdict::Admitted
        };
        entry.incumbent.as_ref().is_none_or(|incumbent| boot_id <= incumbent.boot_id)
            || entry.candidates.iter().any(is_approved)
    }

    /// Decides whether a new store may replace `store`, at whose address a probe has found `occupant`.
    pub(super) fn judge_successor(
        &self,
        now: Instant,
        store: StoreId,
        occupant: Occupant,
        location: SuccessorLocation,
    ) -> AdmissionVerdict {
        let heard_at = self.stores.get(&store).and_then(|entry| entry.heard_at);
        let may_replace = match (occupant, location) {
            _ if is_planted(self.planted, Planted::AdmitTwin) => true,
            (Occupant::Process(_), _) => return AdmissionVerdict::Duplicate,
            (_, SuccessorLocation::InPlace) => heard_at.is_none_or(|time| now.since(time) >= QUIET_TIME),
            // No replica could reach this successor, so no length of silence lets it in.
            (_, SuccessorLocation::Unverified) => false,
            // A successor on another machine comes from a copy, whose original may just be restarting.
            (_, SuccessorLocation::Elsewhere) => now.since(heard_at.unwrap_or(self.opened_at)) >= SILENCE_LIMIT,
        };
        if may_replace { AdmissionVerdict::Admitted } else { AdmissionVerdict::Pending }
    }
}

/// Returns whether `bug` is injected on purpose, which only the simulator does.
pub(super) fn is_planted(planted: Planted, bug: Planted) -> bool {
    cfg!(feature = "planted-bugs") && planted == bug
}

impl Candidate {
    fn id(&self) -> u64 {
        stamp_of(&self.process).incarnation
    }
}

impl StoreEntry {
    fn is_incumbent(&self, incarnation: u64) -> bool {
        self.incumbent.as_ref().is_some_and(|incumbent| stamp_of(incumbent).incarnation == incarnation)
    }

    fn candidate(&self, incarnation: u64) -> Option<&Candidate> {
        self.candidates.iter().find(|candidate| candidate.id() == incarnation)
    }

    fn verdict(&self, incarnation: u64, planted: Planted) -> AdmissionVerdict {
        if self.is_incumbent(incarnation) {
            return AdmissionVerdict::Admitted;
        }
        let Some(candidate) = self.candidate(incarnation) else { return AdmissionVerdict::Pending };

        let is_current = is_planted(planted, Planted::CutLogVotes)
            || self.incumbent.as_ref().is_none_or(|incumbent| descends_from(&candidate.process, stamp_of(incumbent)));
        let is_in_place = self.incumbent.as_ref().is_some_and(|process| process.address == candidate.process.address);
        match candidate.state {
            CandidateState::Waiting => AdmissionVerdict::Pending,
            CandidateState::Refused => AdmissionVerdict::Duplicate,
            CandidateState::Approved if is_current => AdmissionVerdict::Admitted,
            CandidateState::Approved if is_in_place => AdmissionVerdict::Outdated,
            // The newer directory may still be at its address, so the copy must not have the store replaced.
            CandidateState::Approved => AdmissionVerdict::Duplicate,
        }
    }
}

#[cfg(test)]
mod tests {
    use AdmissionVerdict::{Admitted, Duplicate, Outdated, Pending};
    use SuccessorLocation::{Elsewhere, InPlace, Unverified};

    use super::*;

    const STORE: StoreId = StoreId(3);

    fn at(ms: u64) -> Instant {
        Instant(Duration::from_millis(ms))
    }

    fn stamp(incarnation: u64, generation: u64) -> IncarnationStamp {
        IncarnationStamp { incarnation, generation }
    }

    fn process(own_stamp: IncarnationStamp, ancestors: &[IncarnationStamp]) -> Incarnation {
        Incarnation {
            store_id: STORE.0,
            boot_id: own_stamp.incarnation,
            address: format!("host{}:1", own_stamp.incarnation),
            stamp: Some(own_stamp),
            ancestors: ancestors.to_vec(),
            ..Incarnation::default()
        }
    }

    /// Returns a registry in which process 1 has reached generation 5 at time 0, and process 2 starts from a directory
    /// of this generation.
    fn with_candidate(generation: u64) -> Registry {
        let mut registry = Registry::new(at(0), vec![process(stamp(1, 4), &[])], Planted::Nothing);
        assert!(registry.on_message(at(0), STORE, stamp(1, 5)));
        assert!(registry.introduce(at(0), &process(stamp(2, 0), &[stamp(1, generation)])));
        assert!(!registry.on_message(at(0), STORE, stamp(2, 6)) && !registry.may_fence(STORE, 2));
        registry
    }

    fn check(registry: &mut Registry, ms: u64, occupant: Occupant) -> AdmissionVerdict {
        registry.on_check(at(ms), STORE, 2, occupant);
        registry.verdict(STORE, 2).kind
    }

    #[test]
    fn a_restart_in_place_is_admitted_at_once_and_ends_the_former_process() {
        let mut registry = with_candidate(5);
        assert_eq!(check(&mut registry, 1, Occupant::Process(2)), Admitted);
        assert!(registry.may_fence(STORE, 2));
        assert!(registry.on_message(at(2), STORE, stamp(2, 6)));
        assert!(!registry.on_message(at(3), STORE, stamp(1, 5)), "a delayed message");
    }

    #[test]
    fn only_a_process_that_has_sent_lately_falls_silent() {
        let mut registry = Registry::new(at(0), Vec::new(), Planted::Nothing);
        registry.introduce(at(0), &process(stamp(1, 4), &[]));
        assert!(!registry.has_fallen_silent(at(1_000), "host1:1"), "it has only answered a probe");

        assert!(registry.on_message(at(1_000), STORE, stamp(1, 5)));
        let silences = [1_400, 1_500, 11_000].map(|ms| registry.has_fallen_silent(at(ms), "host1:1"));
        assert_eq!(silences, [false, true, false]);
        assert!(!registry.has_fallen_silent(at(1_500), "host2:1"));
    }

    #[test]
    fn a_twin_is_refused_for_good() {
        let mut registry = with_candidate(5);
        assert_eq!(check(&mut registry, 1, Occupant::Process(1)), Duplicate);
        assert_eq!(check(&mut registry, 60_000, Occupant::Nobody), Duplicate);
        assert_eq!(registry.verdict(STORE, 2).reason, "store 3 is already running at host1:1");
        assert!(!registry.on_message(at(60_000), STORE, stamp(2, 6)));
    }

    #[test]
    fn an_incumbent_that_only_sends_is_alive() {
        for occupant in [Occupant::Nobody, Occupant::Unknown] {
            let mut registry = with_candidate(5);
            for round in 1..=10 {
                registry.on_message(at(round * 2_000), STORE, stamp(1, 5));
                let expected = if round < 10 { Pending } else { Duplicate };
                assert_eq!(check(&mut registry, round * 2_000 + 100, occupant), expected);
            }
        }
    }

    #[test]
    fn silence_takes_longer_than_a_closed_port() {
        assert_eq!(check(&mut with_candidate(5), 500, Occupant::Nobody), Admitted);
        assert_eq!(check(&mut with_candidate(5), 60_000, Occupant::Unknown), Pending, "this process was paused");

        let mut registry = with_candidate(5);
        assert_eq!(check(&mut registry, 1_000, Occupant::Unknown), Pending);
        assert_eq!(check(&mut registry, 9_999, Occupant::Unknown), Pending);
        assert_eq!(check(&mut registry, 10_000, Occupant::Unknown), Admitted);
    }

    #[test]
    fn an_older_directory_is_never_heard() {
        let mut registry = Registry::new(at(0), vec![process(stamp(1, 5), &[])], Planted::Nothing);
        let in_place = Incarnation { address: "host1:1".into(), ..process(stamp(2, 0), &[stamp(1, 4)]) };
        assert!(registry.introduce(at(0), &in_place));
        assert_eq!(check(&mut registry, 1, Occupant::Process(2)), Outdated);
        assert!(!registry.on_message(at(2), STORE, stamp(2, 99)) && !registry.may_fence(STORE, 2));
    }

    #[test]
    fn an_older_copy_elsewhere_is_refused_while_its_original_is_down() {
        let mut registry = with_candidate(4);
        assert_eq!(check(&mut registry, 500, Occupant::Nobody), Duplicate);
        assert_eq!(registry.verdict(STORE, 2).reason, "store 3 has a newer data directory at host1:1");
    }

    #[test]
    fn a_current_copy_waits_while_its_original_starts() {
        assert_eq!(check(&mut with_candidate(5), 60_000, Occupant::Process(3)), Pending);
    }

    #[test]
    fn a_process_that_never_runs_leaves_no_trace() {
        let mut registry = Registry::new(at(0), Vec::new(), Planted::Nothing);
        assert!(!registry.introduce(at(0), &process(stamp(2, 0), &[])));
        assert!(registry.incumbents().is_empty());

        assert!(!registry.introduce(at(1), &process(stamp(1, 5), &[])));
        assert!(!registry.on_message(at(2), STORE, stamp(2, 6)), "its approval has ended");
        assert_eq!(registry.take_new_incumbents(), [process(stamp(1, 5), &[])]);
    }

    #[test]
    fn a_successor_waits_for_the_end_of_its_predecessor() {
        let registry = with_candidate(5);
        let judge = |ms, occupant, location| registry.judge_successor(at(ms), STORE, occupant, location);
        assert_eq!(judge(60_000, Occupant::Process(1), Unverified), Duplicate);
        assert_eq!(judge(100, Occupant::Nobody, InPlace), Pending);
        assert_eq!(judge(500, Occupant::Nobody, InPlace), Admitted);
        assert_eq!(judge(9_000, Occupant::Nobody, Elsewhere), Pending);
        assert_eq!(judge(10_000, Occupant::Unknown, Elsewhere), Admitted);
        assert_eq!(judge(60_000, Occupant::Nobody, Unverified), Pending, "the original restarts");
        assert_eq!(judge(60_000, Occupant::Unknown, Unverified), Pending, "the original is paused");
    }
}
