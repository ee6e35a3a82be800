//! The caller's side of the frame protocol.
//!
//! ```text
//!   call ── encodes into the lane's queue ──► one write for all that is queued ── … ──► the call decodes
//! ```
//!
//! A lane is one connection with its calls. When the connection fails, so do the calls, and the next call opens a new
//! lane. No request is sent twice. Dropping a call cancels it on the callee.

use std::{
    collections::HashMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    io,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker, ready},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use node::CallError;
use parking_lot::{Mutex, RwLock};
use platform::{
    channels::Channels,
    clock::{SystemClock, Tasks},
};
use prost::Message;
use raftstore::{Instant, MonotonicClock};
use tokio::{runtime::Handle, sync::oneshot, time::Interval};

use super::{
    Frame, FrameKind, MAX_CALLS,
    connection::{Connection, ticker},
    put_frame, put_message,
    shared_task::SharedTask,
};

/// The maximum number of lanes to one node. One lane keeps only one thread busy, so a node opens one lane per two CPU
/// cores, up to this limit.
const MAX_LANES: usize = 8;
/// A lane refuses calls while this many bytes wait for its connection.
const MAX_QUEUE_BYTES: usize = 32 << 20;
/// The least time for which a check of a lane's deadlines puts off the next one, because each looks at all its calls.
/// Only a new call with an earlier deadline brings that forward.
const MIN_SWEEP_INTERVAL: Duration = Duration::from_millis(50);

/// Makes short calls to other nodes.
pub struct FrameCalls {
    channels: Arc<Channels>,
    tasks: Tasks,
    lanes_per_node: usize,
    /// The lanes to each node, by address. Each is opened on first use.
    lanes: RwLock<HashMap<String, [Option<Arc<Lane>>; MAX_LANES]>>,
}

struct Lane {
    address: String,
    state: Mutex<LaneState>,
    task: Arc<SharedTask>,
    /// The runtime of `task`.
    runtime: Handle,
}

#[derive(Default)]
struct LaneState {
    /// The frames that the connection has not taken yet.
    queue: BytesMut,
    last_id: u64,
    /// No byte of a request with a higher id has left `queue`.
    last_sent_id: u64,
    unanswered: HashMap<u64, Waiter>,
    /// When the deadlines are checked next. It stays when a call is answered, so that calls rarely touch the timer.
    next_sweep: Option<Instant>,
    /// The number of calls that have not returned. Those that are not in `unanswered` are ready to run.
    callers: usize,
    is_closed: bool,
}

struct Waiter {
    response: oneshot::Sender<Result<Bytes, CallError>>,
    deadline: Instant,
}

/// The one timer for the deadlines of a lane's calls.
struct SweepTimer {
    ticks: Interval,
    /// The time that `ticks` is set to, until it has come.
    due_at: Option<Instant>,
}

impl SweepTimer {
    /// Is ready from `time` on.
    fn poll_until(&mut self, context: &mut Context<'_>, time: Instant) -> Poll<()> {
        if self.due_at.replace(time) != Some(time) {
            self.ticks.reset_after(time.since(SystemClock.now()));
        }

        ready!(self.ticks.poll_tick(context));
        self.due_at = None;
        Poll::Ready(())
    }
}

/// Cancels a call that is dropped before its response has arrived.
struct CallGuard<'a> {
    lane: &'a Lane,
    id: u64,
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.lane.state.lock();
        state.callers -= 1;
        if state.unanswered.remove(&self.id).is_some() {
            put_frame(&mut state.queue, FrameKind::Cancel, self.id, &[]);
            drop(state);
            self.lane.task.wake_by_ref();
        }
    }
}

/// Fails a lane's calls if its task is dropped, because nothing else checks their deadlines.
struct LaneGuard(Arc<Lane>);

impl Drop for LaneGuard {
    fn drop(&mut self) {
        self.0.close("this node is stopping");
    }
}

