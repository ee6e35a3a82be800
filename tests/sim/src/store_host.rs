//! Drives one store's state machine (`StoreCore`) with simulation events, as `raftstore::driver` does with threads.
//!
//! ```text
//!   inbox wakes ──► turn ──► answers, messages          (at once)
//!                    │ log write ──► append ┄ sync time ┄► LogWritten      one at a time, in order
//!                    │ apply     ┄ apply time ┄► Applied                   one at a time, in order
//!                    │   ├ batches of the pool ┄ a longer time ┄► Applied  side by side
//!                    │   └ heavy tasks ┄ a longer time ┄► Applied          one at a time, in order
//!                    │ upkeep    ┄ sync time ┄► engine synced, log purged ► UpkeepDone
//!                    └ snapshots ┄ made ┄► SnapshotMade; taken step by step ┄► SnapshotTaken   one at a time
//! ```
//!
//! The node may crash between any two of these steps. It then loses a random suffix of what was appended or applied but
//! not synced.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use prost::Message;
use proto::{LogIndex, PD_REGION, Peer, PeerRole, RegionId, Term, wire};
use raftstore::{
    Applier, Effects, Event, MonotonicClock, ReplicaStatus, Role, SnapshotDriver, StoreCore, StoreHandle, Transport,
    apply::{ApplyRouter, WorkerBatch, is_heavy},
    effect::{ApplyResult, ApplyTask, ApplyWork, LogWrite, MergeStep, RegionChange, SnapshotTask},
    engine::Engine,
    engine::run::RunIndex,
    log::LogEngine,
    snapshot::SnapshotInstaller,
};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::{
    check::raft_invariants::RaftInvariantChecker, disk::DISK_BYTES, machines::Machine, runtime::World, trace::Trace,
};

/// The upper bound of the random delay between waking a simulated store and its next loop iteration.
const WAKE_UP_MAX: Duration = Duration::from_micros(40);
/// The number of election timeouts after which every leader knows that a store is dead: two, plus one for clock drift
/// and network delay.
const SILENT_ELECTIONS: u32 = 3;
/// The maximum simulated time for applying one batch of committed Raft entries.
const APPLY_MAX: Duration = Duration::from_micros(300);
/// The maximum simulated time for one task of the apply thread, or one batch of the pool.
const BACKGROUND_APPLY_MAX: Duration = Duration::from_millis(2);
/// One in this many ordinary entries counts as heavy, because the workloads write few large ones.
const HEAVY_EVERY: u64 = 8;
/// The maximum time that creating a snapshot takes.
const MAKE_MAX: Duration = Duration::from_millis(30);

/// The simulated environment that a store runs in.
pub struct StoreDrivers {
    /// The simulation that the store runs in.
    pub world: World,
    /// The simulated machine, with the store's clock, disk and storage engines.
    pub machine: Machine,
    /// The machine's state engine, or a buffer in front of it.
    pub engine: Arc<dyn Engine>,
    /// The Raft transport to other stores.
    pub transport: Arc<dyn Transport>,
    /// Checks the Raft invariants across all stores, such as one leader per term.
    pub raft_checker: Arc<RaftInvariantChecker>,
    /// The store's own random stream.
    pub rng: ChaCha8Rng,
}

struct HostState {
    core: StoreCore,
    turn_is_due: bool,
    queued_writes: Vec<LogWrite>,
    writing: bool,
    /// Whether a timer is already set to wake the store, so that it sends the Raft appends that it has held back.
    has_alarm: bool,
    queued_applies: Vec<ApplyTask>,
    applying: bool,
    router: ApplyRouter,
    /// The queue of the simulated apply thread, which is working on the first task.
    background_applies: VecDeque<ApplyTask>,
    /// The task queues of the store's two simulated snapshot threads. One creates and sends snapshots, the other
    /// applies them.
    snapshot_queues: [SnapshotQueue; 2],
    /// The last term in which this store led each region.
    last_leader_terms: BTreeMap<RegionId, Term>,
    hibernated_regions: BTreeSet<RegionId>,
    rng: ChaCha8Rng,
}

/// The task queue of one simulated thread that creates or applies Raft snapshots.
#[derive(Default)]
struct SnapshotQueue {
    tasks: VecDeque<SnapshotTask>,
    busy: bool,
}

/// A store that runs in the simulator.
pub struct StoreHost {
    drivers: StoreDrivers,
    handle: StoreHandle,
    applier: Applier,
    snapshots: SnapshotDriver,
    /// After a store has been inactive for this long, every Raft leader must have noticed that it is dead.
    failure_detection_time: Duration,
    state: Mutex<HostState>,
}

