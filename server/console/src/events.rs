//! The web console's event log: region splits, merges and moves, elections, and changes of store state.
//!
//! Each node records the events itself. PD cannot supply the history, because a newly elected PD leader does not know
//! which region changes its predecessor scheduled.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use proto::wire::{OperatorState, OperatorStatus};
use serde::Serialize;

use crate::cluster::Snapshot;

/// The number of events that are kept.
const EVENTS_MAX: usize = 200;

/// Something that happened to a region or a store.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Event {
    /// When the event happened, in milliseconds since 1970. A region change has the time of its start while it runs,
    /// and then that of its end: it may have waited long, for example for a stopped store.
    pub at_ms: u64,
    /// The kind of event: `store`, `election` or `pd`. For a region change that PD scheduled, it is instead the name of
    /// the scheduling rule that caused the change.
    pub kind: String,
    /// The id of the region that the event concerns, or 0 if there is none.
    pub region: u64,
    /// A human-readable description of the event.
    pub text: String,
    /// If the event is a region change that PD scheduled, the reason for it. Empty for other events.
    pub reason: String,
    /// If the event is a region change that PD scheduled, its state as in `flaredb.operators`. Empty for other events.
    pub state: String,
    /// Why the region change failed, if this event is a failed change that PD scheduled. Otherwise empty.
    pub outcome: String,
    /// Identifies the PD operator (scheduled region change) behind this event, if any, as (PD's Raft term, operator
    /// id).
    #[serde(skip)]
    operator: Option<(u64, u64)>,
}

/// The web console's event log. It also remembers the last known cluster state, in order to detect changes.
#[derive(Debug, Default)]
pub struct EventLog {
    /// The logged events, newest first.
    events: VecDeque<Event>,
    pd_store: u64,
    store_states: HashMap<u64, String>,
    /// Maps each region id to the id of the store that was last known to lead the region.
    leaders: HashMap<u64, u64>,
    previous_ms: u64,
}

impl EventLog {
    /// The events, newest first.
    pub fn events(&self) -> &VecDeque<Event> {
        &self.events
    }

    /// Adds events to the log: for what has changed since the previous cluster snapshot, and for the region changes
    /// (`operators`) that PD is running or has finished.
    pub fn record(&mut self, snapshot: &Snapshot, operators: &[OperatorStatus]) {
        self.record_stores(snapshot);
        self.record_elections(snapshot, operators);
        self.record_operators(snapshot, operators);
        self.events.make_contiguous().sort_by_key(|event| std::cmp::Reverse(event.at_ms));
        self.events.truncate(EVENTS_MAX);
        self.previous_ms = snapshot.at_ms;
    }

    fn push(&mut self, snapshot: &Snapshot, kind: &str, text: String) {
        self.events.push_front(Event { at_ms: snapshot.at_ms, kind: kind.to_owned(), text, ..Event::default() });
    }

    fn record_stores(&mut self, snapshot: &Snapshot) {
        let states = snapshot.stores.iter().map(|store| (store.id, store.state.clone())).collect();
        let before = std::mem::replace(&mut self.store_states, states);
        let pd_before = std::mem::replace(&mut self.pd_store, snapshot.pd_store);
        if before.is_empty() {
            return;
        }

        for store in snapshot.stores.iter().filter(|store| before.get(&store.id) != Some(&store.state)) {
            self.push(snapshot, "store", format!("Store {} is {}", store.id, store.state));
        }
        if pd_before != snapshot.pd_store {
            self.push(snapshot, "pd", format!("PD moved from store {pd_before} to store {}", snapshot.pd_store));
        }
    }

    /// Logs each Raft leader change since the previous cluster snapshot as an election. Regions with a running or
    /// recent PD operator are skipped, because the operator is the likely cause of their leader change.
    fn record_elections(&mut self, snapshot: &Snapshot, operators: &[OperatorStatus]) {
        let since_ms = snapshot.at_ms.saturating_sub(self.previous_ms) + snapshot.refresh_ms();
        let is_recent = |operator: &&OperatorStatus| {
            operator.state() == OperatorState::Running || operator.age_ms.saturating_sub(operator.ran_ms) <= since_ms
        };
        let planned: BTreeSet<u64> = operators.iter().filter(is_recent).map(|operator| operator.region_id).collect();

        let before = std::mem::take(&mut self.leaders);
        let mut moves = BTreeMap::<(u64, u64), usize>::new();
        for region in &snapshot.regions {
            let old = before.get(&region.id).copied().unwrap_or(region.leader);
            let new = if region.leader == 0 { old } else { region.leader };
            self.leaders.insert(region.id, new);
            if old != 0 && old != new && !planned.contains(&region.id) {
                *moves.entry((old, new)).or_default() += 1;
            }
        }

        for ((from, to), count) in moves {
            let leaders = if count == 1 { "leader" } else { "leaders" };
            self.push(snapshot, "election", format!("{count} {leaders} moved from store {from} to store {to}"));
        }
    }