impl FrameCalls {
    /// Creates the client, whose connections will run in `tasks`.
    pub fn new(channels: Arc<Channels>, tasks: Tasks) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        FrameCalls { channels, tasks, lanes_per_node: cores.div_ceil(2).min(MAX_LANES), lanes: RwLock::default() }
    }

    /// Like [`FrameCalls::new`], but all threads share one connection to each node. That suits rare calls, because each
    /// connection costs keep-alives.
    pub fn with_one_lane(channels: Arc<Channels>, tasks: Tasks) -> Self {
        FrameCalls { channels, tasks, lanes_per_node: 1, lanes: RwLock::default() }
    }

    /// Sends a small request, and waits for its response for about `limit`. Fails with `Unreachable` only if the
    /// request has not been sent and never will be.
    pub async fn call<Q: Message, A: Message + Default>(
        &self,
        address: &str,
        kind: FrameKind,
        request: &Q,
        limit: Duration,
    ) -> Result<A, CallError> {
        let lane = self.lane(address);
        let (sender, response) = oneshot::channel();
        let _guard = lane.enqueue(kind, request, Waiter { response: sender, deadline: SystemClock.now() + limit })?;
        lane.flush_together();

        let timeout = |_| CallError::Lost(format!("{address}: nothing within {limit:?}"));
        let payload = response.await.map_err(timeout)??;
        A::decode(payload).map_err(|error| CallError::Lost(format!("{address}: {error}")))
    }

    /// Returns the calling thread's lane to `address`. A thread always uses the same lane, so that a commit's requests
    /// travel together.
    fn lane(&self, address: &str) -> Arc<Lane> {
        thread_local! {
            static HASH: usize = BuildHasherDefault::<DefaultHasher>::default().hash_one(std::thread::current().id()) as usize;
        }
        let index = HASH.with(|hash| hash % self.lanes_per_node);

        let open = |slot: &Option<Arc<Lane>>| slot.clone().filter(|lane| !lane.state.lock().is_closed);
        if let Some(lane) = self.lanes.read().get(address).and_then(|lanes| open(&lanes[index])) {
            return lane;
        }

        let mut lanes = self.lanes.write();
        let slot = &mut lanes.entry(address.to_owned()).or_default()[index];
        open(slot).unwrap_or_else(|| slot.insert(self.open_lane(address)).clone())
    }

    fn open_lane(&self, address: &str) -> Arc<Lane> {
        let address = address.to_owned();
        let runtime = self.tasks.runtime().clone();
        let lane = Arc::new(Lane { address, state: Mutex::default(), task: Arc::default(), runtime });

        let guard = LaneGuard(lane.clone());
        let channels = self.channels.clone();
        self.tasks.run("calls to a node", async move {
            let error = guard.0.run(&channels).await;
            guard.0.close(&error.to_string());
            drop(guard);
        });
        lane
    }
}

impl Lane {
    fn enqueue(&self, kind: FrameKind, request: &impl Message, waiter: Waiter) -> Result<CallGuard<'_>, CallError> {
        let mut state = self.state.lock();
        if state.is_closed || state.unanswered.len() >= MAX_CALLS || state.queue.len() >= MAX_QUEUE_BYTES {
            let reason = if state.is_closed { "the connection has just ended" } else { "too many calls wait" };
            return Err(CallError::Unreachable(format!("{}: {reason}", self.address)));
        }

