//! Locks in the client: a transaction's own row locks with their heartbeats, and resolving the locks of others.

pub(super) mod held_locks;
pub(super) mod lock_heartbeat;
pub(super) mod lock_leases;
mod lock_packs;
mod locked_values;
pub(super) mod resolver;
pub(super) mod row_locks;
mod skip_locked;
mod unlocked_inserts;
