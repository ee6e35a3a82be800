//! Two threads, one that builds snapshots and one that installs them, so that a replica waiting for its state is not
//! delayed by an outgoing snapshot.

use std::{
    sync::{
        Arc,
        mpsc::{self, Sender},
    },
    thread::JoinHandle,
};

use tracing::debug;

use super::Drivers;
use crate::{SnapshotDriver, StoreHandle, effect::SnapshotTask};

/// Owns the snapshot threads. Dropping it ends them after their pending work.
pub(super) struct SnapshotWorkers {
    threads: Vec<JoinHandle<()>>,
    queues: Option<SnapshotTaskQueues>,
}

/// The threads' task queues. They need no bound: the store issues few tasks per snapshot, and limits its snapshots.
#[derive(Clone)]
pub(super) struct SnapshotTaskQueues {
    outgoing_tasks: Sender<SnapshotTask>,
    incoming_tasks: Sender<SnapshotTask>,
}

impl SnapshotTaskQueues {
    pub(super) fn push(&self, task: SnapshotTask) {
        let queue = match task {
            SnapshotTask::Take(_) | SnapshotTask::Refuse(_) => &self.incoming_tasks,
            SnapshotTask::Make(_) | SnapshotTask::Send(_) | SnapshotTask::Discard(_) => &self.outgoing_tasks,
        };
        if queue.send(task).is_err() {
            debug!("the snapshot threads have ended");
        }
    }
}

impl SnapshotWorkers {
    pub(super) fn start(drivers: &Drivers, handle: StoreHandle) -> std::io::Result<SnapshotWorkers> {
        let Drivers { engine, log, transport, .. } = drivers;
        let driver = Arc::new(SnapshotDriver::new(engine.clone(), log.clone(), transport.clone(), handle));
        let mut snapshots = SnapshotWorkers { threads: Vec::new(), queues: None };
        let outgoing = snapshots.spawn_worker("store-snap-out", driver.clone(), drivers)?;
        let incoming = snapshots.spawn_worker("store-snap-in", driver, drivers)?;
        snapshots.queues = Some(SnapshotTaskQueues { outgoing_tasks: outgoing, incoming_tasks: incoming });
        Ok(snapshots)
    }

    /// Starts a thread that runs snapshot tasks in order, and returns its queue. An error or panic stops the store.
    fn spawn_worker(
        &mut self,
        name: &'static str,
        driver: Arc<SnapshotDriver>,
        drivers: &Drivers,
    ) -> std::io::Result<Sender<SnapshotTask>> {
        let (sender, tasks) = mpsc::channel();
        let run = move || {
            let outcome = tasks.iter().try_for_each(|task| driver.run(task));
            outcome.map_err(|error| format!("taking a snapshot failed: {error}"))
        };

        let thread = drivers.tasks.spawn_vital_thread(name, drivers.failed.clone(), run)?;
        self.threads.push(thread);
        Ok(sender)
    }

    pub(super) fn queues(&self) -> SnapshotTaskQueues {
        self.queues.clone().expect("present until dropped")
    }
}

impl Drop for SnapshotWorkers {
    fn drop(&mut self) {
        self.queues = None;
        for thread in self.threads.drain(..) {
            // Ignore a panic: the thread has already reported it.
            let _ = thread.join();
        }
    }
}
