//! Lets thousands of busy sessions share few threads.
//!
//! A session usually keeps its thread between statements, which saves two thread switches for each. But among very many
//! threads each one's stack and allocator caches are cold at its turn. So while a node is *crowded*, a session leaves its
//! thread at each ReadyForQuery, and the next statement of any session takes it. The pool never makes a session wait: if
//! it is empty, a new thread starts.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;

use super::worker::Worker;

/// A node is crowded while sessions have more threads than this for each core.
const CROWD_PER_CORE: usize = 64;

pub(super) struct ThreadPool {
    /// The most threads of sessions on a node that is not crowded, and the most idle ones.
    limit: usize,
    taken_count: AtomicUsize,
    /// The last one has the warmest caches.
    idle_workers: Mutex<Vec<Worker>>,
}

/// Counts one thread as taken by a session, until it is dropped.
pub(super) struct TakenThread(&'static ThreadPool);

impl Drop for TakenThread {
    fn drop(&mut self) {
        self.0.taken_count.fetch_sub(1, Relaxed);
    }
}

impl ThreadPool {
    pub fn for_cores(cores: usize) -> Self {
        ThreadPool { limit: cores * CROWD_PER_CORE, taken_count: AtomicUsize::new(0), idle_workers: Mutex::default() }
    }

    pub fn is_crowded(&self) -> bool {
        self.taken_count.load(Relaxed) > self.limit
    }

    /// Takes an idle thread, or starts one. Returns `None` if the OS cannot start a thread.
    pub fn take(&'static self) -> Option<Worker> {
        let idle_worker = self.idle_workers.lock().pop().filter(Worker::is_of_current_runtime);
        let is_lockstep = false;
        let mut worker = idle_worker.or_else(|| Worker::start(is_lockstep))?;

        self.taken_count.fetch_add(1, Relaxed);
        worker.taken = Some(TakenThread(self));
        Some(worker)
    }

    /// Takes back a thread that its session has left. It ends unless another session may use it.
    pub fn give_back(&self, mut worker: Worker) {
        worker.taken = None;
        let mut idle_workers = self.idle_workers.lock();
        if worker.is_reusable() && idle_workers.len() < self.limit {
            idle_workers.push(worker);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::Arc,
        thread::{ThreadId, current},
        time::Duration,
    };

    use super::*;
    use crate::thread::{
        Admission, SessionThread, ThreadControl, enter, keep_private, leave, note_ready_for_query, pin_session,
        running::tests::StoppedClock, yield_now,
    };

    /// Returns the admission control of a node on which so many other sessions have a thread, and a crowd is two.
    fn node_with(taken_count: usize) -> &'static Admission {
        let threads = ThreadControl {
            cpu_time: Duration::default,
            run_delay: Duration::default,
            runs_short: || (),
            runs_long: || (),
        };
        let mut admission = Admission::new(Arc::new(StoppedClock), threads);
        admission.pool = ThreadPool { limit: 1, taken_count: taken_count.into(), idle_workers: Mutex::default() };
        Box::leak(Box::new(admission))
    }

    /// Runs a session with one `statement`. Returns the thread of that, and the one on which the session waits next.
    async fn threads_of_session(node: &'static Admission, statement: fn()) -> [ThreadId; 2] {
        let session = async move {
            enter().await.unwrap();
            statement();
            let busy = current().id();
            note_ready_for_query();
            yield_now().await;
            let waiting = current().id();
            leave().await;
            [busy, waiting]
        };
        SessionThread::new(node).run(session).await
    }

    #[tokio::test]
    async fn sessions_share_a_thread_only_in_a_crowd() {
        let [busy, waiting] = threads_of_session(node_with(0), || ()).await;
        assert_eq!(busy, waiting);

        let crowded = node_with(1);
        let [busy, waiting] = threads_of_session(crowded, || ()).await;
        assert_eq!(waiting, current().id());
        assert_eq!(threads_of_session(crowded, || ()).await, [busy, waiting]);
        assert!(!crowded.pool.is_crowded());
    }

    #[tokio::test]
    async fn a_thread_with_objects_of_its_session_serves_no_other() {
        for statement in [keep_private, pin_session] {
            let crowded = node_with(1);
            let [busy, waiting] = threads_of_session(crowded, statement).await;
            assert_eq!(busy, waiting);
            assert_ne!(threads_of_session(crowded, || ()).await[0], busy);
        }
    }
}
