//! The commit of one transaction as a state machine. It does no I/O: events in, effects out.
//!
//! ```text
//!            all keys in one region, leader agrees
//!   Start ─► Prewriting ───────────────────────────────────────────────► Finish(commit_ts)
//!               │ │      several regions (Split): async commit, all keys locked  ▲  all in background
//!               │ ├──────────────────────────────────────────────────────────────┤
//!               │ │      too many keys for that, or no 1PC: locks                │
//!               │ └─► Timestamp ─► Committing the primary's region ──────────────┤  the rest in background
//!               │         │              │                                       │
//!               │ refused │ refused      │ answers lost until the deadline       │
//!               ▼         ▼              ▼                                       │
//!            roll back, Finish(error)   Asking the primary ── it is committed ───┘
//!                                            │        └────── rolled back now: Finish(error)
//!                                            └ no answer: Finish(CommitUnknown)
//! ```
//!
//! The reads of a serializable transaction are also validated. If all its reads and writes are in one region, the 1PC
//! validates them. Otherwise:
//!
//! ```text
//!   Start, Split or ReadsElsewhere ─► Validating at C ─► prewrites that commit at C, and at nothing else ─► Finish(C)
//!                                          │                   └ a leader cannot use C: two-phase commit, and the
//!                                          └ refused: Finish     reads are validated again at its commit timestamp
//! ```
//!
//! An async commit is committed as soon as all its locks are written, whichever client notices that first. If the last
//! prewrite responses are missing, other clients may already consider it committed. The committer then asks the
//! primary, as for a lost 1PC.
//!
//! A lost response never counts as a failure. The request is sent again, which is safe because the store recognises
//! duplicates. If a 1PC fails after one of its responses was lost, or a commit is still unanswered at the deadline, the
//! committer rolls back the primary. That either reports the commit or makes it impossible.
//!
//! Flow control may refuse prewrites for any length of time. Each refusal that shows the transaction to be undecided
//! starts the commit's time anew. Until the primary is locked, the other refused requests wait for it, because
//! heartbeats keep only a primary lock alive.
//!
//! A large transaction that has already written all its locks (`spill.rs`) skips Prewriting, and starts at Timestamp.
//!
//! The committer knows nothing of regions. It asks for runs (index ranges) of mutations to be sent, and its caller
//! answers `Split` when a run has to be divided.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use proto::{
    Timestamp,
    wire::{LockRecord, Mutation},
};

use crate::Error;

/// Identifies a request, so that its response can be matched to it.
pub type SendId = u32;

/// A range of indexes into the transaction's sorted mutations, also called a run.
pub type MutationRange = Range<usize>;

/// The retry state of a request: its earlier attempts, and the minimum pause that the store asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetryState {
    /// The number of earlier attempts, which determines the backoff. With 0, the request is sent without a pause.
    pub count: u32,
    /// The minimum pause before the retry, as requested by the store.
    pub least: Duration,
}

/// The commit protocol that a prewrite belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// One-phase commit: a single request with all keys of the transaction, in one region.
    OnePc,
    /// Async commit: committed once all locks are written.
    Async,
    /// Two-phase commit: committed once the primary is committed.
    TwoPc,
}

/// The protocols that a commit tries. Only the routes tell whether one request can carry all its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocols {
    /// One phase if one request has all keys, and otherwise async commit.
    OnePcOrAsync,
    /// One phase if one request has all keys, and otherwise two phases.
    OnePcOrTwoPc,
    /// Two phases, also in one region.
    TwoPc,
    /// Only the second phase, because all writes are stored as locks. The only mutation is the primary's.
    SecondPhase,
}

impl Protocols {
    /// Returns the protocol of a prewrite that has all keys, or of one that has some.
    fn of_prewrite(self, has_all_keys: bool) -> Protocol {
        match self {
            Protocols::OnePcOrAsync | Protocols::OnePcOrTwoPc if has_all_keys => Protocol::OnePc,
            Protocols::OnePcOrAsync => Protocol::Async,
            _ => Protocol::TwoPc,
        }
    }
}

