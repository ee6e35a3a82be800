//! Rejects delayed writes from gateway processes that have ended.
//!
//! Only one process at a time locks a store's data directory, and each start has a larger boot id. So a later boot id
//! proves that the earlier process has ended. Its requests may still be in transit, or wait here for latches.
//!
//! ```text
//!   a later process announces itself ─► boot id recorded ─► latched writes of earlier ones finish ─► response
//!   a write of an earlier process    ─► latches ─► later boot id recorded? refused
//! ```
//!
//! After that response, this store executes no write of the earlier process. The boot ids need not be persisted: if
//! this store restarts, it has no connection to that process any more. Writes that are already in the Raft log are
//! applied before any read.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use proto::wire::RequestHeader;
use tokio::sync::Notify;

/// The process that sent a request: its store and boot id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CallerProcess {
    pub(super) store_id: u64,
    pub(super) boot_id: u64,
}

impl From<&RequestHeader> for CallerProcess {
    fn from(header: &RequestHeader) -> Self {
        CallerProcess { store_id: header.caller_store, boot_id: header.caller_boot }
    }
}

#[derive(Default)]
struct CallerRegistryState {
    /// The latest boot id that each store has announced.
    latest_boot_ids: BTreeMap<u64, u64>,
    /// For each calling process, the number of its writes that hold latches. Entries are removed only when the caller's
    /// node has restarted.
    running_writes_by_caller: BTreeMap<CallerProcess, usize>,
}

impl CallerRegistryState {
    fn has_process_ended(&self, caller: CallerProcess) -> bool {
        self.latest_boot_ids.get(&caller.store_id).is_some_and(|latest| caller.boot_id < *latest)
    }
}

/// Counts the running writes of each calling process, and refuses writes from processes that have ended.
#[derive(Default)]
pub(crate) struct CallerRegistry {
    state: Mutex<CallerRegistryState>,
    write_ended: Notify,
}

/// Counts one write as running for the process that sent it. The guard is created once the write has its latches, and
/// dropped once the write is applied or has failed for good.
pub(super) struct RunningWriteGuard {
    pub(super) caller_registry: Arc<CallerRegistry>,
    sender_process: CallerProcess,
}

impl CallerRegistry {
    /// Registers a write. Returns `None` if the caller's process has ended.
    pub(super) fn register_running_write(
        self: &Arc<Self>,
        caller: CallerProcess,
        serves_replaced_gateway: bool,
    ) -> Option<RunningWriteGuard> {
        let mut state = self.state.lock();
        if state.has_process_ended(caller) && !serves_replaced_gateway {
            return None;
        }
        *state.running_writes_by_caller.entry(caller).or_default() += 1;
        Some(RunningWriteGuard { caller_registry: self.clone(), sender_process: caller })
    }

    /// Records that the node of `caller` has restarted, and waits for the running writes of its earlier processes.
    pub(super) async fn fence_previous_processes(&self, caller: CallerProcess) {
        let latest_boot = {
            let mut state = self.state.lock();
            let latest_boot = state.latest_boot_ids.entry(caller.store_id).or_default();
            *latest_boot = caller.boot_id.max(*latest_boot);
            *latest_boot
        };

        let earlier_callers = CallerProcess { boot_id: 0, ..caller }..CallerProcess { boot_id: latest_boot, ..caller };
        loop {
            let mut write_ended = std::pin::pin!(self.write_ended.notified());
            // Register for the notification before the check, so that a write that ends in between is not missed.
            write_ended.as_mut().enable();
            {
                let running_writes = &mut self.state.lock().running_writes_by_caller;
                running_writes.retain(|caller, count| *count > 0 || !earlier_callers.contains(caller));
                if running_writes.range(earlier_callers.clone()).next().is_none() {
                    return;
                }
            }
            write_ended.await;
        }
    }
}

impl Drop for RunningWriteGuard {
    fn drop(&mut self) {
        let has_caller_ended = {
            let mut state = self.caller_registry.state.lock();
            if let Some(count) = state.running_writes_by_caller.get_mut(&self.sender_process) {
                *count -= 1;
            }
            state.has_process_ended(self.sender_process)
        };
        // Only the writes of a process that has ended are waited for.
        if has_caller_ended {
            self.caller_registry.write_ended.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, poll};

    use super::*;

    #[tokio::test]
    async fn a_later_process_waits_for_writes_that_have_begun_and_keeps_the_others_out() {
        let callers = Arc::new(CallerRegistry::default());
        let [first, second, other] =
            [(1, 1), (1, 2), (2, 1)].map(|(store, boot_id)| CallerProcess { store_id: store, boot_id });
        let idle = callers.register_running_write(first, false).expect("it lives");
        drop(idle);
        let _other = callers.register_running_write(other, false).expect("it lives");
        let running_write = callers.register_running_write(first, false).expect("it lives");

        let mut fence = std::pin::pin!(callers.fence_previous_processes(second));
        assert!(poll!(fence.as_mut()).is_pending(), "it may still be carried out");
        assert!(
            callers.register_running_write(first, false).is_none()
                && callers.register_running_write(second, false).is_some()
        );

        drop(running_write);
        assert!(poll!(fence.as_mut()).is_ready());
        assert!(
            callers.fence_previous_processes(second).now_or_never().is_some()
                && callers.register_running_write(other, false).is_some()
        );
    }
}
