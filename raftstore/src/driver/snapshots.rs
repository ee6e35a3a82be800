//! Two threads, one that builds snapshots and one that installs them, so that a replica waiting for its state is not
//! delayed by an outgoing snapshot.

use std::sync::{
    Arc,
    mpsc::{self, Sender},
};

use tracing::debug;

use super::{Drivers, ThreadJoinGuard};
use crate::{SnapshotDriver, StoreHandle, effect::SnapshotTask};

/// Owns the snapshot threads. Dropping it ends them after their pending work.
pub(super) struct SnapshotWorkers {
    /// Dropped before the threads are joined: closing the queues ends their loops.
    pub(super) queues: SnapshotTaskQueues,
    _threads: Vec<ThreadJoinGuard>,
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
        let mut threads = Vec::new();
        let outgoing_tasks = Self::spawn_worker(&mut threads, "store-snap-out", driver.clone(), drivers)?;
        let incoming_tasks = Self::spawn_worker(&mut threads, "store-snap-in", driver, drivers)?;
        Ok(SnapshotWorkers { queues: SnapshotTaskQueues { outgoing_tasks, incoming_tasks }, _threads: threads })
    }

    /// Starts a thread that runs snapshot tasks in order, and returns its queue. An error or panic stops the store.
    fn spawn_worker(
        threads: &mut Vec<ThreadJoinGuard>,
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
        threads.push(ThreadJoinGuard(Some(thread)));
        Ok(sender)
    }
}
