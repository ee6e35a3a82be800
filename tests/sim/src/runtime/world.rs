//! Virtual time, the event queue, and the state of each node: up, crashed or paused.

use std::{
    collections::BTreeMap,
    future::Future,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::executor::{Executor, panic_message};
use crate::{coverage::Coverage, trace::Trace};

/// A node of the simulated cluster, from 0.
pub type NodeIndex = usize;

/// The owner of an event or task. A node's events and tasks end when that node crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The test itself: clients, faults, checkers. Never crashes.
    Harness,
    /// A node between one boot and the next crash (an incarnation): its index, and the number of its earlier crashes.
    Node(NodeIndex, u64),
}

/// A simulation fails as a runaway after this many events. A normal run needs a few hundred times fewer.
const EVENTS_MAX: u64 = 20_000_000;

type EventCallback = Box<dyn FnOnce() + Send>;

struct Event {
    owner: Owner,
    label: &'static str,
    detail: u64,
    callback: EventCallback,
}

struct NodeState {
    incarnation: u64,
    is_up: bool,
    paused_until: Duration,
    /// The last time in which the machine's monotonic clock stands still.
    hidden_pause: Range<Duration>,
    /// The length of all earlier such times.
    earlier_hidden_time: Duration,
}

impl NodeState {
    fn hidden_time(&self, now: Duration) -> Duration {
        self.earlier_hidden_time + now.min(self.hidden_pause.end).saturating_sub(self.hidden_pause.start)
    }
}

struct State {
    now: Duration,
    sequence: u64,
    fired_count: u64,
    events: BTreeMap<(Duration, u64, u64), Event>,
    nodes: Vec<NodeState>,
    schedule_rng: ChaCha8Rng,
    trace: Trace,
    coverage: Coverage,
    failure: Option<String>,
    /// How often all machines have rebooted.
    reboot_count: u64,
}

struct Inner {
    seed: u64,
    state: Mutex<State>,
    executor: Executor,
}

/// The state of one simulation run: its virtual clock, event queue and tasks. Clones share the same state.
#[derive(Clone)]
pub struct World(Arc<Inner>);

impl World {
    /// A world of `nodes` nodes, all down.
    pub fn new(seed: u64, nodes: usize) -> World {
        let node = || NodeState {
            incarnation: 0,
            is_up: false,
            paused_until: Duration::ZERO,
            hidden_pause: Range::default(),
            earlier_hidden_time: Duration::ZERO,
        };
        let state = State {
            now: Duration::ZERO,
            sequence: 0,
            fired_count: 0,
            events: BTreeMap::new(),
            nodes: (0..nodes).map(|_| node()).collect(),
            schedule_rng: named_rng(seed, "schedule"),
            trace: Trace::default(),
            coverage: Coverage::default(),
            failure: None,
            reboot_count: 0,
        };
        World(Arc::new(Inner { seed, state: Mutex::new(state), executor: Executor::default() }))
    }

    /// Returns an independent random stream for `name`, so that one component's draws do not shift another's.
    pub fn rng(&self, name: &str) -> ChaCha8Rng {
        named_rng(self.0.seed, name)
    }

    /// Time since the run began.
    pub fn now(&self) -> Duration {
        self.0.state.lock().now
    }

    /// Schedules the callback `fire` to run after the delay `after`. It is dropped if its owner crashes first, and
    /// postponed while its owner is paused. `label` and `detail` are added to the run's trace hash.
    pub fn schedule(
        &self,
        owner: Owner,
        after: Duration,
        label: &'static str,
        detail: u64,
        fire: impl FnOnce() + Send + 'static,
    ) {
        let mut state = self.0.state.lock();
        let at = state.now + after;
        state.push_event(at, Event { owner, label, detail, callback: Box::new(fire) });
    }

    /// Spawns a task that is dropped when its owner crashes.
    pub fn spawn(&self, owner: Owner, task: impl Future<Output = ()> + Send + 'static) {
        if self.alive(owner) {
            self.0.executor.spawn(owner, Box::pin(task));
        }
    }

