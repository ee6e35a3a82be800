//! Row locks on the leader.
//!
//! State: `lock_table` has the holders and waiters, and `inherited` what earlier leaders have left.
//! Operations: `locking` takes locks, `held` serves the other requests, and `durable` enforces the locks of prepared
//! transactions. `handover` carries locks over a planned change of leaders, and `lock_leases` keeps their promises
//! over any other.

mod durable;
pub(super) mod handover;
mod held;
mod inherited;
mod lock_leases;
pub(super) mod lock_table;
mod locking;
