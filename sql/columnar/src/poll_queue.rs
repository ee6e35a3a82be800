//! Lets short queries go first on a runtime that long ones fill.
//!
//! A runtime polls its tasks in arrival order. Behind a hundred long joins, each of the dozen steps of a short query
//! would wait for a hundred polls. So the tasks of a query that has run for long queue here for a *turn*, and only as
//! many as there are threads reach the runtime. While short queries run, one thread is left to them.
//!
//! A waiting task is due after as much time as its query has used, up to a limit. So the one that has had the least
//! goes first, and none starves.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::ready,
    time::Duration,
};

use futures::{FutureExt, channel::oneshot, future::BoxFuture};
use parking_lot::Mutex;
use tokio::{runtime::Handle, time::Instant};

/// A query is long once its tasks have been polled for this long.
const LONG_AFTER: Duration = Duration::from_millis(20);
/// Queries that have used this much time share the lowest priority.
const MAX_COUNTED_TIME: Duration = Duration::from_secs(2);
/// A thread is kept free for this long after a poll of a short query.
const RESERVE_FOR: Duration = Duration::from_millis(50);

tokio::task_local! {
    static CURRENT: Arc<QueryShare>;
}

/// A runtime on which queries run, and the queue of the long ones.
#[derive(Clone, Debug)]
pub(crate) struct Threads {
    pub runtime: Handle,
    pub queue: Arc<PollQueue>,
}

impl Threads {
    pub(crate) fn new(runtime: Handle) -> Self {
        Threads { queue: PollQueue::new(runtime.metrics().num_workers()), runtime }
    }
}

/// The tasks of long queries on one runtime that wait for a turn.
#[derive(Debug)]
pub struct PollQueue {
    threads: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    turns_held: usize,
    /// Until when a thread is left to short queries.
    reserved_until: Option<Instant>,
    /// By the time at which they are due, and their order of arrival.
    waiters: BTreeMap<(Instant, u64), oneshot::Sender<Turn>>,
    arrivals: u64,
}

/// The permission for one poll.
#[derive(Debug)]
struct Turn(Option<Arc<PollQueue>>);

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some(queue) = self.0.take() {
            queue.state.lock().turns_held -= 1;
            queue.dispatch();
        }
    }
}

impl PollQueue {
    /// Creates the queue of a runtime with so many threads.
    pub fn new(threads: usize) -> Arc<Self> {
        Arc::new(PollQueue { threads, state: Mutex::default() })
    }

    /// Asks for a turn for a query that has `used` this much time. It is there at once if a thread is free.
    fn request(self: &Arc<Self>, used: Duration) -> oneshot::Receiver<Turn> {
        let (sender, turn) = oneshot::channel();
        let due = Instant::now() + used.min(MAX_COUNTED_TIME);

        let mut state = self.state.lock();
        state.arrivals += 1;
        let arrival = state.arrivals;
        state.waiters.insert((due, arrival), sender);
        drop(state);

        self.dispatch();
        turn
    }

    /// Gives the free turns to the waiters that are due first.
    fn dispatch(self: &Arc<Self>) {
        let now = Instant::now();
        loop {
            let mut state = self.state.lock();
            let reserved = usize::from(state.reserved_until.is_some_and(|until| now < until));
            if state.turns_held >= self.threads.saturating_sub(reserved).max(1) {
                return;
            }
            let Some((_, waiter)) = state.waiters.pop_first() else { return };
            state.turns_held += 1;
            drop(state);

            // Dropping the turn of a task that is gone would recurse, once for each such task.
            if let Err(mut unused) = waiter.send(Turn(Some(Arc::clone(self)))) {
                unused.0 = None;
                self.state.lock().turns_held -= 1;
            }
        }
    }
}

/// The time that one query has used on the runtime of a [`PollQueue`].
#[derive(Debug)]
pub struct QueryShare {
    queue: Arc<PollQueue>,
    used_micros: AtomicU64,
}

impl QueryShare {
    /// Creates the share of a new query.
    pub fn new(queue: Arc<PollQueue>) -> Arc<Self> {
        Arc::new(QueryShare { queue, used_micros: AtomicU64::new(0) })
    }

    /// Calls `spawn`, whose tasks then work for this query.
    pub fn enter<T>(self: &Arc<Self>, spawn: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(Arc::clone(self), spawn)
    }

    /// Lets a task that is about to be spawned work for the query of the calling task, if that has one.
    pub fn inherit<T: 'static>(task: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
        match CURRENT.try_with(Arc::clone) {
            Ok(share) => CURRENT.scope(Arc::clone(&share), share.in_turns(task)).boxed(),
            Err(_) => task,
        }
    }

    fn in_turns<F: Future + Unpin>(self: Arc<Self>, mut task: F) -> impl Future<Output = F::Output> {
        let mut request = None;
        poll_fn(move |context| {
            let used = Duration::from_micros(self.used_micros.load(Relaxed));
            let _turn = if used < LONG_AFTER {
                self.queue.state.lock().reserved_until = Some(Instant::now() + RESERVE_FOR);
                None
            } else {
                let turn = ready!(request.get_or_insert_with(|| self.queue.request(used)).poll_unpin(context));
                request = None;
                turn.ok()
            };

            let began = Instant::now();
            let polled = task.poll_unpin(context);
            self.charge(began.elapsed());
            polled
        })
    }

    fn charge(&self, time: Duration) {
        let before = Duration::from_micros(self.used_micros.fetch_add(time.as_micros() as u64, Relaxed));
        // A query must not keep a thread from itself. Another short one reserves it again with its next poll.
        if before < LONG_AFTER && before + time >= LONG_AFTER {
            self.queue.state.lock().reserved_until = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn granted(request: &mut oneshot::Receiver<Turn>) -> Option<Turn> {
        request.try_recv().unwrap()
    }

    #[test]
    fn the_query_that_has_used_the_least_gets_the_next_turn() {
        let queue = PollQueue::new(1);
        let first = granted(&mut queue.request(MAX_COUNTED_TIME)).expect("the thread is free");
        let mut long = queue.request(MAX_COUNTED_TIME * 9);
        drop(queue.request(Duration::ZERO));
        let mut shorter = queue.request(LONG_AFTER);

        drop(first);
        let second = granted(&mut shorter).expect("a task that is gone is passed over");
        assert!(granted(&mut long).is_none());
        drop(second);
        assert!(granted(&mut long).is_some());
    }

    #[test]
    fn one_thread_is_left_to_short_queries_unless_it_is_the_only_one() {
        for (threads, turns) in [(1, 1), (2, 1), (4, 3)] {
            let queue = PollQueue::new(threads);
            queue.state.lock().reserved_until = Some(Instant::now() + Duration::from_secs(3600));
            let mut requests = Vec::from_iter((0..5).map(|_| queue.request(LONG_AFTER)));
            assert_eq!(Vec::from_iter(requests.iter_mut().filter_map(granted)).len(), turns);
        }
    }
}