    /// Returns a future that completes once `after` of virtual time has passed.
    pub fn sleep(&self, owner: Owner, after: Duration) -> impl Future<Output = ()> + Send + use<> {
        let (done, woken) = tokio::sync::oneshot::channel();
        self.schedule(owner, after, "wake", 0, move || {
            let _ = done.send(());
        });
        async move {
            // The sender is only dropped when the owner crashes, and this future must then never complete.
            if woken.await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns whether `owner` is still running, that is, has not crashed.
    pub fn alive(&self, owner: Owner) -> bool {
        self.0.state.lock().is_alive(owner)
    }

    /// Returns the `Owner` for a node's current boot (incarnation); `None` if the node is down.
    pub fn owner(&self, node: NodeIndex) -> Option<Owner> {
        let state = self.0.state.lock();
        let n = &state.nodes[node];
        n.is_up.then_some(Owner::Node(node, n.incarnation))
    }

    /// Marks a node as up. Returns the `Owner` for its tasks and events, which is valid until the node's next crash.
    pub fn boot(&self, node: NodeIndex) -> Owner {
        let mut state = self.0.state.lock();
        let n = &mut state.nodes[node];
        assert!(!n.is_up, "node {node} is up already");
        n.is_up = true;
        n.paused_until = Duration::ZERO;
        let owner = Owner::Node(node, n.incarnation);
        state.trace.add("boot", node as u64);
        owner
    }

    /// Crashes a node: its tasks are dropped, and its events never fire.
    pub fn crash(&self, node: NodeIndex) {
        {
            let mut state = self.0.state.lock();
            let n = &mut state.nodes[node];
            n.is_up = false;
            n.incarnation += 1;
            state.trace.add("crash", node as u64);
            let now = state.now;
            tracing::debug!(?now, node, "crash");
        }
        self.0.executor.drop_tasks(|owner| matches!(owner, Owner::Node(n, _) if *n == node));
    }

    /// Freezes all tasks and events of a node for `duration`, as SIGSTOP or a stalled virtual machine would.
    pub fn pause(&self, node: NodeIndex, duration: Duration) {
        let mut state = self.0.state.lock();
        let until = state.now + duration;
        state.nodes[node].paused_until = until;
        state.trace.add("pause", node as u64);
    }

    /// Like [`World::pause`], but the node's monotonic clock stops too, as that of a virtual machine may.
    pub fn pause_machine(&self, node: NodeIndex, duration: Duration) {
        /// The clock stops this much later, because no real one shows the same time before and after a pause.
        const STOPPING_TIME: Duration = Duration::from_micros(1);

        self.pause(node, duration);
        let mut state = self.0.state.lock();
        let now = state.now;
        let machine = &mut state.nodes[node];
        machine.earlier_hidden_time = machine.hidden_time(now);
        machine.hidden_pause = now + STOPPING_TIME..now + duration;
    }

    /// Returns the time so far, without the pauses that the monotonic clock of the owner's machine has missed.
    pub fn running_time(&self, owner: Owner) -> Duration {
        let state = self.0.state.lock();
        match owner {
            Owner::Node(node, _) => state.now - state.nodes[node].hidden_time(state.now),
            Owner::Harness => state.now,
        }
    }

    /// Counts something for the coverage report.
    pub fn count(&self, description: &'static str, by: u64) {
        self.0.state.lock().coverage.add(description, by);
    }

    /// Gives all machines a new boot id, which the processes that start from now on see.
    pub fn reboot_machines(&self) {
        self.0.state.lock().reboot_count += 1;
    }

    /// Returns how often all machines have rebooted.
    pub fn reboot_count(&self) -> u64 {
        self.0.state.lock().reboot_count
    }

    /// Adds an event to the trace, whose hash shows whether two runs of a seed were identical.
    pub fn trace(&self, label: &'static str, detail: u64) {
        self.0.state.lock().trace.add(label, detail);
    }

    /// Ends the run as failed; the first message wins.
    pub fn fail(&self, message: impl Into<String>) {
        let mut state = self.0.state.lock();
        let at = state.now;
        let message = format!("at {at:?}: {}", message.into());
        state.failure.get_or_insert(message);
    }

    /// Returns how often each kind of fault and event has happened so far in this run.
    pub fn coverage(&self) -> Coverage {
        self.0.state.lock().coverage.clone()
    }

    /// Returns the hash of all simulation events so far, and the number of events. Two runs of a seed must agree on
    /// both.
    pub fn trace_hash(&self) -> (u64, u64) {
        let state = self.0.state.lock();
        (state.trace.hash(), state.fired_count)
    }

    /// Runs the simulation until `done` returns true. Fails if a failure is reported, or if virtual time exceeds
    /// `limit`.
    pub fn run(&self, limit: Duration, done: impl Fn() -> bool) -> Result<(), String> {
        let mut rng = self.rng("tasks");
        loop {
            if let Err(reason) = self.0.executor.run_until_idle(&mut rng) {
                self.fail(reason);
            }
            if let Some(failure) = self.0.state.lock().failure.clone() {
                return Err(failure);
            }
            if done() {
                return Ok(());
            }

            let Some(fire) = self.pop_event(limit)? else { continue };
            if let Err(panic) = catch_unwind(AssertUnwindSafe(fire)) {
                self.fail(format!("an event panicked: {}", panic_message(&*panic)));
            }
        }
    }

    /// Drops all tasks and events. They hold handles to this world, and would otherwise keep it alive.
    pub fn shut_down(&self) {
        self.0.executor.drop_tasks(|_| true);
        let events = std::mem::take(&mut self.0.state.lock().events);
        drop(events);
    }

    /// Pops the next event. Returns `None` if it was postponed for a paused owner, or dropped for a crashed one.
    fn pop_event(&self, limit: Duration) -> Result<Option<EventCallback>, String> {
        let mut state = self.0.state.lock();
        let Some(((at, _, _), event)) = state.events.pop_first() else {
            return Err("nothing is left to happen, and the run is not done: a task waits for ever".into());
        };

        state.fired_count += 1;
        if at > limit || state.fired_count > EVENTS_MAX {
            return Err(format!("not done after {at:?} of virtual time and {} events", state.fired_count));
        }
        state.now = at;

        if !state.is_alive(event.owner) {
            // Release the lock first: dropping the event may run destructors that call back into the world.
            drop(state);
            drop(event);
            return Ok(None);
        }
        if let Owner::Node(node, _) = event.owner
            && state.nodes[node].paused_until > at
        {
            let until = state.nodes[node].paused_until;
            state.push_event(until, event);
            return Ok(None);
        }

        let owner = match event.owner {
            Owner::Harness => u64::MAX,
            Owner::Node(node, _) => node as u64,
        };
        state.trace.add("at", at.as_nanos() as u64);
        state.trace.add(event.label, owner);
        state.trace.add("detail", event.detail);
        tracing::trace!(?at, label = event.label, owner, detail = event.detail, "event");
        Ok(Some(event.callback))
    }
}

impl State {
    fn push_event(&mut self, at: Duration, event: Event) {
        self.sequence += 1;
        let tie = self.schedule_rng.random();
        self.events.insert((at, tie, self.sequence), event);
    }
    fn is_alive(&self, owner: Owner) -> bool {
        match owner {
            Owner::Harness => true,
            Owner::Node(node, incarnation) => self.nodes[node].is_up && self.nodes[node].incarnation == incarnation,
        }
    }
}

fn named_rng(seed: u64, name: &str) -> ChaCha8Rng {
    let mut trace = Trace::default();
    trace.add_bytes(name.as_bytes());
    ChaCha8Rng::seed_from_u64(seed ^ trace.hash().rotate_left(17))
}