        state.last_id += 1;
        state.callers += 1;
        let id = state.last_id;
        state.next_sweep = Some(state.next_sweep.map_or(waiter.deadline, |time| time.min(waiter.deadline)));
        state.unanswered.insert(id, waiter);
        put_message(&mut state.queue, kind, id, request);
        Ok(CallGuard { lane: self, id })
    }

    /// Flushes the queue now, or at the end of the enclosing [`raftstore::together`].
    fn flush_together(self: &Arc<Self>) {
        let lane = self.clone();
        let flush: Arc<dyn Fn() + Send + Sync> = Arc::new(move || lane.flush());
        raftstore::wake_together(&flush);
    }

    /// Has the queue written in the way that is cheapest for the calling thread.
    fn flush(&self) {
        let others_are_ready = {
            let state = self.state.lock();
            if state.queue.is_empty() {
                return;
            }
            state.callers > state.unanswered.len()
        };

        if tokio::task::try_id().is_none() {
            self.task.poll_inline();
        } else if others_are_ready && Handle::try_current().is_ok_and(|runtime| runtime.id() == self.runtime.id()) {
            // Their next requests can share the write. A yield wakes its waker after this worker's ready tasks have
            // run. That would take too long on a runtime for bulk work.
            let waker = Waker::from(self.task.clone());
            _ = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&waker));
        } else {
            // On its own runtime, the task runs next on this worker, and takes all requests of the caller's poll.
            self.task.wake_by_ref();
        }
    }

    /// Connects, and carries the calls until the connection fails.
    async fn run(self: &Arc<Self>, channels: &Channels) -> io::Error {
        let mut connecting = pin!(channels.connect_for_frames(&self.address));
        let mut sweeps = ticker(MIN_SWEEP_INTERVAL);
        let mut connection = loop {
            tokio::select! {
                socket = &mut connecting => match socket {
                    Ok(socket) => break Connection::new(socket),
                    Err(error) => return error,
                },
                _ = sweeps.tick() => self.cancel_overdue_calls(),
            }
        };

        let lane = self.clone();
        let mut timer = SweepTimer { ticks: sweeps, due_at: None };
        let running = self.task.run(move |context, _| {
            // Read first, so that requests count as unsent if the peer is known to have closed the connection.
            connection.receive(context, |frame| lane.deliver(frame))?;
            connection.flush(context)?;

            if connection.output.is_empty() {
                let mut state = lane.state.lock();
                state.last_sent_id = state.last_id;
                std::mem::swap(&mut state.queue, &mut connection.output);
            }

            // Check this only now: a caller whose request has just been taken does not ask for another step.
            let next_sweep = lane.state.lock().next_sweep;
            if next_sweep.is_some_and(|time| timer.poll_until(context, time).is_ready()) {
                lane.cancel_overdue_calls();
                context.waker().wake_by_ref();
            }
            connection.flush(context)
        });
        running.await
    }

    fn deliver(&self, frame: Frame) -> io::Result<()> {
        if frame.kind != FrameKind::Response {
            return Err(io::Error::other(format!("a frame of kind {:?} is no response", frame.kind)));
        }
        let waiter = self.state.lock().unanswered.remove(&frame.id);
        if let Some(waiter) = waiter {
            // The caller may have given up meanwhile.
            _ = waiter.response.send(Ok(frame.payload));
        }
        Ok(())
    }

    /// Drops the waiters whose deadline has passed, which their calls take for a timeout. Sets the next sweep.
    fn cancel_overdue_calls(&self) {
        let now = SystemClock.now();
        let mut state = self.state.lock();
        let overdue = Vec::from_iter(state.unanswered.extract_if(|_, waiter| waiter.deadline <= now));
        for (id, _) in &overdue {
            put_frame(&mut state.queue, FrameKind::Cancel, *id, &[]);
        }

        let first_deadline = state.unanswered.values().map(|waiter| waiter.deadline).min();
        state.next_sweep = first_deadline.map(|deadline| deadline.max(now + MIN_SWEEP_INTERVAL));
        // Unlock before the callers wake.
        drop(state);
    }

    fn close(&self, reason: &str) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.queue = BytesMut::new();
        let unanswered = std::mem::take(&mut state.unanswered);
        let last_sent_id = state.last_sent_id;
        drop(state);

        for (id, waiter) in unanswered {
            let reason = format!("{}: {reason}", self.address);
            let error = if id > last_sent_id { CallError::Unreachable(reason) } else { CallError::Lost(reason) };
            _ = waiter.response.send(Err(error));
        }
    }
}