impl StoreHost {
    /// Starts running the store's state machine `core`, until its node crashes.
    pub fn start(core: StoreCore, handle: StoreHandle, drivers: StoreDrivers) -> Arc<StoreHost> {
        let applier = Applier::new(drivers.engine.clone(), core.config());
        let silence = core.config().election_timeout() * SILENT_ELECTIONS;
        let rng = drivers.rng.clone();
        let state = HostState {
            router: ApplyRouter::new(core.config()),
            background_applies: VecDeque::new(),
            core,
            turn_is_due: false,
            queued_writes: Vec::new(),
            writing: false,
            has_alarm: false,
            queued_applies: Vec::new(),
            applying: false,
            snapshot_queues: Default::default(),
            last_leader_terms: BTreeMap::new(),
            hibernated_regions: BTreeSet::new(),
            rng,
        };

        let engine = drivers.engine.clone();
        let log = drivers.machine.log.clone();
        let snapshots = SnapshotDriver::new(engine, log, drivers.transport.clone(), handle.clone());
        let host = Arc::new(StoreHost {
            handle,
            applier,
            snapshots,
            failure_detection_time: silence,
            state: Mutex::new(state),
            drivers,
        });

        let waker = Arc::downgrade(&host);
        host.handle.set_waker(move || {
            if let Some(host) = waker.upgrade() {
                host.wake();
            }
        });
        host.drivers.world.spawn(host.drivers.machine.owner, host.clone().tick());
        host
    }

    /// Wakes the store at least once per tick, and reports changes of the free disk space.
    async fn tick(self: Arc<Self>) {
        let mut free = DISK_BYTES;
        loop {
            let seen = self.drivers.machine.disk.free();
            if std::mem::replace(&mut free, seen) != seen {
                self.handle.disk_free(seen);
            }
            let due = self.state.lock().core.next_turn().since(self.drivers.machine.clock.now());
            // Sleep for at least 100 µs. With a shorter sleep, a slow clock might not advance, and this loop would
            // spin.
            kv::Clock::sleep(&self.drivers.machine.clock, due.max(Duration::from_micros(100))).await;
            // Schedule the store's next iteration instead of running it now, so that other events can run first, as
            // with real threads.
            self.wake();
        }
    }

    /// Reports leaders and leases to the Raft invariant checker, and counts elections, hibernations and lease expiries.
    fn report_leaders(&self) {
        let world = &self.drivers.world;
        let raft_checker = &self.drivers.raft_checker;
        let store = self.handle.store();
        let now = self.drivers.machine.clock.now();
        raft_checker.stirs(store, world.now());

        let mut verdicts = Vec::new();
        for status in self.handle.statuses() {
            let view = &status.view;
            let leads = view.role == Role::Leader;
            let lease = view.lease_until.filter(|_| leads).map(|until| self.drivers.machine.clock.true_time(until));
            verdicts.push(raft_checker.lease(&view.region, store, world.now(), lease));

            let fell_asleep = {
                let asleep = &mut self.state.lock().hibernated_regions;
                let was_asleep =
                    if view.asleep { !asleep.insert(view.region.id) } else { asleep.remove(&view.region.id) };
                view.asleep && !was_asleep
            };
            world.count("regions that fell asleep", u64::from(fell_asleep));

            if !leads {
                continue;
            }
            verdicts.push(raft_checker.leads(view.region.id, view.term, store));
            if self.state.lock().last_leader_terms.insert(view.region.id, view.term) != Some(view.term) {
                world.count("elections", 1);
            }
            if !view.asleep && view.lease_until.is_some_and(|until| until <= now) {
                world.count("lease expiries", 1);
            }
        }

        for reason in verdicts.into_iter().filter_map(Result::err) {
            world.fail(reason);
        }
    }

    fn schedule(
        self: &Arc<Self>,
        after: Duration,
        label: &'static str,
        detail: u64,
        then: impl FnOnce(&Arc<Self>) + Send + 'static,
    ) {
        let host = self.clone();
        self.drivers.world.schedule(self.drivers.machine.owner, after, label, detail, move || then(&host));
    }

