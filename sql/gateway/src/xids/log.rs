//! What one gateway knows about its transactions with an id, and which of them a snapshot does not see. Pure logic.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
};

use proto::{
    Timestamp,
    wire::{XidReport, XidStatus},
};

/// The number of ended transactions that a gateway remembers. They take 4 MiB.
const MAX_ENDED: usize = 1 << 17;

/// Numbers the steps whose timestamp is not known yet, in the order in which they began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StepId(u64);

/// A step of a transaction that gets a timestamp from PD, which may turn out to lie below a snapshot.
#[derive(Clone, Copy, Debug)]
enum Step {
    Assignment,
    End { xid: u64 },
}

#[derive(Clone, Copy, Debug)]
struct EndedTransaction {
    xid: u64,
    /// Snapshots from this timestamp on count the transaction as ended.
    end_ts: Timestamp,
    /// The highest `end_ts` of this transaction and those before it in the log. It lets a search stop early.
    max_end_ts: Timestamp,
    status: XidStatus,
}

/// The running and the last ended transactions of a gateway.
#[derive(Debug)]
pub(super) struct XidLog {
    running: BTreeSet<u64>,
    open_steps: BTreeMap<StepId, Step>,
    next_step: StepId,
    ended: VecDeque<EndedTransaction>,
    capacity: usize,
    /// The log has dropped a transaction that snapshots below this timestamp may count as running.
    forgotten_until: Timestamp,
}

impl Default for XidLog {
    fn default() -> Self {
        XidLog {
            running: BTreeSet::new(),
            open_steps: BTreeMap::new(),
            next_step: StepId::default(),
            ended: VecDeque::new(),
            capacity: MAX_ENDED,
            forgotten_until: Timestamp::ZERO,
        }
    }
}

impl XidLog {
    /// Returns the id of the next step. That step and all later ones get timestamps above those that PD has issued.
    pub(super) fn next_step(&self) -> StepId {
        self.next_step
    }

    fn begin_step(&mut self, step: Step) -> StepId {
        let id = self.next_step;
        self.next_step.0 += 1;
        self.open_steps.insert(id, step);
        id
    }

    /// Records that a transaction is about to ask PD for its id.
    pub(super) fn begin_assignment(&mut self) -> StepId {
        self.begin_step(Step::Assignment)
    }

    /// Records the result of an assignment; `None` if it has failed.
    pub(super) fn finish_assignment(&mut self, step: StepId, xid: Option<u64>) {
        self.open_steps.remove(&step);
        self.running.extend(xid);
    }

    /// Records that a transaction is about to get the timestamp of its end.
    pub(super) fn begin_end(&mut self, xid: u64) -> StepId {
        self.begin_step(Step::End { xid })
    }

    /// Records that the transaction of `step` has ended at `end_ts`.
    pub(super) fn finish_end(&mut self, step: StepId, end_ts: Timestamp, status: XidStatus) {
        if let Some(Step::End { xid }) = self.open_steps.remove(&step) {
            self.running.remove(&xid);
            self.remember(xid, end_ts, status);
        }
    }

    /// Records the outcome of a transaction that this gateway does not run. No snapshot changes by it.
    pub(super) fn note_status(&mut self, xid: u64, status: XidStatus) {
        self.remember(xid, Timestamp(xid), status);
    }

    fn remember(&mut self, xid: u64, end_ts: Timestamp, status: XidStatus) {
        let max_end_ts = self.ended.back().map_or(end_ts, |last| last.max_end_ts.max(end_ts));
        if self.ended.len() == self.capacity
            && let Some(oldest) = self.ended.pop_front()
        {
            self.forgotten_until = oldest.max_end_ts;
        }
        self.ended.push_back(EndedTransaction { xid, end_ts, max_end_ts, status });
    }