    fn record_operators(&mut self, snapshot: &Snapshot, operators: &[OperatorStatus]) {
        let listed: BTreeSet<_> = operators.iter().map(|operator| (snapshot.pd_term, operator.id)).collect();
        self.events.retain(|event| event.operator.is_none_or(|key| !listed.contains(&key)));

        // A region change (operator) that was running, and that PD no longer lists, has ended with an unknown result.
        // Clear its state.
        for event in self.events.iter_mut().filter(|event| event.state == "running") {
            event.state.clear();
        }

        self.events.extend(operators.iter().map(|operator| Event {
            at_ms: snapshot.at_ms.saturating_sub(operator.age_ms.saturating_sub(operator.ran_ms)),
            kind: operator.rule.clone(),
            region: operator.region_id,
            text: operator.steps.join("; "),
            reason: operator.reason.clone(),
            state: operator.state().as_str_name().trim_start_matches("OPERATOR_STATE_").to_lowercase(),
            outcome: operator.outcome.clone(),
            operator: Some((snapshot.pd_term, operator.id)),
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::test_snapshot;

    #[test]
    fn a_failover_is_logged_although_the_new_pd_first_knows_no_leaders() {
        let mut log = EventLog::default();
        log.record(&test_snapshot(1, &[1, 1, 2]), &[]);
        log.record(&Snapshot { pd_store: 3, ..test_snapshot(2, &[0, 0, 0]) }, &[]);
        let mut after = Snapshot { pd_store: 3, ..test_snapshot(3, &[3, 3, 2]) };
        after.stores[0].state = "disconnected".into();
        log.record(&after, &[]);

        assert_eq!(
            Vec::from_iter(log.events().iter().map(|event| event.text.as_str())),
            ["2 leaders moved from store 1 to store 3", "Store 1 is disconnected", "PD moved from store 1 to store 3"]
        );
    }

    #[test]
    fn an_operator_is_logged_once_and_outlives_its_pd() {
        let running = OperatorStatus { id: 7, region_id: 1, reason: "balance".into(), ..OperatorStatus::default() };
        let done = OperatorStatus { state: OperatorState::Done.into(), ..running.clone() };
        let mut log = EventLog::default();
        log.record(&test_snapshot(1, &[1]), &[running]);
        log.record(&test_snapshot(2, &[2]), &[done]);
        log.record(&Snapshot { pd_term: 2, ..test_snapshot(3, &[2]) }, &[]);
        let logged = Vec::from_iter(log.events().iter().map(|event| (event.reason.as_str(), event.state.as_str())));
        assert_eq!(logged, [("balance", "done")]);
    }

    #[test]
    fn a_finished_operator_has_the_time_of_its_end() {
        let mut log = EventLog::default();
        let running = OperatorStatus { id: 7, region_id: 1, age_ms: 1_000, ..OperatorStatus::default() };
        log.record(&test_snapshot(11_000, &[1]), std::slice::from_ref(&running));
        assert_eq!(log.events()[0].at_ms, 10_000);

        let done = OperatorStatus { state: OperatorState::Done.into(), age_ms: 9_000, ran_ms: 8_000, ..running };
        log.record(&test_snapshot(19_000, &[2]), &[done]);
        assert_eq!(log.events()[0].at_ms, 18_000);
    }

    #[test]
    fn the_log_is_bounded() {
        let operators = Vec::from_iter((0..1_000).map(|id| OperatorStatus { id, ..OperatorStatus::default() }));
        let mut log = EventLog::default();
        log.record(&test_snapshot(1, &[1]), &operators);
        assert_eq!(log.events().len(), EVENTS_MAX);
    }
}