/// An I/O action that the `Committer` state machine asks its caller to perform.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Prewrite the mutations of `run` with one request to one region. If they need several requests, report
    /// `Event::Split` instead.
    Prewrite {
        /// The request's id, which the resulting `Event` must carry.
        id: SendId,
        /// The indexes of the mutations to prewrite.
        run: MutationRange,
        /// Whether the prewrite is a 1PC, or part of an async or two-phase commit.
        protocol: Protocol,
        /// The timestamp at which a serializable transaction's reads were validated; the commit must use it. `None` if
        /// there are no reads, or if this request is a 1PC that validates them itself.
        validated: Option<Timestamp>,
        /// The request's earlier attempts, which determine the backoff before it is sent.
        repeat: RetryState,
    },
    /// Take a timestamp from PD and validate the transaction's reads at it; then report `Validated`.
    Validate,
    /// Resolve a blocking lock, or wait briefly for it; then report `Cleared`.
    ClearLock {
        /// The id of the prewrite request that the lock has blocked.
        id: SendId,
        /// The lock that has blocked the prewrite. It belongs to another transaction.
        lock: LockRecord,
    },
    /// Fetch a commit timestamp from PD, which must be below `max_commit_ts`. Then check that the reads are unchanged
    /// at that timestamp, and that the row locks are still held.
    TakeTimestamp,
    /// Commit the keys of `run`, including the primary, with one request to one region. If they need several requests,
    /// report `Event::Split` instead.
    CommitPrimary {
        /// The request's id, which the resulting `Event` must carry.
        id: SendId,
        /// The indexes of the mutations to commit. The first is the primary.
        run: MutationRange,
        /// The timestamp at which to commit the keys.
        commit_ts: Timestamp,
        /// The request's earlier attempts, which determine the backoff before it is sent.
        repeat: RetryState,
    },
    /// Find out the transaction's outcome by trying to roll back its primary key. If it has already committed, the
    /// response says so.
    AskPrimary {
        /// The request's earlier attempts, which determine the backoff before it is sent.
        repeat: RetryState,
    },
    /// Commit the remaining keys in the background. No event is reported.
    CommitRest {
        /// The indexes of the mutations whose locks are still to be committed.
        runs: Vec<MutationRange>,
        /// The timestamp at which the transaction has committed.
        commit_ts: Timestamp,
    },
    /// Roll back the keys that may be locked, in the background. No event is reported.
    Rollback {
        /// The indexes of the mutations whose keys may be locked.
        runs: Vec<MutationRange>,
    },
    /// The outcome of the commit. This is the last effect.
    Finish(Result<Timestamp, Error>),
}

/// An input to the `Committer` state machine, mostly the result of an `Effect`.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// Starts the commit.
    Start,
    /// The request was not sent, because its keys lie in several regions or are too large for one request. The ranges
    /// are the parts to send instead.
    Split(SendId, Vec<MutationRange>),
    /// The reads cannot be validated as part of the 1PC request: some lie in another region, or the leader has
    /// declined. This attempt wrote nothing.
    ReadsElsewhere(SendId),
    /// The result of `Validate`: the timestamp at which the reads are still unchanged.
    Validated(Result<Timestamp, Error>),
    /// The prewrite has locked its keys. The timestamp is the highest `min_commit_ts` of those locks.
    Prewritten(SendId, Timestamp),
    /// An async-commit prewrite has locked its keys, but the leader fell back to two-phase commit. The transaction is
    /// not committed until its primary key is.
    Undecided(SendId),
    /// The transaction is committed at this timestamp. Either a 1PC request has committed it, or another client has
    /// done so while resolving its locks.
    IsCommitted(SendId, Timestamp),
    /// A lock of another transaction is in the way; nothing was written.
    Locked(SendId, LockRecord),
    /// The result of `Effect::ClearLock`: the lock that blocked this prewrite was resolved, or the wait for it is over.
    Cleared(SendId),
    /// The request failed permanently. This attempt wrote nothing.
    Refused(SendId, Error),
    /// The request was certainly not executed. Send it again after at least this pause.
    Again(SendId, Duration),
    /// Like `Again`, for a prewrite that flow control has refused while the commit's catalog lease still held.
    Throttled(SendId, Duration),
    /// The response was lost. The request may have been executed, or may still be.
    Lost(SendId),
    /// The result of `Effect::TakeTimestamp`: the commit timestamp, or the reason why the transaction cannot commit.
    Timestamp(Result<Timestamp, Error>),
    /// The primary is committed.
    Committed(SendId),
    /// The commit timestamp is below the primary lock's `min_commit_ts`. Nothing was written.
    CommitTsTooLow(SendId),
    /// The result of `Effect::AskPrimary`: the transaction's commit timestamp, or `None` if it is rolled back.
    Outcome(Option<Timestamp>),
    /// The primary did not answer. Ask again after at least this pause.
    NoOutcome(Duration),
    /// The deadline has passed. Queued requests are no longer sent.
    Deadline(String),
}

