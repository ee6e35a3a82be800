//! Lets commands wait asynchronously for key latches. `latch.rs` has the queueing logic.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::channel::oneshot;
use parking_lot::Mutex;

use crate::concurrency::latch::{CommandId, KeySet, Latches};

/// A command with this many keys takes their latches as one set.
const MIN_BULK_COMMAND_KEYS: usize = if cfg!(test) { 3 } else { 256 };

/// The latches of a store, with the commands that wait for them.
pub(crate) struct LatchTable {
    state: Mutex<LatchTableState>,
}

struct LatchTableState {
    latches: Latches,
    waiters: BTreeMap<CommandId, oneshot::Sender<()>>,
    next_command_id: CommandId,
}

/// A command's latches, held or queued for. Dropping it releases them.
pub(crate) struct LatchGuard {
    table: Arc<LatchTable>,
    command_id: CommandId,
}

impl LatchTable {
    pub(crate) fn new() -> Arc<Self> {
        let state = LatchTableState { latches: Latches::default(), waiters: BTreeMap::new(), next_command_id: 1 };
        Arc::new(LatchTable { state: Mutex::new(state) })
    }

    /// Takes the latches of `keys`, after all commands that requested one of them earlier.
    pub(crate) async fn acquire(self: &Arc<Self>, keys: &[Bytes]) -> LatchGuard {
        let bulk_keys = (keys.len() >= MIN_BULK_COMMAND_KEYS).then(|| KeySet::new(keys.iter().map(|key| &key[..])));
        self.enqueue_and_wait(move |latches, id| {
            if bulk_keys.is_some() {
                latches.acquire_bulk(id, bulk_keys)
            } else {
                latches.acquire(id, keys.iter().map(|key| &key[..]))
            }
        })
        .await
    }

    /// Takes a latch that excludes all other commands, whatever their keys.
    pub(super) async fn acquire_store_wide_latch(self: &Arc<Self>) -> LatchGuard {
        self.enqueue_and_wait(|latches, id| latches.acquire_bulk(id, None)).await
    }

    /// Returns a range of ids: all commands below it have ended, and those from its end on have not begun.
    pub(crate) fn unfinished_command_ids(&self) -> Range<CommandId> {
        let state = self.state.lock();
        state.latches.oldest_command().unwrap_or(state.next_command_id)..state.next_command_id
    }

    /// Registers a command, and waits for its latches unless `acquire` gets them at once.
    async fn enqueue_and_wait(self: &Arc<Self>, acquire: impl FnOnce(&mut Latches, CommandId) -> bool) -> LatchGuard {
        let (latch_guard, wakeup) = {
            let mut state = self.state.lock();
            let id = state.next_command_id;
            state.next_command_id += 1;
            // The guard exists before the wait, so that a cancelled command leaves the queues.
            let latch_guard = LatchGuard { table: self.clone(), command_id: id };
            if acquire(&mut state.latches, id) {
                return latch_guard;
            }

            let (sender, wakeup) = oneshot::channel();
            state.waiters.insert(id, sender);
            (latch_guard, wakeup)
        };

        // This cannot fail: the sender lives in the latch table until it has sent.
        let _ = wakeup.await;
        latch_guard
    }
}

impl Drop for LatchGuard {
    fn drop(&mut self) {
        let mut state = self.table.state.lock();
        state.waiters.remove(&self.command_id);
        for ready_id in state.latches.release(self.command_id) {
            if let Some(sender) = state.waiters.remove(&ready_id) {
                // The send fails if the command was cancelled. Its own `LatchGuard` then releases the latches.
                let _ = sender.send(());
            }
        }
    }
}