    /// Returns the ids below `xmax` of the transactions that had not ended at `read_ts`. PD must have issued both
    /// timestamps before the step `first_later` began.
    pub(super) fn report(&self, read_ts: Timestamp, xmax: u64, first_later: StepId) -> XidReport {
        let recent = self.ended.iter().rev().take_while(|ended| ended.max_end_ts > read_ts);
        let ended_later = recent.filter(|ended| ended.end_ts > read_ts).map(|ended| ended.xid);
        let running = self.running.iter().copied().chain(ended_later).filter(|xid| *xid < xmax);

        let earlier_steps = || self.open_steps.range(..first_later).map(|(_, step)| *step);
        XidReport {
            running: running.collect(),
            is_too_old: read_ts < self.forgotten_until,
            awaits_id: earlier_steps().any(|step| matches!(step, Step::Assignment)),
            awaits_end: earlier_steps().any(|step| matches!(step, Step::End { xid } if xid < xmax)),
        }
    }

    /// Returns whether all transactions so far had ended at `ts`, so that no later snapshot counts one as running.
    pub(super) fn has_ended_all(&self, ts: Timestamp) -> bool {
        let is_idle = self.running.is_empty() && self.open_steps.is_empty();
        is_idle && self.ended.back().is_none_or(|last| last.max_end_ts <= ts)
    }

    /// Returns the present state of a transaction.
    pub(super) fn status(&self, xid: u64) -> XidStatus {
        if self.running.contains(&xid) {
            return XidStatus::InProgress;
        }

        let mut recent = self.ended.iter().rev().take_while(|ended| ended.max_end_ts.0 >= xid);
        let ended = recent.find(|ended| ended.xid == xid && ended.status != XidStatus::Unknown);
        ended.map_or(XidStatus::Unknown, |ended| ended.status)
    }
}

/// A value of the type `pg_snapshot`. Its text is `xmin:xmax:xip_list`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XidSnapshot {
    xmin: u64,
    xmax: u64,
    running: BTreeSet<u64>,
}

impl XidSnapshot {
    /// Creates the snapshot of the transaction `own_xid`, which counts for `xmin` but is not listed. The ids in `running`
    /// must lie below `xmax`.
    pub(super) fn new(xmax: u64, mut running: BTreeSet<u64>, own_xid: u64) -> Self {
        // The low 32 bits of a bound must not be zero. No transaction has such an id, so the next number means the same.
        let xmax = xmax + u64::from(xmax as u32 == 0);
        let xmin = running.first().copied().unwrap_or(xmax);
        running.remove(&own_xid);
        XidSnapshot { xmin, xmax, running }
    }
}

impl fmt::Display for XidSnapshot {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let running = Vec::from_iter(self.running.iter().map(u64::to_string));
        write!(formatter, "{}:{}:{}", self.xmin, self.xmax, running.join(","))
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    /// How far a transaction has come. It learns each timestamp one event after PD has issued it.
    #[derive(Clone, Copy, Debug)]
    enum Phase {
        Idle,
        AsksForId(StepId),
        GetsId(StepId, u64),
        Runs(u64),
        AsksForEnd(StepId, u64),
        GetsEnd(StepId, Timestamp),
    }

    /// A gateway with some sessions, and the truth about their transactions.
    struct Model {
        log: XidLog,
        clock: u64,
        sessions: [Phase; 4],
        end_by_xid: BTreeMap<u64, Timestamp>,
    }

    impl Model {
        fn tick(&mut self) -> u64 {
            self.clock += 1;
            self.clock
        }