#[derive(Debug)]
struct InFlightRequest {
    mutation_range: MutationRange,
    protocol: Protocol,
    attempts: u32,
    /// Whether an earlier attempt may have been executed, or may still be.
    may_have_executed: bool,
}

#[derive(Debug)]
enum CommitPhase {
    Prewriting,
    /// The reads are being validated, and `runs` are prewritten afterwards.
    Validating {
        runs: Vec<MutationRange>,
        /// Whether an earlier request for these keys got no response.
        may_have_executed: bool,
    },
    /// All keys are locked, and the commit timestamp is being fetched.
    Timestamp,
    /// The request that commits the primary, and with it the transaction, is in flight.
    Committing {
        id: SendId,
        run: MutationRange,
        commit_ts: Timestamp,
        attempts: u32,
        /// Whether an earlier attempt got no response.
        may_have_executed: bool,
    },
    /// The outcome is in doubt. An attempt to roll back the primary settles it.
    CheckingPrimary {
        /// The error to report if the transaction turns out not to have committed.
        cause: Error,
        commit_ts: Option<Timestamp>,
        attempts: u32,
    },
    Done,
}

/// One transaction's commit.
#[derive(Debug)]
pub struct Committer {
    mutations: Vec<Mutation>,
    phase: CommitPhase,
    in_flight_requests: BTreeMap<SendId, InFlightRequest>,
    prewritten_ranges: Vec<MutationRange>,
    /// Those of `in_flight_requests` that flow control has refused, and that are sent again once the primary is locked.
    requests_awaiting_primary: Vec<SendId>,
    protocols: Protocols,
    /// Whether async-commit prewrites were sent, so that the transaction is committed once all of them succeed.
    pub(super) is_async_commit: bool,
    /// Whether a leader has answered an async-commit prewrite by falling back to two-phase commit.
    pub(super) fell_back_to_2pc: bool,
    /// Whether the transaction has reads to validate.
    has_reads_to_validate: bool,
    /// The timestamp at which the reads were validated.
    reads_validated_ts: Option<Timestamp>,
    /// The highest minimum commit timestamp of the locks written so far.
    min_commit_ts: Timestamp,
    /// Whether the response to a 1PC request was lost. That request may still commit, until the primary is rolled back.
    is_one_pc_response_lost: bool,
    last_send_id: SendId,
}

impl Committer {
    /// Creates the committer for a non-empty list of mutations, sorted by key. The first key is the primary.
    /// `has_reads` is true if there are reads to validate.
    pub fn new(mutations: Vec<Mutation>, protocols: Protocols, has_reads: bool) -> Self {
        assert!(!mutations.is_empty(), "a transaction without writes needs no commit");

        let is_prewritten = protocols == Protocols::SecondPhase;
        Committer {
            phase: if is_prewritten { CommitPhase::Timestamp } else { CommitPhase::Prewriting },
            prewritten_ranges: Vec::from_iter(is_prewritten.then_some(0..mutations.len())),
            mutations,
            in_flight_requests: BTreeMap::new(),
            requests_awaiting_primary: Vec::new(),
            protocols,
            is_async_commit: false,
            fell_back_to_2pc: false,
            has_reads_to_validate: has_reads,
            reads_validated_ts: None,
            min_commit_ts: Timestamp::ZERO,
            is_one_pc_response_lost: false,
            last_send_id: 0,
        }
    }

    /// Returns the transaction's mutations, sorted by key.
    pub fn mutations(&self) -> &[Mutation] {
        &self.mutations
    }

    /// Returns whether the transaction has prewritten locks, whose TTL must be extended by heartbeats.
    pub fn holds_locks(&self) -> bool {
        match self.phase {
            CommitPhase::Prewriting | CommitPhase::Timestamp => !self.prewritten_ranges.is_empty(),
            CommitPhase::Committing { .. } => true,
            CommitPhase::Validating { .. } | CommitPhase::CheckingPrimary { .. } | CommitPhase::Done => false,
        }
    }

    /// Returns whether the commit is in its prewrite phase.
    pub fn is_prewriting(&self) -> bool {
        matches!(self.phase, CommitPhase::Prewriting)
    }