    /// Schedules one iteration of the store loop after a short random delay, unless one is already due.
    fn wake(self: &Arc<Self>) {
        let after = {
            let mut busy = self.state.lock();
            if std::mem::replace(&mut busy.turn_is_due, true) {
                return;
            }
            busy.rng.random_range(Duration::ZERO..WAKE_UP_MAX)
        };
        self.schedule(after, "turn", 0, |host| host.run_loop_once());
    }

    fn run_loop_once(self: &Arc<Self>) {
        let events = self.handle.take_events();
        let now = self.drivers.machine.clock.now();
        let mut effects: Effects = {
            let mut state = self.state.lock();
            state.turn_is_due = false;
            state.core.turn(now, events)
        };

        if let Some(raftstore::LogConflict::Lost(region)) = effects.log_conflict {
            let store = self.handle.store();
            self.drivers.world.fail(format!("the log of {region} on {store} lacks entries that it has acknowledged"));
        }
        if let Some(raftstore::LogConflict::Diverged(region)) = effects.log_conflict {
            let store = self.handle.store();
            self.drivers.world.fail(format!("the leader of {region} contradicts what {store} has committed"));
        }

        self.handle.answer(&mut effects);
        self.schedule_append_flush();
        self.report_leaders();

        if let Some(write) = &effects.log {
            self.check_log_write(write);
        }
        for (store, messages) in std::mem::take(&mut effects.sends) {
            self.drivers.transport.send(store, messages);
        }
        {
            let mut state = self.state.lock();
            state.queued_writes.extend(effects.log);
            state.queued_applies.extend(effects.apply);
            for task in std::mem::take(&mut effects.snapshots) {
                let taking = matches!(task, SnapshotTask::Take(_) | SnapshotTask::Refuse(_));
                state.snapshot_queues[usize::from(taking)].tasks.push_back(task);
            }
        }

        self.start_log_writes();
        self.schedule_apply();
        self.start_next_snapshot_task(0);
        self.start_next_snapshot_task(1);

        if effects.maintenance {
            let time = self.drivers.machine.disk.sync_time();
            self.schedule(time, "upkeep", 0, |host| {
                host.drivers.engine.sync().expect("memory does not fail");
                host.drivers.machine.log.purge().expect("memory does not fail");
                host.handle.complete(Event::MaintenanceDone);
            });
        }
    }

    /// A leader may hold back Raft appends to followers that are not needed for the quorum. This sets a timer that
    /// wakes the store when they are due, which may be before its next tick.
    fn schedule_append_flush(self: &Arc<Self>) {
        let due = {
            let mut busy = self.state.lock();
            let Some(due) = busy.core.holds_appends_until().filter(|_| !busy.has_alarm) else { return };
            busy.has_alarm = true;
            due
        };
        self.schedule(due.since(self.drivers.machine.clock.now()), "alarm", 0, |host| {
            host.state.lock().has_alarm = false;
            host.wake();
        });
    }

    /// Starts all waiting log writes, unless a write is already in flight.
    fn start_log_writes(self: &Arc<Self>) {
        let writes = {
            let mut state = self.state.lock();
            if state.writing || state.queued_writes.is_empty() {
                return;
            }
            state.writing = true;
            std::mem::take(&mut state.queued_writes)
        };
        if self.drivers.machine.disk.has_failed() {
            // The disk has failed, so this write never completes. The fault injector will crash the node.
            return;
        }

        let last = writes.last().expect("some wait").sequence;
        let sync = writes.iter().any(|write| write.sync);
        for write in writes {
            self.drivers.machine.log.write(write.batch, false).expect("memory does not fail");
        }

        let time = if sync { self.drivers.machine.disk.sync_time() } else { Duration::from_micros(5) };
        self.schedule(time, "log written", last, move |host| {
            if sync {
                host.drivers.machine.log.sync().expect("memory does not fail");
            }
            host.state.lock().writing = false;
            host.handle.complete(Event::LogWritten(last));
            host.start_log_writes();
        });
    }