        /// Moves a session on. Its end lies `ahead` of PD's clock, as that of a commit with an unknown outcome does.
        fn advance(&mut self, session: usize, ahead: u64) {
            self.sessions[session] = match self.sessions[session] {
                Phase::Idle => Phase::AsksForId(self.log.begin_assignment()),
                Phase::AsksForId(step) => {
                    let xid = self.tick();
                    self.end_by_xid.insert(xid, Timestamp::MAX);
                    Phase::GetsId(step, xid)
                }
                Phase::GetsId(step, xid) => {
                    self.log.finish_assignment(step, Some(xid));
                    Phase::Runs(xid)
                }
                Phase::Runs(xid) => Phase::AsksForEnd(self.log.begin_end(xid), xid),
                Phase::AsksForEnd(step, xid) => {
                    let end_ts = Timestamp(self.tick() + ahead);
                    self.end_by_xid.insert(xid, end_ts);
                    Phase::GetsEnd(step, end_ts)
                }
                Phase::GetsEnd(step, end_ts) => {
                    self.log.finish_end(step, end_ts, XidStatus::Committed);
                    Phase::Idle
                }
            };
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 128, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// Each snapshot is reported after each later event, and judged by how the transactions have ended in the end.
        #[test]
        fn a_report_has_the_transactions_that_end_after_the_snapshot(
            events in prop::collection::vec((0..5usize, prop_oneof![4 => Just(0u64), 1 => 1..10u64]), 1..150),
            capacity in 1..20usize,
        ) {
            let log = XidLog { capacity, ..XidLog::default() };
            let mut model = Model { log, clock: 0, sessions: [Phase::Idle; 4], end_by_xid: BTreeMap::new() };
            let mut snapshots = Vec::new();
            let mut reports = Vec::new();
            for (session, ahead) in events {
                if session < model.sessions.len() {
                    model.advance(session, ahead);
                } else {
                    let xmax = model.tick();
                    snapshots.push((Timestamp(xmax.saturating_sub(ahead)), xmax, model.log.next_step()));
                }
                for &(read_ts, xmax, first_later) in &snapshots {
                    reports.push((read_ts, xmax, model.log.report(read_ts, xmax, first_later)));
                }
                prop_assert!(model.log.ended.len() <= capacity);
            }

            for (read_ts, xmax, report) in reports {
                prop_assert!(!report.is_too_old || model.end_by_xid.len() > capacity);
                if report.is_too_old || report.awaits_id {
                    continue;
                }

                let unseen = model.end_by_xid.range(..xmax).filter(|(_, end_ts)| **end_ts > read_ts);
                let unseen = BTreeSet::from_iter(unseen.map(|(xid, _)| *xid));
                let reported = BTreeSet::from_iter(report.running);
                prop_assert!(reported.is_superset(&unseen), "an unseen transaction passes for visible");
                prop_assert!(report.awaits_end || reported == unseen);
            }
        }
    }

    #[test]
    fn only_steps_that_began_before_the_request_are_awaited() {
        let mut log = XidLog::default();
        let earlier = log.begin_assignment();
        let first_later = log.next_step();
        log.begin_assignment();
        assert!(log.report(Timestamp(10), 10, first_later).awaits_id);

        log.finish_assignment(earlier, Some(7));
        let end = log.begin_end(7);
        assert_eq!(log.report(Timestamp(10), 10, first_later), XidReport { running: vec![7], ..XidReport::default() });
        assert_eq!(log.status(7), XidStatus::InProgress);

        log.finish_end(end, Timestamp(12), XidStatus::Unknown);
        assert_eq!(log.status(7), XidStatus::Unknown);
        log.note_status(7, XidStatus::Aborted);
        assert_eq!(log.status(7), XidStatus::Aborted);
    }

    #[test]
    fn a_transaction_needs_the_log_from_its_assignment_to_its_end() {
        let mut log = XidLog::default();
        assert!(log.has_ended_all(Timestamp(1)));

        let assignment = log.begin_assignment();
        assert!(!log.has_ended_all(Timestamp::MAX));
        log.finish_assignment(assignment, Some(7));
        assert!(!log.has_ended_all(Timestamp::MAX));

        let end = log.begin_end(7);
        log.finish_end(end, Timestamp(12), XidStatus::Unknown);
        log.note_status(3, XidStatus::Committed);
        assert!(!log.has_ended_all(Timestamp(11)));
        assert!(log.has_ended_all(Timestamp(12)));
    }

    #[test]
    fn the_own_transaction_counts_only_for_xmin() {
        assert_eq!(XidSnapshot::new(9, BTreeSet::from([4, 6, 7]), 4).to_string(), "4:9:6,7");
        assert_eq!(XidSnapshot::new(1 << 32, BTreeSet::new(), 0).to_string(), "4294967297:4294967297:");
    }
}
