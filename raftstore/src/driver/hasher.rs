//! The thread that hashes regions for replica comparison, one at a time. A failure is reported in the result and never
//! stops the store.

use std::{
    sync::mpsc::{self, SyncSender, TrySendError},
    thread::JoinHandle,
};

use super::Drivers;
use crate::{
    StoreHandle,
    verify::{HashTask, MAX_QUEUED_HASH_TASKS},
};

/// Owns the hashing thread. Dropping it ends the thread after its pending work.
pub(super) struct ConsistencyHashWorker {
    thread: Option<JoinHandle<()>>,
    queue: Option<HashTaskQueue>,
}

/// The sending side of the hashing thread's bounded queue.
#[derive(Clone)]
pub(super) struct HashTaskQueue {
    sender: SyncSender<HashTask>,
    store_handle: StoreHandle,
}

impl HashTaskQueue {
    pub(super) fn push(&self, task: HashTask) {
        match self.sender.try_send(task) {
            Ok(()) => {}
            Err(TrySendError::Full(task)) => {
                self.store_handle.keep_verified(task.refuse("the store hashes other regions: ask again later"));
            }
            Err(TrySendError::Disconnected(task)) => self.store_handle.keep_verified(task.refuse("the store stops")),
        }
    }
}

impl ConsistencyHashWorker {
    /// Starts the low-priority thread that hashes regions, and keeps the results for comparison with other replicas.
    pub(super) fn start(drivers: &Drivers, handle: StoreHandle) -> std::io::Result<ConsistencyHashWorker> {
        let (sender, tasks) = mpsc::sync_channel::<HashTask>(MAX_QUEUED_HASH_TASKS);
        let thread_handle = handle.clone();
        let run = move || {
            super::time_slice::become_bulk_thread();
            for task in &tasks {
                thread_handle.keep_verified(task.hash());
            }
        };
        let thread = drivers.tasks.spawn_restartable_thread("store-verify", run)?;
        Ok(ConsistencyHashWorker { thread: Some(thread), queue: Some(HashTaskQueue { sender, store_handle: handle }) })
    }

    pub(super) fn queue(&self) -> HashTaskQueue {
        self.queue.clone().expect("present until dropped")
    }
}

impl Drop for ConsistencyHashWorker {
    fn drop(&mut self) {
        // Closing the queue ends the thread's loop.
        self.queue = None;
        if let Some(thread) = self.thread.take() {
            // Ignore a panic: the thread has already printed it.
            let _ = thread.join();
        }
    }
}
