//! The thread that hashes regions for replica comparison, one at a time. A failure is reported in the result and never
//! stops the store.

use std::sync::mpsc::{self, SyncSender, TrySendError};

use super::{Drivers, ThreadJoinGuard};
use crate::{
    StoreHandle,
    verify::{HashTask, MAX_QUEUED_HASH_TASKS},
};

/// Owns the hashing thread. Dropping it ends the thread after its pending work.
pub(super) struct ConsistencyHashWorker {
    /// Dropped before the thread is joined: closing the queue ends the thread's loop.
    pub(super) queue: HashTaskQueue,
    _thread: ThreadJoinGuard,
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
        let queue = HashTaskQueue { sender, store_handle: handle };
        Ok(ConsistencyHashWorker { queue, _thread: ThreadJoinGuard(Some(thread)) })
    }
}
