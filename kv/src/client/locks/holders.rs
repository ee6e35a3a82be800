//! The transactions of a client that hold row locks. `lock_heartbeat.rs` keeps these locks alive.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Weak, atomic::AtomicBool},
    time::Duration,
};

use parking_lot::Mutex;
use proto::{StoreId, Timestamp};

/// A transaction that holds row locks.
pub(crate) trait LockHolder: Send + Sync {
    /// Returns how long the transaction's row locks live without a heartbeat.
    fn lock_ttl(&self) -> Duration;
    /// Returns the stores that hold the transaction's row locks.
    fn stores_with_row_locks(&self) -> BTreeSet<StoreId>;
}

/// The state of the keep-alive task: the client's transactions that hold row locks, and whether the task is running.
#[derive(Default)]
pub(crate) struct LockHeartbeat {
    pub(super) txns_by_start_ts: Mutex<BTreeMap<Timestamp, Weak<dyn LockHolder>>>,
    pub(super) is_task_running: AtomicBool,
}