    /// Schedules applying all queued Raft entries after a random delay, unless an apply round is already running.
    fn schedule_apply(self: &Arc<Self>) {
        let after = {
            let mut state = self.state.lock();
            if state.applying || state.queued_applies.is_empty() {
                return;
            }
            state.applying = true;
            state.rng.random_range(Duration::ZERO..APPLY_MAX)
        };

        self.schedule(after, "apply", 0, |host| {
            let (inline, pooled, was_idle) = {
                let mut state = host.state.lock();
                let tasks = std::mem::take(&mut state.queued_applies);
                let was_idle = state.router.is_idle();
                // Each store picks other entries. CommitMerge has a context, and must stay light.
                let is_picked = |index: u64| (index + host.handle.store().0).is_multiple_of(HEAVY_EVERY);
                let routed = state.router.route(tasks, |e| is_heavy(e) || (e.context.is_empty() && is_picked(e.index)));
                state.background_applies.extend(routed.background);
                state.applying = false;
                (routed.inline, routed.pooled, was_idle)
            };

            if was_idle {
                host.schedule_background_apply();
            } else {
                host.drivers.world.count("applies beside the apply thread", inline.len() as u64);
            }
            if !inline.is_empty() {
                host.apply(inline);
            }
            for batch in pooled {
                host.schedule_pooled_apply(batch);
            }
        });
    }

    /// Schedules the end of a batch of the simulated apply pool.
    fn schedule_pooled_apply(self: &Arc<Self>, batch: WorkerBatch) {
        let after = self.state.lock().rng.random_range(Duration::ZERO..BACKGROUND_APPLY_MAX);
        self.schedule(after, "pooled apply", batch.worker as u64, move |host| {
            {
                let state = &mut *host.state.lock();
                state.router.finish_batch(batch.worker, &mut state.queued_applies);
            }
            host.drivers.world.count("applies in the pool", 1);
            host.apply(batch.tasks);
        });
    }

    /// Schedules the end of the simulated apply thread's next task, if it has one.
    fn schedule_background_apply(self: &Arc<Self>) {
        if self.state.lock().router.is_idle() {
            return;
        }
        let after = self.state.lock().rng.random_range(Duration::ZERO..BACKGROUND_APPLY_MAX);
        self.schedule(after, "background apply", 0, |host| {
            let task = {
                let state = &mut *host.state.lock();
                state.router.finish_oldest(&mut state.queued_applies);
                state.background_applies.pop_front().expect("the router has counted it")
            };
            host.apply(vec![task]);
            host.schedule_background_apply();
        });
    }

    fn apply(&self, tasks: Vec<ApplyTask>) {
        for task in &tasks {
            self.check_applied_entries(task);
        }
        let old_runs = self.runs();
        let applied = self.applier.run(tasks).expect("what is committed applies");
        for result in &applied {
            self.check_runs_at_splits(result, &old_runs);
        }
        if applied.iter().any(includes_merge) {
            self.drivers.world.count("merges beside runs", u64::from(!old_runs.is_empty()));
            self.drivers.raft_checker.merged(self.handle.store());
        }
        for marked in self.applier.take_marked() {
            self.handle.keep_verified(marked.hash());
        }
        self.handle.complete(Event::Applied(applied));
    }

    fn runs(&self) -> RunIndex {
        self.handle.engine_snapshot().runs().clone()
    }

    /// Fails the simulation if a split has left a run lock across a new border.
    fn check_runs_at_splits(&self, result: &ApplyResult, old_runs: &RunIndex) {
        let ApplyResult::Entries { outcomes, .. } = result else { return };
        for outcome in outcomes {
            let Some(Ok(RegionChange::Split { regions, .. })) = &outcome.change else { continue };
            for border in regions[1..].iter().map(|region| &region.range.start) {
                self.drivers.world.count("runs cut", old_runs.depth(border, border) as u64);
                if self.runs().depth(border, border) > 0 {
                    self.drivers.world.fail(format!("a run crosses the border {border:?}"));
                }
            }
        }
    }

    /// Begins the next queued task of one of the store's simulated Raft snapshot threads.
    fn start_next_snapshot_task(self: &Arc<Self>, thread: usize) {
        let (task, after) = {
            let mut state = self.state.lock();
            let work = &mut state.snapshot_queues[thread];
            if work.busy {
                return;
            }
            let Some(task) = work.tasks.pop_front() else { return };
            work.busy = true;
            (task, state.rng.random_range(Duration::ZERO..MAKE_MAX))
        };

        self.schedule(after, "snapshot task", thread as u64, move |host| match host.snapshots.start(task) {
            Some(taking) => {
                host.drivers.raft_checker.takes_snapshot(host.handle.store());
                host.install_snapshot(thread, taking);
            }
            None => host.finish_snapshot_task(thread),
        });
    }

