//! Row locks on the leader.
//!
//! State: `lock_table` has the holders and waiters, and `inherited` what earlier leaders have left.
//! Operations: `locking` serves the requests, `durable` enforces the locks of prepared transactions, and `lock_leases`
//! and `quiesce` carry locks over a change of leaders.

mod durable;
mod inherited;
mod lock_leases;
pub(super) mod lock_table;
pub(super) mod locking;
pub(super) mod quiesce;