    /// Returns whether the commit's time starts anew with `event`, which has not been handled yet. That takes a refusal
    /// by flow control, and the certainty that the transaction has not committed.
    pub fn restarts_time(&self, event: &Event) -> bool {
        let Event::Throttled(id, _) = event else { return false };
        let Some(request) = self.in_flight_requests.get(id) else { return false };
        let may_be_decided = self.is_one_pc_response_lost || (self.is_async_commit && request.may_have_executed);
        self.is_prewriting() && !may_be_decided
    }

    /// Handles an event, and returns the effects to perform.
    pub fn step(&mut self, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        match self.phase {
            CommitPhase::Prewriting => self.step_prewriting(event, &mut effects),
            CommitPhase::Validating { .. } => self.step_validating(event, &mut effects),
            CommitPhase::Timestamp => self.step_fetching_commit_ts(event, &mut effects),
            CommitPhase::Committing { .. } => self.step_committing(event, &mut effects),
            CommitPhase::CheckingPrimary { .. } => self.step_checking_primary_status(event, &mut effects),
            CommitPhase::Done => {}
        }
        effects
    }

    /// Handles an event while the prewrites, which lock the written keys, are in flight.
    fn step_prewriting(&mut self, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Start => {
                let all = 0..self.mutations.len();
                let protocol = self.protocols.of_prewrite(true);
                let may_have_executed = false;
                self.prewrite(all, protocol, may_have_executed, effects);
            }
            Event::Split(id, runs) => {
                let Some(request) = self.in_flight_requests.remove(&id) else { return };
                let protocol = self.protocols.of_prewrite(false);
                // An async commit is decided by its last lock, so its reads must be validated before the first.
                if self.has_reads_to_validate && self.reads_validated_ts.is_none() && protocol == Protocol::Async {
                    return self.start_read_validation(runs, request.may_have_executed, effects);
                }
                for run in runs {
                    self.prewrite(run, protocol, request.may_have_executed, effects);
                }
            }
            Event::ReadsElsewhere(id) => {
                let Some(request) = self.in_flight_requests.remove(&id) else { return };
                self.start_read_validation(vec![request.mutation_range], request.may_have_executed, effects);
            }
            Event::Prewritten(id, min_commit_ts) => self.on_prewritten(id, min_commit_ts, effects),
            // The leader has fallen back to two-phase commit, so the locks no longer determine the commit timestamp.
            Event::Undecided(id) => {
                self.fell_back_to_2pc = true;
                self.is_async_commit = false;
                self.on_prewritten(id, Timestamp::ZERO, effects);
            }
            Event::IsCommitted(_, ts) => self.finish_committed(ts, effects),
            Event::Locked(id, lock) => effects.push(Effect::ClearLock { id, lock }),
            // A request is sent again at once after a blocking lock, and otherwise after a backoff. Only a lost one
            // (`true`) may have been executed.
            Event::Cleared(id) => self.resend_prewrite(id, None, false, effects),
            Event::Again(id, least) => self.resend_prewrite(id, Some(least), false, effects),
            Event::Lost(id) => self.resend_prewrite(id, Some(Duration::ZERO), true, effects),
            Event::Throttled(id, least) => self.on_throttled(id, least, effects),
            Event::Refused(id, error) => {
                // This attempt wrote nothing, but a lost one may have. Its keys are then rolled back too.
                if let Some(request) = self.in_flight_requests.remove(&id)
                    && request.may_have_executed
                {
                    self.prewritten_ranges.push(request.mutation_range);
                }
                self.fail_or_check_primary(error, effects);
            }
            Event::Deadline(reason) => self.fail_or_check_primary(Error::Unavailable(reason), effects),
            Event::Timestamp(_)
            | Event::Validated(_)
            | Event::Committed(_)
            | Event::CommitTsTooLow(_)
            | Event::Outcome(_)
            | Event::NoOutcome(_) => {}
        }
    }

    /// Sends the prewrite `id` again after flow control has refused it, unless it has to wait for the primary's.
    fn on_throttled(&mut self, id: SendId, least: Duration, effects: &mut Vec<Effect>) {
        let is_primary_locked = self.prewritten_ranges.iter().any(|run| run.start == 0);
        let Some(request) = self.in_flight_requests.get_mut(&id) else { return };
        // The store has answered, so the earlier attempts are no reason for a longer timeout.
        request.attempts = 1;
        if is_primary_locked || request.mutation_range.start == 0 {
            self.resend_prewrite(id, Some(least), false, effects);
        } else {
            self.requests_awaiting_primary.push(id);
        }
    }

    /// Records that the prewrite `id` has locked its keys. After the last one, goes on to decide the commit.
    fn on_prewritten(&mut self, id: SendId, min_commit_ts: Timestamp, effects: &mut Vec<Effect>) {
        let Some(request) = self.in_flight_requests.remove(&id) else { return };
        if request.mutation_range.start == 0 {
            for waiting in std::mem::take(&mut self.requests_awaiting_primary) {
                self.resend_prewrite(waiting, None, false, effects);
            }
        }

        self.prewritten_ranges.push(request.mutation_range);
        self.min_commit_ts = self.min_commit_ts.max(min_commit_ts);
        if !self.in_flight_requests.is_empty() {
            return;
        }

        assert!(self.is_fully_prewritten(), "no mutation is lost when a request is split");

        // All keys are locked, which already commits an async commit.
        if request.protocol == Protocol::Async && !self.fell_back_to_2pc {
            return self.finish_committed(self.min_commit_ts, effects);
        }

        self.phase = CommitPhase::Timestamp;
        effects.push(Effect::TakeTimestamp);
    }

    /// Starts to validate a serializable transaction's reads. The mutations in `runs` are prewritten afterwards.
    /// `may_have_executed` is true if an earlier 1PC request with those mutations got no response.
    fn start_read_validation(&mut self, runs: Vec<MutationRange>, may_have_executed: bool, effects: &mut Vec<Effect>) {
        self.phase = CommitPhase::Validating { runs, may_have_executed };
        effects.push(Effect::Validate);
    }

    /// Handles the result of validating a serializable transaction's reads: starts the prewrites, or fails.
    fn step_validating(&mut self, event: Event, effects: &mut Vec<Effect>) {
        let CommitPhase::Validating { runs, may_have_executed } = &mut self.phase else { return };
        let result = match event {
            Event::Validated(result) => result,
            Event::Deadline(reason) => Err(Error::Unavailable(reason)),
            _ => return,
        };

        let runs = std::mem::take(runs);
        let may_have_executed = *may_have_executed;
        match result {
            Ok(validated_ts) => {
                self.reads_validated_ts = Some(validated_ts);
                self.phase = CommitPhase::Prewriting;
                // A run is the keys of one request. If there is only one, that request can commit by itself.
                let protocol = self.protocols.of_prewrite(runs.len() == 1);
                for run in runs {
                    self.prewrite(run, protocol, may_have_executed, effects);
                }
            }
            Err(error) => {
                // A lost request may have locked the keys, so they are rolled back.
                if may_have_executed {
                    self.prewritten_ranges.extend(runs);
                }
                self.fail_or_check_primary(error, effects);
            }
        }
    }

    /// Handles an event while the commit timestamp is fetched. Once it is there, starts to commit the primary key.
    fn step_fetching_commit_ts(&mut self, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Start => effects.push(Effect::TakeTimestamp),
            Event::Timestamp(Ok(commit_ts)) => {
                assert!(self.is_fully_prewritten(), "the primary is committed only after all keys are locked");

                // Only the primary's run decides the outcome. The others are committed in the background.
                let primary_run = self.prewritten_ranges.iter().position(|run| run.start == 0);
                let run = self.prewritten_ranges.swap_remove(primary_run.expect("the primary is prewritten"));

                let id = self.allocate_send_id();
                effects.push(Effect::CommitPrimary { id, run: run.clone(), commit_ts, repeat: RetryState::default() });
                self.phase = CommitPhase::Committing { id, run, commit_ts, attempts: 1, may_have_executed: false };
            }
            Event::Timestamp(Err(error)) => self.fail_or_check_primary(error, effects),
            Event::Deadline(reason) => self.fail_or_check_primary(Error::Unavailable(reason), effects),
            _ => {}
        }
    }

    /// Handles an event while the commit of the primary key, which decides the transaction, is in flight.
    fn step_committing(&mut self, event: Event, effects: &mut Vec<Effect>) {
        let CommitPhase::Committing { id, run, commit_ts, attempts, may_have_executed } = &mut self.phase else {
            return;
        };
        let id = *id;
        let commit_ts = *commit_ts;

        match event {
            Event::Committed(event_id) if event_id == id => self.finish_committed(commit_ts, effects),
            // The first part has the primary. The others are committed in the background.
            Event::Split(event_id, runs) if event_id == id => {
                let mut runs = runs.into_iter();
                *run = runs.next().expect("a run is cut into runs");
                let repeat = RetryState::default();
                effects.push(Effect::CommitPrimary { id, run: run.clone(), commit_ts, repeat });
                self.prewritten_ranges.extend(runs);
            }
            Event::Again(event_id, least) if event_id == id => {
                let repeat = RetryState { count: *attempts, least };
                *attempts += 1;
                effects.push(Effect::CommitPrimary { id, run: run.clone(), commit_ts, repeat });
            }
            Event::Lost(event_id) if event_id == id => {
                *may_have_executed = true;
                let repeat = RetryState { count: *attempts, least: Duration::ZERO };
                *attempts += 1;
                effects.push(Effect::CommitPrimary { id, run: run.clone(), commit_ts, repeat });
            }
            // Retry with a later timestamp. This is safe: a delayed copy of the refused request has the same low
            // timestamp, so it is refused too.
            Event::CommitTsTooLow(event_id) if event_id == id => {
                self.prewritten_ranges.push(run.clone());
                self.phase = CommitPhase::Timestamp;
                effects.push(Effect::TakeTimestamp);
            }
            Event::Refused(event_id, error) if event_id == id => {
                // `Aborted` means that the primary is rolled back, so no lost attempt can have committed it.
                let is_in_doubt = *may_have_executed && !matches!(error, Error::Aborted);
                self.prewritten_ranges.push(run.clone());
                self.stop_retrying_primary_commit(error, commit_ts, is_in_doubt, effects);
            }
            Event::Deadline(reason) => {
                let is_in_doubt = *may_have_executed;
                self.prewritten_ranges.push(run.clone());
                self.stop_retrying_primary_commit(Error::Unavailable(reason), commit_ts, is_in_doubt, effects);
            }
            _ => {}
        }
    }

    /// Stops sending the primary's commit. If a lost attempt may have succeeded, the primary must tell the outcome.
    fn stop_retrying_primary_commit(
        &mut self,
        error: Error,
        commit_ts: Timestamp,
        is_in_doubt: bool,
        effects: &mut Vec<Effect>,
    ) {
        if is_in_doubt {
            self.start_primary_status_check(error, Some(commit_ts), effects);
        } else {
            self.fail_or_check_primary(error, effects);
        }
    }

    /// Handles an event while the outcome is in doubt, and the primary key's region is asked for it.
    fn step_checking_primary_status(&mut self, event: Event, effects: &mut Vec<Effect>) {
        let CommitPhase::CheckingPrimary { cause, commit_ts, attempts } = &mut self.phase else { return };
        match event {
            Event::Outcome(Some(ts)) => {
                assert!(
                    commit_ts.is_none_or(|chosen_ts| chosen_ts == ts),
                    "committed at another timestamp than was asked for"
                );
                self.finish_committed(ts, effects);
            }
            Event::Outcome(None) => {
                let error = cause.clone();
                self.abort(error, effects);
            }
            Event::NoOutcome(least) => {
                effects.push(Effect::AskPrimary { repeat: RetryState { count: *attempts, least } });
                *attempts += 1;
            }
            Event::IsCommitted(_, ts) => self.finish_committed(ts, effects),
            Event::Deadline(reason) => {
                let error = Error::CommitUnknown(format!("{reason}; before that: {cause}"));
                self.finish(Err(error), effects);
            }
            _ => {}
        }
    }

    /// Returns whether the stores have confirmed the locks of all mutations.
    fn is_fully_prewritten(&self) -> bool {
        self.prewritten_ranges.iter().map(MutationRange::len).sum::<usize>() == self.mutations.len()
    }

    fn allocate_send_id(&mut self) -> SendId {
        self.last_send_id += 1;
        self.last_send_id
    }

    /// Emits the first prewrite of `run`, under a new id.
    fn prewrite(&mut self, run: MutationRange, protocol: Protocol, may_have_executed: bool, effects: &mut Vec<Effect>) {
        assert!(
            protocol != Protocol::OnePc || run.len() == self.mutations.len(),
            "a 1PC has all keys of its transaction"
        );
        assert!(
            protocol != Protocol::Async || !self.has_reads_to_validate || self.reads_validated_ts.is_some(),
            "the reads are validated before the locks that decide an async commit"
        );

        let id = self.allocate_send_id();
        self.is_async_commit |= protocol == Protocol::Async && !self.fell_back_to_2pc;

        let validated = self.reads_validated_ts;
        let repeat = RetryState::default();
        effects.push(Effect::Prewrite { id, run: run.clone(), protocol, validated, repeat });
        self.in_flight_requests
            .insert(id, InFlightRequest { mutation_range: run, protocol, attempts: 1, may_have_executed });
    }

    /// Emits the prewrite `id` again, with a backoff if `pause` is set. `is_lost` is true if it got no response.
    fn resend_prewrite(&mut self, id: SendId, pause: Option<Duration>, is_lost: bool, effects: &mut Vec<Effect>) {
        let Some(request) = self.in_flight_requests.get_mut(&id) else { return };
        request.may_have_executed |= is_lost;
        self.is_one_pc_response_lost |= is_lost && request.protocol == Protocol::OnePc;

        let repeat = pause.map_or(RetryState::default(), |least| RetryState { count: request.attempts, least });
        request.attempts += 1;
        let run = request.mutation_range.clone();
        let protocol = request.protocol;
        let validated = self.reads_validated_ts;
        effects.push(Effect::Prewrite { id, run, protocol, validated, repeat });
    }

    /// Finishes the commit successfully, and emits the effect that commits the remaining locks in the background. For
    /// an async commit, these include the keys whose prewrite response has not arrived.
    fn finish_committed(&mut self, commit_ts: Timestamp, effects: &mut Vec<Effect>) {
        assert!(
            !matches!(self.phase, CommitPhase::Validating { .. } | CommitPhase::Timestamp),
            "the secondaries are committed only after the decision"
        );

        let mut runs = std::mem::take(&mut self.prewritten_ranges);
        if self.is_async_commit {
            runs.extend(
                std::mem::take(&mut self.in_flight_requests).into_values().map(|request| request.mutation_range),
            );
        }
        // Sort the keys so that the primary is committed first. Other clients can then resolve the rest without
        // waiting.
        runs.sort_by_key(|run| run.start);

        if !runs.is_empty() {
            effects.push(Effect::CommitRest { runs, commit_ts });
        }
        self.finish(Ok(commit_ts), effects);
    }

    /// Fails the commit with `error`, unless it may have succeeded unnoticed. That is possible if a 1PC response was
    /// lost, or if all locks of an async commit may be written. In those cases, first asks the primary key's region for
    /// the outcome.
    fn fail_or_check_primary(&mut self, error: Error, effects: &mut Vec<Effect>) {
        let pending = self.in_flight_requests.values().map(|request| &request.mutation_range);
        let may_be_locked: usize = self.prewritten_ranges.iter().chain(pending).map(MutationRange::len).sum();
        if self.is_one_pc_response_lost || (self.is_async_commit && may_be_locked == self.mutations.len()) {
            return self.start_primary_status_check(error, None, effects);
        }
        self.abort(error, effects);
    }

    /// Finishes a transaction that can no longer commit, and rolls back the keys that may be locked.
    fn abort(&mut self, error: Error, effects: &mut Vec<Effect>) {
        assert!(
            !self.is_one_pc_response_lost || matches!(self.phase, CommitPhase::CheckingPrimary { .. }),
            "a 1PC without a response counts as failed only once its primary is rolled back"
        );

        let mut runs = std::mem::take(&mut self.prewritten_ranges);
        runs.extend(std::mem::take(&mut self.in_flight_requests).into_values().map(|request| request.mutation_range));
        runs.sort_by_key(|run| run.start);
        if !runs.is_empty() {
            effects.push(Effect::Rollback { runs });
        }
        self.finish(Err(error), effects);
    }

    fn start_primary_status_check(&mut self, cause: Error, commit_ts: Option<Timestamp>, effects: &mut Vec<Effect>) {
        self.phase = CommitPhase::CheckingPrimary { cause, commit_ts, attempts: 1 };
        effects.push(Effect::AskPrimary { repeat: RetryState::default() });
    }

    fn finish(&mut self, outcome: Result<Timestamp, Error>, effects: &mut Vec<Effect>) {
        self.phase = CommitPhase::Done;
        self.in_flight_requests.clear();
        effects.push(Effect::Finish(outcome));
    }
}