    /// Installs a received Raft snapshot step by step. Each step takes as long as a disk sync, and the node may crash
    /// between any two.
    fn install_snapshot(self: &Arc<Self>, thread: usize, mut taking: SnapshotInstaller) {
        let time = self.drivers.machine.disk.sync_time();
        self.schedule(time, "snapshot step", taking.region().0, move |host| {
            if taking.step().expect("memory does not fail") {
                host.drivers.world.count("snapshots", 1);
                host.drivers.world.count("snapshots beside runs", u64::from(!host.runs().is_empty()));
                host.snapshots.taken(&taking);
                host.finish_snapshot_task(thread);
            } else {
                host.install_snapshot(thread, taking)
            }
        });
    }

    fn finish_snapshot_task(self: &Arc<Self>, thread: usize) {
        self.state.lock().snapshot_queues[thread].busy = false;
        self.start_next_snapshot_task(thread);
    }

    /// Checks a write to the Raft log, and fails the run on a violation. The write must not recreate an existing log.
    /// Each membership change in it must also pass the Raft invariant checker.
    fn check_log_write(&self, write: &LogWrite) {
        let silence = self.failure_detection_time;
        let world = &self.drivers.world;
        let raft_checker = &self.drivers.raft_checker;
        for (region, change) in &write.batch.regions {
            let begins = change.removed && change.truncated.is_some();
            if begins && self.drivers.machine.log.load(*region).expect("memory does not fail").is_some() {
                // Recreating an existing Raft log would lose the votes and entries that the replica has acknowledged.
                world.fail(format!("{region}: {} begins a log anew that exists", self.handle.store()));
            }

            for entry in change.entries.iter().filter(|entry| !entry.context.is_empty()) {
                // Only membership changes matter here. Skip other entries that use Raft's `context` field, such as
                // region merges.
                let Ok(membership) = wire::Membership::decode(&*entry.context) else { continue };
                let peers: Vec<_> = membership.peers.into_iter().filter_map(|p| Peer::try_from(p).ok()).collect();
                if peers.iter().any(|p| matches!(p.role, PeerRole::IncomingVoter | PeerRole::DemotingVoter)) {
                    let position = (*region, LogIndex(entry.index), Term(entry.term));
                    if let Err(reason) = raft_checker.proposes_voters(position, &peers, world.now(), silence) {
                        world.fail(reason);
                    }
                }
            }
        }
    }

    fn check_applied_entries(&self, task: &ApplyTask) {
        let ApplyWork::Entries(entries) = &task.work else { return };
        for entry in entries {
            let index = LogIndex(entry.index);
            let term = Term(entry.term);
            let ruling = self.drivers.raft_checker.applies(
                task.region.id,
                index,
                term,
                Trace::of(&entry.data),
                self.handle.store(),
            );
            ruling.unwrap_or_else(|reason| self.drivers.world.fail(reason));
        }
    }

    /// The store's handle.
    pub fn handle(&self) -> &StoreHandle {
        &self.handle
    }
}

/// Returns whether the applied Raft entries include a completed region merge.
fn includes_merge(applied: &ApplyResult) -> bool {
    let ApplyResult::Entries { outcomes, .. } = applied else { return false };
    let absorbs =
        |change: &RegionChange| matches!(change, RegionChange::Merge { step: MergeStep::Absorbed { .. }, .. });
    outcomes.iter().any(|outcome| matches!(&outcome.change, Some(Ok(change)) if absorbs(change)))
}

/// Whether a store leads any region.
pub fn leads(handle: &StoreHandle) -> bool {
    handle.statuses().iter().any(|status| status.view.role == Role::Leader)
}

/// Returns the regions that a store still leads although it could hand them to another voter that is active and caught
/// up. Each comes with its Raft term.
pub fn leads_beside_heirs(handle: &StoreHandle) -> BTreeSet<(RegionId, Term)> {
    let has_heir = |status: &ReplicaStatus| {
        let voters =
            status.view.region.peers.iter().filter(|p| p.role == PeerRole::Voter && p.id != status.view.peer.id);
        let level = |peer: &Peer| {
            let progress = status.progress.iter().find(|p| p.peer == peer.id);
            progress.is_some_and(|p| p.active && p.matched >= status.committed)
        };
        voters.clone().any(level)
    };
    let led_regions =
        handle.statuses().into_iter().filter(|status| status.view.role == Role::Leader && has_heir(status));
    led_regions.map(|status| (status.view.region.id, status.view.term)).collect()
}

/// Whether a store leads PD's region.
pub fn leads_pd(handle: &StoreHandle) -> bool {
    let mut regions = handle.statuses().into_iter().map(|status| status.view);
    regions.any(|view| view.region.id == PD_REGION && view.role == Role::Leader)
}
