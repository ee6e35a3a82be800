//! Locking: a transaction's own row locks, and resolving the locks of others (`resolver`).
//!
//! State: `held_locks` for one transaction, and `holders` for the client.
//! Operations: `row_locks` and `skip_locked` take locks, `lock_heartbeat` and `lock_leases` keep them, and `release`
//! gives them up. `locked_values`, `lock_packs` and `unlocked_inserts` save requests or memory. `handover` serves
//! the node's store when it gives a leadership away.

mod handover;
pub(super) mod held_locks;
pub(super) mod holders;
mod lock_heartbeat;
mod lock_leases;
mod lock_packs;
mod locked_values;
pub(super) mod release;
pub(super) mod resolver;
pub(super) mod row_locks;
mod skip_locked;
mod unlocked_inserts;
