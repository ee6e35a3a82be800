//! Polls tasks of one thread in a seeded order.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};

use parking_lot::Mutex;
use rand::RngExt;

use super::world::Owner;

/// The maximum number of polls between two events. Exceeding it means that a task keeps waking itself.
const POLLS_MAX: u64 = 5_000_000;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The ids of the tasks that are ready to be polled. This is a set because the wake order is not deterministic:
/// `tokio::sync::watch` wakes its receivers in an order that depends on a thread-local random number.
#[derive(Default)]
struct ReadySet(Mutex<BTreeSet<u64>>);

/// Wakes one task.
struct TaskWaker {
    id: u64,
    ready: Arc<ReadySet>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.ready.0.lock().insert(self.id);
    }
}

struct TaskEntry {
    owner: Owner,
    waker: Arc<TaskWaker>,
    /// The task; `None` while it is being polled.
    task: Option<Task>,
}

#[derive(Default)]
struct TaskTable {
    next_id: u64,
    // A BTreeMap, so that a node's tasks are dropped in a deterministic order.
    entries: BTreeMap<u64, TaskEntry>,
}

/// The tasks of all nodes.
#[derive(Default)]
pub(super) struct Executor {
    tasks: Mutex<TaskTable>,
    ready: Arc<ReadySet>,
}

impl Executor {
    /// Adds a task. It is first polled after the current simulation event has been handled.
    pub(super) fn spawn(&self, owner: Owner, task: Task) {
        let mut slots = self.tasks.lock();
        slots.next_id += 1;
        let id = slots.next_id;
        let waker = Arc::new(TaskWaker { id, ready: self.ready.clone() });
        slots.entries.insert(id, TaskEntry { owner, waker, task: Some(task) });
        self.ready.0.lock().insert(id);
    }

    /// Drops every task for whose owner `dead` returns true. A task that is being polled is dropped when its poll
    /// returns.
    pub(super) fn drop_tasks(&self, dead: impl Fn(&Owner) -> bool) {
        let doomed: Vec<TaskEntry> = {
            let mut slots = self.tasks.lock();
            let ids: Vec<u64> = slots.entries.iter().filter(|(_, s)| dead(&s.owner)).map(|(&id, _)| id).collect();
            ids.iter().filter_map(|id| slots.entries.remove(id)).collect()
        };
        // Drop outside the lock, because destructors may wake or spawn tasks.
        drop(doomed);
    }

    /// Polls ready tasks in random order until none is ready. Fails if a task panics, or keeps waking itself.
    pub(super) fn run_until_idle(&self, rng: &mut impl RngExt) -> Result<(), String> {
        for _ in 0..POLLS_MAX {
            let id = {
                let mut ready = self.ready.0.lock();
                if ready.is_empty() {
                    return Ok(());
                }
                let at = rng.random_range(0..ready.len());
                let id = *ready.iter().nth(at).expect("fewer than there are");
                ready.remove(&id);
                id
            };

            let Some((mut task, waker)) = self.take(id) else { continue };
            let waker = Waker::from(waker);
            let polled = catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(&mut Context::from_waker(&waker))));
            match polled {
                Ok(Poll::Ready(())) => drop(self.tasks.lock().entries.remove(&id)),
                Ok(Poll::Pending) => self.put_back(id, task),
                Err(panic) => return Err(format!("a task panicked: {}", panic_message(&*panic))),
            }
        }
        Err(format!("tasks are still ready after {POLLS_MAX} polls: one of them spins"))
    }

    fn take(&self, id: u64) -> Option<(Task, Arc<TaskWaker>)> {
        let mut slots = self.tasks.lock();
        let slot = slots.entries.get_mut(&id)?;
        Some((slot.task.take()?, slot.waker.clone()))
    }

    fn put_back(&self, id: u64, task: Task) {
        let mut slots = self.tasks.lock();
        match slots.entries.get_mut(&id) {
            Some(slot) => slot.task = Some(task),
            // The task's node crashed during the poll.
            None => {
                drop(slots);
                drop(task);
            }
        }
    }
}

/// Returns the message of a caught panic.
pub(super) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    panic
        .downcast_ref::<&str>()
        .map(|s| s.to_string())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a message".into())
}
